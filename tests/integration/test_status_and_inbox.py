"""``claim-check status`` and ``inbox`` report on the deployed application."""

from __future__ import annotations

import json
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from claim_check import Event
from claim_check.aws.wiring import producer
from claim_check.dynamodb.inbox import DynamoDbInbox
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings
from claim_check_examples.documents import UnreadableFile
from claim_check_ops.shell.text import iso
from demo.deployment import Deployment, variables_of
from demo.waiting import wait_until
from tests.support.deployed import run_command
from tests.support.inbox_rows import row_of
from tests.support.tables import create_table

pytestmark = pytest.mark.integration

TENANT = "tenant-looked-at"


def run(documents: Deployment, *arguments: str) -> tuple[int, str]:
    """Exit code and output of a command."""
    done = run_command(documents.aws, *arguments)
    return done.returncode, done.stdout or done.stderr


def publish(documents: Deployment, content: bytes) -> str:
    """Publish a table; its event's id."""
    publisher = producer(documents.producer, clients=documents.clients, runtime=Runtime())
    event = Event(
        tenant_id=TENANT,
        event_type="Export",
        payload=content,
        content_type="text/csv",
        message_id=f"looked-at-{uuid.uuid4().hex}",
    )
    return publisher.publish(event).message_id


def row(documents: Deployment, message_id: str, state: str) -> dict[str, Any]:
    """What ``inbox show`` says of an event, once it is in a state."""

    def look() -> dict[str, Any] | None:
        _, out = run(documents, "inbox", "show", message_id, "--tenant", TENANT, *who(documents), "--json")
        rows = [one for one in json.loads(out.partition("\nThe inbox")[0])["rows"] if one["state"] == state]
        return rows[0] if rows else None

    return wait_until(look, what=f"the row to be {state}", interval=1)


def who(documents: Deployment) -> tuple[str, str]:
    return "--consumer", documents.consumer.consumer


def test_inbox_and_status_show_completed_and_dead_lettered_events(documents: Deployment) -> None:
    good, bad = publish(documents, b"a,b\n1,2\n"), publish(documents, b"a,b\n\xff\xfe,1\n")
    assert row(documents, good, "COMPLETED")["attempts"] == 1
    dead_lettered = row(documents, bad, "DEAD_LETTERED")
    assert dead_lettered["lastCode"] == UnreadableFile.code
    assert not {"payloadKey", "fingerprint", "owner"} & dead_lettered.keys()

    _, out = run(
        documents, "inbox", "list", *who(documents), "--tenant", TENANT, "--reason", UnreadableFile.code, "--json"
    )
    assert bad in {one["messageId"] for one in json.loads(out)["rows"]}
    assert good not in out
    code, out = run(
        documents, "inbox", "show", dead_lettered["sqsMessageId"], "--function", documents.consumer_function
    )
    assert code == 0
    assert bad in out

    code, out = run(documents, "status", *who(documents), "--json")
    found = json.loads(out)
    (status,) = found["components"]
    assert (code, status["state"]) == (1, "unhealthy")
    assert "claim-check dlq list" in str(found["findings"])
    assert status["dead"] >= 1


def test_inbox_rerun_processes_a_completed_event_again(documents: Deployment) -> None:
    event = publish(documents, b"a,b\n3,4\n")
    before = row(documents, event, "COMPLETED")
    corrected = time.time() + 1  # the command takes whole seconds
    wait_until(lambda: time.time() > corrected, what="that time")
    options = ("--before", iso(corrected), "--type", "Export", "--id", event, *who(documents))
    code, out = run(documents, "inbox", "rerun", *options)
    assert (code, "1 message (" in out) == (0, True), out
    code, out = run(documents, "inbox", "rerun", *options, "--go", "--json")
    assert (code, json.loads(out)["outcomes"]) == (0, {"completed": 1}), out
    after = row(documents, event, "COMPLETED")
    assert (after["key"], after["redriven"]) == (before["key"], 1)
    assert after["sqsMessageId"] != before["sqsMessageId"]


def test_consumer_must_be_named_if_there_are_several(documents: Deployment) -> None:
    code, out = run(documents, "inbox", "list")
    assert code == 2
    assert "wallet" in out
    assert run(documents, "inbox", "list", "--consumer", str(documents.consumer.service))[0] == 0


@contextmanager
def configured(documents: Deployment, **settings: str) -> Iterator[None]:
    function, variables = documents.consumer_function, variables_of(documents.aws, documents.consumer_function)
    configure = documents.aws.lambda_.update_function_configuration
    configure(FunctionName=function, Environment={"Variables": variables | ConsumerSettings.to_environment(**settings)})
    try:
        yield
    finally:
        configure(FunctionName=function, Environment={"Variables": variables})


def test_status_lists_the_old_name_of_a_renamed_consumer(documents: Deployment, wallet: Deployment) -> None:
    """Also if the inbox of another consumer cannot be read."""
    inbox = DynamoDbInbox(documents.aws.dynamodb, table := create_table(documents.clients))
    for name in ("before", documents.consumer.consumer):
        inbox.replace(row_of("COMPLETED", key=f"{name}#t-1#{'1' * 32}", consumer=name), guard=None)
    with configured(documents, inbox_table=table), configured(wallet, inbox_table="postgresql://127.0.0.1:1/stopped"):
        found = json.loads(run(documents, "status", "--json")[1])
    notes = {one["about"] for one in found["findings"] if "was renamed" in one["what"]}
    assert notes == {"before"}
    assert [one["about"] for one in found["findings"] if "inbox unknown" in one["what"]] == [wallet.consumer.service]
    assert [one["state"] for one in found["components"] if one["name"] == "before"] == ["healthy"]
