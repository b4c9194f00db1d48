"""The message that blocks a FIFO group can be exported, and can still be exported and processed after a skip."""

import hashlib
import json
import shlex
from dataclasses import replace
from pathlib import Path

import pytest

from claim_check.foreign import Decoded
from claim_check.inbox import Inbox
from claim_check.messages.delivery import MessageAttribute
from claim_check.messages.envelope_codec import encode
from claim_check.spec.wire_format import ATTRIBUTE_PAYLOAD_SIZE
from claim_check.testing import run_exported
from claim_check.testing.faults import Crash
from claim_check_ops.shell.text import iso
from tests.support.blocking_pipeline import BlockingPipeline
from tests.support.dlq_world import broken
from tests.support.foreign_world import FOREIGN, FOREIGN_BUCKET, pointer, size
from tests.support.harness import TTL_SECONDS


def text(length):
    return json.dumps(hashlib.shake_128().hexdigest(length // 2)).encode()


CONTENT = text(60_000)


@pytest.fixture
def pipeline(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    return BlockingPipeline(monkeypatch)


def send(pipeline, kind):
    world = pipeline.world
    attributes = {"signature": MessageAttribute(data_type="Binary", value=b"\0\xff")}
    if kind in {"claim", "inline"}:
        return world.send_body(encode(world.envelope(CONTENT, inline=kind == "inline")), attributes=attributes)
    pipeline.settings = replace(pipeline.settings, foreign=FOREIGN)
    if kind == "plain body":
        return world.send_body(CONTENT.decode(), attributes=attributes)
    if kind == "pointer":
        world.objects._write(FOREIGN_BUCKET, "in/1", CONTENT, "binary/octet-stream", {})
        return world.send_body(pointer("in/1"), attributes=attributes | {ATTRIBUTE_PAYLOAD_SIZE: size(len(CONTENT))})
    pipeline.settings = replace(pipeline.settings, foreign=replace(FOREIGN, decode="theirs:decode"))
    pipeline.decoder = lambda _: Decoded(message_id="t-1", payload=CONTENT.decode())
    return world.send_body("<their format/>", attributes=attributes)


@pytest.mark.parametrize("kind", ["claim", "inline", "plain body", "pointer", "decoder"])
def test_a_blocking_message_can_be_exported_skipped_exported_again_and_rerun(pipeline, kind):
    send(pipeline, kind)
    pipeline.fail()
    identity = pipeline.row().message_id
    queued = repr(pipeline.world.queued())
    pipeline.run("dlq", "export", identity, "blocking")
    assert repr(pipeline.world.queued()) == queued, "neither received nor made visible"

    assert "keeps a copy of the message until" in pipeline.run("inbox", "skip", identity)
    assert pipeline.row().state == "FAILED", "a dry run"
    pipeline.run("inbox", "skip", identity, "--go")
    pipeline.settle()
    assert pipeline.seen == []
    pipeline.run("dlq", "export", identity, "skipped")

    pipeline.world.busy.meanwhile = lambda: pipeline.world.deliver(pipeline.consumer(pipeline.record))
    pipeline.run("inbox", "rerun", "--id", identity, "--go")
    assert "add --before" in pipeline.run("inbox", "rerun", "--id", identity, "--go", code=1), "only once"
    for folder in ("blocking", "skipped"):
        run_exported(pipeline.record, folder)
    assert pipeline.seen == [(identity, CONTENT, {"signature": b"\0\xff"})] * 3
    assert len(pipeline.row().message or "") <= 2048, "a completed row drops the copy"


@pytest.mark.parametrize("kind", ["claim", "inline"])
def test_inbox_skip_reports_that_the_saved_message_is_kept_as_long_as_the_payload(pipeline, kind):
    sent_at = pipeline.world.clock.now()
    send(pipeline, kind)
    pipeline.fail()
    pipeline.world.clock.advance(3600)
    start = sent_at if kind == "claim" else pipeline.world.clock.now()
    printed = pipeline.run("inbox", "skip", pipeline.row().key, "--json")
    assert json.loads(printed)["copyKeptUntil"] == iso(start + TTL_SECONDS)


def test_a_message_that_crashes_the_consumer_can_be_exported(pipeline):
    def crash(*_):
        raise Crash

    send(pipeline, "inline")
    for _ in range(2):
        with pytest.raises(Crash):
            pipeline.fail(crash)
    assert pipeline.row().state == "IN_PROGRESS"
    pipeline.run("dlq", "export", pipeline.row().message_id, "case")
    assert Path("case/payload").read_bytes() == CONTENT


@pytest.mark.parametrize("why", ["keep_messages=False", "larger than 256 KiB", "only when an attempt fails"])
def test_skip_warns_if_the_inbox_has_no_copy_of_the_message(pipeline, monkeypatch, why):
    world = pipeline.world
    world.send(world.envelope(text(600_000) if "larger" in why else CONTENT, inline=True))
    if "larger" not in why:
        inbox = Inbox.__init__
        monkeypatch.setattr(Inbox, "__init__", lambda *given, **named: inbox(*given, **named, keep_messages=False))
        pipeline.settings = replace(pipeline.settings, keep_messages="attempt" in why)
    pipeline.fail()
    identity = pipeline.row().message_id
    assert why in pipeline.run("dlq", "export", identity, "case", code=1)
    assert not Path("case").exists()
    for go in ([], ["--go"]):
        printed = pipeline.run("inbox", "skip", identity, *go)
        assert printed.startswith("Warning:")
        assert why in printed
        assert "dlq export" not in printed


@pytest.mark.parametrize("length", [10, 60_000])
def test_a_skipped_message_can_be_exported_when_the_consumer_has_a_dead_letter_queue(pipeline, length):
    world = pipeline.world
    pipeline.settings = world.dlq().settings
    body = encode(world.envelope(text(length), inline=True, identity="e-1"))
    world.send_body(body, attributes={"color": MessageAttribute(data_type="String", value="red")})
    world.deliver(world.consumer(broken))
    assert pipeline.row().message is None
    pipeline.run("inbox", "skip", "e-1", "--go")
    world.settle(lambda: world.consumer(broken))
    pipeline.run("dlq", "export", pipeline.row().key, "case")
    run_exported(pipeline.record, "case")
    assert pipeline.seen == [("e-1", text(length), {"color": "red"})]


def test_an_erased_message_stays_erased_when_sqs_redelivers_it(pipeline):
    send(pipeline, "inline")
    pipeline.fail()
    identity = pipeline.row().message_id
    pipeline.run("inbox", "skip", identity, "--go")
    pipeline.world.inbox().erase(pipeline.row())
    pipeline.settle()
    assert pipeline.row().message is None
    assert "No blocking or skipped event" in pipeline.run("dlq", "export", identity, "case", code=1)


def test_skip_rejects_an_id_shared_by_two_tenants_even_when_one_event_is_in_progress(pipeline):
    send(pipeline, "inline")
    pipeline.fail()
    row = pipeline.row()
    key = row.key.replace(f"#{row.tenant_id}#", "#other#")
    pipeline.world.table.rows[key] = replace(row, key=key, tenant_id="other", state="IN_PROGRESS", lease_until=2.0**32)
    assert "2 failed events" in pipeline.run("inbox", "skip", row.message_id, "--go", code=2)


def fail_with_a_dead_letter_queue(pipeline, **changes):
    """Let the event ``e-1`` fail once, and then change its row."""
    world = pipeline.world
    pipeline.settings = world.dlq().settings
    world.send(world.envelope(CONTENT, identity="e-1"))
    world.deliver(world.consumer(broken))
    world.table.rows[pipeline.row().key] = replace(pipeline.row(), **changes)


RUNNING = {"state": "IN_PROGRESS", "lease_until": 4e9}


@pytest.mark.parametrize("command", [["export", "e-1", "case"], ["show", "e-1"]], ids=["export", "show"])
@pytest.mark.parametrize(
    "changes, state",
    [
        ({}, "waiting for a retry (HandlerFailed)"),
        ({"last_code": "Paused"}, "waiting to resume its load"),
        (RUNNING, "being processed"),
        (RUNNING | {"state": "DEAD_LETTERING"}, "being dead-lettered"),
    ],
)
def test_dlq_commands_name_the_state_of_an_unfinished_event_and_a_way_to_follow_it(pipeline, command, changes, state):
    fail_with_a_dead_letter_queue(pipeline, **changes)
    printed = pipeline.run("dlq", *command, code=1)
    assert f"The event is {state}" in printed
    assert "expired" not in printed
    _, *suggested = shlex.split(printed.split("`")[1])
    assert "e-1" in pipeline.run(*suggested)


def test_export_says_that_a_crashed_attempt_will_be_retried(pipeline):
    fail_with_a_dead_letter_queue(pipeline, state="IN_PROGRESS", lease_until=pipeline.world.clock.now())
    assert "waiting for a retry (HandlerCrashed)" in pipeline.run("dlq", "export", "e-1", "case", code=1)


def test_export_allows_that_the_message_of_a_long_idle_row_has_expired(pipeline):
    fail_with_a_dead_letter_queue(pipeline, updated_at=0.0)
    assert "expired" in pipeline.run("dlq", "export", "e-1", "case", code=1)


def test_skip_points_to_dlq_delete_for_a_dead_letter(pipeline):
    fail_with_a_dead_letter_queue(pipeline, state="DEAD_LETTERED")
    assert "dlq delete --id e-1" in pipeline.run("inbox", "skip", "e-1", "--go", code=2)


def test_skip_says_that_an_attempt_is_running(pipeline):
    fail_with_a_dead_letter_queue(pipeline, **RUNNING)
    printed = pipeline.run("inbox", "skip", "e-1", "--go", code=2)
    assert f"being processed by an attempt whose lease ends at {iso(RUNNING['lease_until'])}" in printed
    assert pipeline.row().state == "IN_PROGRESS"


def test_export_points_to_the_inbox_if_no_blocking_event_has_the_id(pipeline):
    assert "inbox list" in pipeline.run("dlq", "export", "unknown", "case", code=1)


@pytest.mark.parametrize("is_its_tenant", [True, False])
def test_replace_describes_an_unfinished_event_only_of_the_given_tenant(pipeline, is_its_tenant):
    fail_with_a_dead_letter_queue(pipeline)
    Path("new.json").write_text("{}")
    tenant = pipeline.row().tenant_id if is_its_tenant else "other"
    printed = pipeline.run("dlq", "replace", "e-1", "new.json", "--tenant", tenant, code=1)
    assert ("The event is waiting for a retry" in printed) == is_its_tenant
