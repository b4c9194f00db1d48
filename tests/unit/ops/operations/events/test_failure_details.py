"""Summaries say only what went wrong, and the views of one message lead to the place where it did."""

import io
import json
import re
import shlex
from dataclasses import replace
from unittest.mock import Mock
from urllib.error import HTTPError

import pytest

from claim_check.spec.object_keys import key_hash
from claim_check.testing.clock import START
from claim_check_ops.local import function_output
from claim_check_ops.local.commands import deployed_lines
from claim_check_ops.operations.events.redaction import redacted
from claim_check_ops.operations.events.row_views import row_document
from claim_check_ops.operations.status.model import Cause
from tests.support.dlq_command import Command
from tests.support.dlq_world import DlqWorld, broken
from tests.support.partner_world import PartnerWorld
from tests.support.replacements import CORRECTED
from tests.support.status_world import (
    KEY,
    row,
)


def test_status_stops_at_the_fix():
    cause = Cause(count=2, code="InvalidPayload", error="line 3: is empty. Fix: correct the file. Or don't")
    assert str(cause).endswith(" line 3: is empty")


def test_dlq_show_searches_the_log_for_the_id_that_the_consumer_logged(tmp_path, monkeypatch):
    world = DlqWorld()
    dlq = replace(world.dlq(), log_group="Shop-orders")
    command = Command(world, tmp_path, monkeypatch)
    (sent,) = world.dead()
    (dead_id,) = world.dead_ids()
    assert f"search the consumer's log for {sent.sqs_message_id}" in " ".join(command.run("show", dead_id).split())

    monkeypatch.setattr("claim_check_ops.cli.dlq.queue.find_dlq", lambda *_, **__: dlq)
    lines = command.run("show", dead_id).replace("\\\n", "").splitlines()
    (words,) = [shlex.split(line) for line in lines if "aws logs" in line]
    options = dict(zip(words[3::2], words[4::2], strict=True))
    assert (options["--log-group-name"], options["--filter-pattern"]) == ("Shop-orders", f'"{sent.sqs_message_id}"')
    assert int(options["--start-time"]) < 1000 * world.row(sent).updated_at


def test_local_up_leaves_out_the_outputs_that_are_meant_for_programs():
    settings = {"PipelineProducerEnvironment1A": "{}", "PipelineWorkerEnvironment2B": "{}"}
    assert deployed_lines({"Shop": settings}) == ["Deployed."]
    assert deployed_lines({"Data": {"ExportsOutputRefQueue": "q", "PublishOutputFnGetAttQueue": "q"}}) == ["Deployed."]
    assert deployed_lines({"Shop": settings | {"Table": "t"}}) == ["Deployed. Outputs:", "  Shop.Table = t"]


def test_local_up_folds_the_librarys_frames_in_a_traceback_that_a_handler_logs(monkeypatch):
    files = ["shop/orders.py", "claim_check/a.py", "claim_check/b.py", "shop/models.py"]
    frames = "".join(f'  File "/tmp/ministack-lambda-1/code/{file}", line 1, in f\n    f()\n' for file in files)
    record = {"level": "ERROR", "message": "no", "frames": "KeyError", "exception": f"{frames}KeyError: 1"}
    monkeypatch.setattr(function_output, "event_source_mappings", lambda _: [{"FunctionArn": "::::::orders"}])
    assert list(function_output.FunctionOutput(Mock(lambda_logs=lambda _: [json.dumps(record)])).new_lines()) == [
        "ERROR: no",
        '    File "shop/orders.py", line 1, in f',
        "      f()",
        "    [2 frames in claim_check]",
        '    File "shop/models.py", line 1, in f',
        "      f()",
        "  KeyError: 1",
    ]


@pytest.mark.parametrize("in_a_load", [False, True])
def test_dlq_list_shows_each_http_status_as_a_cause_of_its_own(tmp_path, monkeypatch, in_a_load):
    statuses = [401, 503, 401]

    def call_service(*_):
        with HTTPError("https://example.com", statuses.pop(), "", {}, io.BytesIO()) as error:
            raise error

    def load(_, tx):
        tx.load([1], call_service)

    world = DlqWorld()
    world.die(*[world.send() for _ in statuses], handler=load if in_a_load else call_service)
    printed = " ".join(Command(world, tmp_path, monkeypatch).run("list").split())
    assert sorted(re.findall(r"HTTP (\d+)", printed)) == ["401", "503"]


@pytest.mark.parametrize("finish, reason", [(DlqWorld.settle, "Completed"), (DlqWorld.die, "HandlerFailed")])
def test_other_content_that_sqs_moved_is_not_deleted_for_the_first_events_reason(tmp_path, monkeypatch, finish, reason):
    monkeypatch.chdir(tmp_path)
    world = DlqWorld()
    first = world.send(world.envelope(b"[1]", identity="e-1"))
    finish(world)
    world.moved_by_sqs(world.send(first.envelope))
    other = world.send(world.envelope(b"[2]", identity="e-1"))
    world.moved_by_sqs(other)
    Command(world, tmp_path, monkeypatch).run("delete", "--reason", reason, "--go")
    assert world.dead_ids() == [other.sqs_message_id]


@pytest.mark.parametrize("code", ["Waiting", "Paused"])
def test_other_content_does_not_inherit_the_first_events_wait_or_pause(code):
    world = DlqWorld()
    first = world.send(world.envelope(b"[1]", identity="e-1"))
    world.deliver(world.consumer(broken))
    row = world.row(first)
    world.table.rows[row.key] = replace(row, last_code=code)
    world.moved_by_sqs(world.send(world.envelope(b"[2]", identity="e-1")))
    (message,) = world.dlq().sample().messages
    assert (message.reason, message.error) == ("Untraced", "")


def test_a_repeated_notification_is_still_completed_after_once_per_is_removed(tmp_path):
    world = PartnerWorld(tmp_path, None)
    notification = world.upload(CORRECTED)
    world.deploy("name")
    world.catch_up()
    world.deploy(None)
    world.send_body(notification)
    world.moved_by_sqs(world.queued()[0])
    assert [message.reason for message in world.dlq().sample().messages] == ["Completed"]


def test_local_output_has_each_log_groups_lines_once(monkeypatch):
    groups = {"orders": "shared", "invoices": "shared", "scans": "own"}
    mappings = [{"FunctionArn": f"::::::{name}"} for name in groups]
    monkeypatch.setattr(function_output, "event_source_mappings", lambda _: mappings)
    output = function_output.FunctionOutput(Mock(lambda_logs=lambda _: ["hello"], _log_group_of=groups.get))
    assert (list(output.new_lines()), list(output.new_lines())) == (["hello", "hello"], [])


# --- What is hidden of an inbox row -----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "text,shown",
    [
        (None, None),
        ("S3 has no such object", "S3 has no such object"),
        (f"GET {KEY} failed", f"GET key {key_hash(KEY)} failed"),
        ("GET payloads/tenants/t-9/other, twice", "GET (key) twice"),
        ("https://bucket.s3/a?X-Amz-Signature=1 refused", "(URL) refused"),
    ],
    ids=["nothing", "our own words", "its own key", "another key", "an address"],
)
def test_object_keys_and_urls_are_redacted_from_error_messages(text: str | None, shown: str | None) -> None:
    assert redacted(row("FAILED", "a", last_message=text)) == shown


def test_the_json_for_an_inbox_row_omits_the_s3_key_the_fingerprint_and_the_lease_token() -> None:
    one = row("FAILED", "a", last_message=f"no {KEY}", last_code="MissingPayload", redriven=2)
    shown = row_document(one, now=START)
    text = json.dumps(shown)
    assert not [secret for secret in (KEY, one.fingerprint, one.owner) if secret in text]
    assert shown["payloadKeyHash"] == key_hash(KEY)
    assert (shown["state"], shown["overdue"], shown["redriven"]) == ("FAILED", False, 2)
    assert shown["updatedAt"] == "2026-07-06T10:14:30Z"
    assert shown["leaseUntil"] is None
    assert shown["expiresAt"] == "2026-07-07T10:15:30Z"
