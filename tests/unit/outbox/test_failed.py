"""What an operator decides about failed rows of an outbox: sent again, or given up."""

from __future__ import annotations

import json
import re
from typing import Any

import pytest
from typer.testing import CliRunner

from claim_check.errors import Unavailable
from claim_check.outbox.failed import FailedRows
from claim_check.settings import OnPoison
from claim_check_ops.cli import app
from tests.support.outbox_world import BEFORE_SEND_SECONDS, BUCKET, TTL_SECONDS, OutboxWorld, relay_settings

GROUP = "order-1"


def failed_rows(world: OutboxWorld) -> FailedRows:
    """What the operator has in hand."""
    return FailedRows(
        world.table,
        world.objects,
        relay_settings({}),
        runtime=world.runtime(),
    )


def fail(world: OutboxWorld, identity: str) -> str:
    """Let the queue refuse a row until it is failed, then mend the queue."""
    row = world.row(identity)
    world.queue.refuse_entries[row.body or ""] = (10, True)
    for _ in range(30):
        world.clock.advance(300)
        world.sweep()
    assert world.row(identity).state == "FAILED"
    return row.key


def test_a_failed_row_is_sent_again() -> None:
    world = OutboxWorld()
    world.stage("o-1", content=b"x", content_type="text/plain")
    key = fail(world, "o-1")
    assert [row.key for row in failed_rows(world).rows()] == [key]
    assert failed_rows(world).retry(key) == "retried"
    assert (world.row("o-1").attempts, world.row("o-1").due_at) == (0, 0)
    world.sweep()
    assert world.sent() == ["o-1"]


@pytest.mark.parametrize(
    "on_poison, sent", [("block", ["o-0", "o-1", "o-2", "o-3"]), ("continue", ["o-0", "o-2", "o-1", "o-3"])]
)
def test_on_fifo_it_stands_where_it_stood_or_comes_last(on_poison: OnPoison, sent: list[str]) -> None:
    world = OutboxWorld(fifo=True, on_poison=on_poison)
    for number in range(3):
        world.stage(f"o-{number}", group=GROUP)
    key = fail(world, "o-1")
    assert failed_rows(world).retry(key) == "retried"
    world.stage("o-3", group=GROUP)
    world.sweep()
    assert world.sent() == sent


@pytest.mark.parametrize("fifo", [False, True], ids=["standard", "fifo"])
def test_a_discarded_row_is_never_sent_and_its_group_goes_on(fifo: bool) -> None:  # noqa: FBT001
    world = OutboxWorld(fifo=fifo)
    for number in range(3):
        world.stage(f"o-{number}", group=GROUP if fifo else None)
    key = fail(world, "o-1")
    assert failed_rows(world).discard(key) == "discarded"
    assert world.row("o-1").ttl == int(world.clock.now()) + TTL_SECONDS
    world.sweep()
    assert world.sent() == ["o-0", "o-2"]
    assert failed_rows(world).retry(key) == "not failed"
    assert list(failed_rows(world).rows()) == []


def test_a_row_whose_payload_is_gone_stays() -> None:
    world = OutboxWorld()
    world.stage("o-1", content=b"x", content_type="text/plain")
    key = fail(world, "o-1")
    del world.objects.objects[BUCKET, world.row("o-1").payload_key or ""]
    assert failed_rows(world).retry(key) == "payload gone"
    assert world.row("o-1").state == "FAILED"


def test_a_row_that_is_too_old_stays() -> None:
    world = OutboxWorld()
    key = world.stage("o-1")
    world.clock.advance(BEFORE_SEND_SECONDS + 1)
    world.sweep()
    assert failed_rows(world).retry(key) == "too old"


def test_what_is_not_failed_is_left_alone() -> None:
    world = OutboxWorld()
    key = world.stage("o-1")
    assert failed_rows(world).retry(key) == "not failed"
    assert failed_rows(world).discard(key) == "not failed"
    assert failed_rows(world).retry("invoices#t-1#none") == "not failed"


def delay(world: OutboxWorld, identity: str) -> None:
    """Let the queue refuse a row once."""
    world.queue.refuse_entries[world.row(identity).body or ""] = (1, True)
    world.clock.advance(30)
    world.sweep()
    assert world.row(identity).due_at > world.clock.now()


def test_a_pending_row_is_hurried_and_its_group_keeps_its_order() -> None:
    world = OutboxWorld(fifo=True)
    first, second = (world.stage(identity, group=GROUP) for identity in ("o-0", "o-1"))
    delay(world, "o-0")
    assert failed_rows(world).retry(second) == "not failed"
    world.sweep()
    assert world.sent() == []
    assert failed_rows(world).discard(first) == "not failed"
    assert failed_rows(world).retry(first) == "hurried"
    world.sweep()
    assert world.sent() == ["o-0", "o-1"]


def test_a_lost_answer_decides_once() -> None:
    world = OutboxWorld()
    key = world.stage("o-1")
    fail(world, "o-1")
    world.faults.fail("commit", Unavailable("no answer"), when="after")
    assert failed_rows(world).retry(key) == "retried"


def test_a_table_that_does_not_answer_is_told_and_nothing_is_decided() -> None:
    world = OutboxWorld()
    key = world.stage("o-1")
    fail(world, "o-1")
    world.faults.fail("commit", Unavailable("down"), times=9)
    with pytest.raises(Unavailable):
        failed_rows(world).discard(key)
    assert world.states() == ["FAILED"]


# --- The command ----------------------------------------------------------------------------------------------------


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> OutboxWorld:
    """An outbox with a failed row, for the command."""
    world = OutboxWorld()
    world.stage("o-1")
    fail(world, "o-1")
    monkeypatch.setattr("claim_check_ops.outbox._failed_rows", lambda *_: failed_rows(world))
    return world


def run(*words: str, input: str | None = None) -> Any:  # noqa: A002 - typer's name and result
    """The command's result."""
    return CliRunner().invoke(app, ["outbox", *words], input=input)


def test_the_command_lists_what_is_failed(world: OutboxWorld) -> None:
    shown = run("list", "--json")
    (row,) = json.loads(shown.output)["rows"]
    assert (row["key"], row["code"], row["attempts"]) == (world.key("o-1"), "Refused", 10)
    assert world.key("o-1") in run("list").output


def test_the_command_sends_again_and_discards(world: OutboxWorld) -> None:
    retried = run("retry", world.key("o-1"))
    assert retried.exit_code == 0
    assert retried.output.splitlines() == [f"{world.key('o-1')}: retried", "The next sweep sends retried messages."]
    assert world.row("o-1").state == "PENDING"
    again = run("discard", "--json", world.key("o-1"))
    assert (again.exit_code, json.loads(again.output)) == (1, {"rows": {world.key("o-1"): "not failed"}})


def test_the_command_does_not_call_a_refused_message_fine(world: OutboxWorld) -> None:
    run("discard", world.key("o-1"))
    world.stage("o-2")
    assert run("list").output == "There are no failed messages.\n"
    delay(world, "o-2")
    listed = run("list")
    assert "no failed messages" not in listed.output
    assert "1 pending message could not be sent (Refused)" in listed.stderr
    assert json.loads(run("list", "--json").stdout) == {"rows": []}


def test_the_command_shows_a_backoff_and_ends_it(world: OutboxWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("time.time", world.clock.now)
    delayed = world.stage("o-2")
    delay(world, "o-2")
    world.stage("o-3")
    listed = run("list", "--state", "PENDING", "--limit", "1").output
    assert re.search(r"Refused: the queue rejected it: InvalidMessage .* in \d+ s ", listed)
    assert "There are more" in listed
    retried = run("retry", "--all", "--json")
    assert json.loads(retried.output) == {"rows": {world.key("o-1"): "retried", delayed: "hurried"}}
    assert retried.exit_code == 0
    world.sweep()
    assert world.sent() == ["o-1", "o-2"]


def test_the_command_takes_all(world: OutboxWorld) -> None:
    assert run("discard", "--all").exit_code == 1, "nobody answers the question"
    assert run("discard", "--all", input="n\n").exit_code == 1
    assert world.states() == ["FAILED"]
    asked = run("discard", "--all", input="y\n")
    assert (asked.exit_code, "Discard 1 message?" in asked.output) == (0, True)
    assert world.states() == ["DISCARDED"]
    assert run("discard", "--all", "--yes").output == "There are no failed messages.\n"


@pytest.mark.parametrize("words", [["retry"], ["retry", "--all", "key"]], ids=["none", "both"])
def test_the_command_wants_to_be_told_which(world: OutboxWorld, words: list[str]) -> None:
    assert run(*words).exit_code == 2
    assert world.states() == ["FAILED"]


def test_a_service_that_does_not_answer_is_told(world: OutboxWorld) -> None:
    world.faults.fail("open_rows", Unavailable("DynamoDB: down"))
    shown = run("list")
    assert (shown.exit_code, "down" in shown.output) == (2, True)
