"""The commands are right about a message that SQS moved to the DLQ, although its row still awaits a retry."""

import base64
import json
import random
from pathlib import Path

import pytest
from aws_cdk import Size
from botocore.exceptions import ClientError

from tests.support.simulation.shop import LARGE, TENANT, inline, pipeline
from tests.support.simulation.subscribers import Subscribers


@pytest.fixture
def system(account, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    return Subscribers(account, monkeypatch)


def fail_and_move(system, payload=LARGE):
    """Let billing fail on the event ``a``, move its message, and return the DLQ."""
    settings = system.settings("billing")
    queue, dlq = map(system.account.sqs.queue, (settings.queue_url, settings.dlq_url))
    system.errors = {"a": RuntimeError()}
    system.publish("a", payload=payload)
    queue._move(queue.messages[0], dlq)
    system.errors = {}
    system.drain()
    return dlq


@pytest.mark.parametrize("on_poison, payload", [(None, LARGE), ("dead-letter", inline())], ids=["claim", "FIFO inline"])
def test_a_skipped_event_can_be_rerun_after_a_redrive_has_deleted_its_message(system, store_url, on_poison, payload):
    system.deploy(store_url, once_per="upload", on_poison=on_poison)
    dlq = fail_and_move(system, payload)
    system.run("inbox skip a --go")
    assert "redrive it to save a copy" in " ".join(system.run("inbox rerun --id a --go", code=1).split())
    assert "1 message was saved in the inbox" in system.run("dlq redrive --go")
    assert (dlq.messages, system.applied("billing")) == ([], [])
    system.run("inbox rerun --id a --go")
    assert system.applied("billing") == ["a"]


def with_large_messages(stack):
    pipeline(stack, inline_limit=Size.kibibytes(900))


def test_following_the_advice_saves_a_skipped_message_that_is_too_large_to_copy(account, shop, tmp_path):
    def run(*command):
        return " ".join(account.cli(*command).output.split())

    payload = json.dumps({"noise": base64.b64encode(random.Random(0).randbytes(400_000)).decode()}).encode()
    shop.deploy(with_large_messages)
    shop.error = RuntimeError()
    shop.publish("a", payload)
    account.wait(seconds=1)
    shop.queue._move(shop.queue.messages[0], shop.dlq)
    account.wait(minutes=20)
    assert "deleted without a copy" in run("inbox skip a --go")

    if "first run `claim-check dlq export`" in run("inbox rerun --id a --go"):
        run("dlq export a", tmp_path / "saved")
    run("dlq redrive --go")
    assert (shop.dlq.messages, "even when compressed" in run("inbox rerun --id a --go")) == ([], True)
    assert payload in [file.read_bytes() for file in tmp_path.glob("saved/*")]


def test_a_skipped_message_is_saved_even_if_no_consumer_has_seen_it_since_its_redrive(account, system):
    system.deploy(once_per="upload")
    dlq = fail_and_move(system)
    system.pause("billing")
    system.run("dlq redrive --go", code=1)
    queue = account.sqs.queue(system.settings("billing").queue_url)
    queue._move(queue.messages[0], dlq)
    system.drain()
    system.run("inbox skip a --go")
    system.run("dlq redrive --go")
    system.run("inbox rerun --id a --go")
    assert system.applied("billing") == ["a"]


@pytest.mark.parametrize("on_poison", [None, "dead-letter"], ids=["standard", "FIFO"])
def test_a_skipped_message_stays_if_its_copy_cannot_be_saved(account, system, on_poison):
    def deny_writes(_service, operation, _request):
        if operation == "PutItem":
            raise ClientError({"Error": {"Code": "AccessDeniedException"}}, operation)

    system.deploy(once_per="upload", on_poison=on_poison)
    dlq = fail_and_move(system)
    system.run("inbox skip a --go")
    account.before_call.append(deny_writes)
    report = system.report("dlq redrive --go")
    (stayed,) = report["stayed"]
    assert "write access to the inbox" in stayed["text"]
    assert "can hold back later messages of its group" in stayed["text"]
    assert (report["succeeded"], len(dlq.messages)) == (True, 1)


def test_commands_that_read_only_rows_point_to_the_dlq(system):
    system.deploy(once_per="upload")
    fail_and_move(system)
    for printed in (system.run("status", code=1), system.run("inbox list"), system.run("inbox show a")):
        assert "SQS may have moved" in printed
    printed = system.run("reconcile --reveal --grace 0")
    assert "only needs a redrive" in printed
    assert "inbox rerun --id ID --go --consumer billing" in printed


@pytest.mark.parametrize(
    "command",
    [
        "dlq redrive --consumer billing",
        "dlq replace a new.txt --consumer billing",
        "dlq delete --id a --consumer billing",
        f"erase --tenant {TENANT} --id a",
    ],
)
def test_each_remedy_leaves_the_consumer_healthy(account, system, command):
    system.deploy(once_per="upload")
    fail_and_move(system)
    Path("new.txt").write_bytes(b"corrected")
    assert account.cli(command, "--go").exit_code == 0
    account.wait(hours=2)
    assert "SQS may have moved" not in system.run("status")
