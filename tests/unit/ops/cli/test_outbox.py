"""``claim-check outbox`` lists, retries, and discards unsent messages."""

import json
import re
from typing import Any

import pytest

from claim_check.errors import Unavailable
from tests.support.cli import run_cli
from tests.support.outbox_world import OutboxWorld, relay_settings
from tests.unit.outbox.test_failed import delay, fail, failed_rows


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> OutboxWorld:
    """An outbox with a failed row."""
    world = OutboxWorld()
    world.stage("o-1")
    fail(world, "o-1")
    monkeypatch.setattr("claim_check_ops.cli.outbox._opened", lambda *_: (failed_rows(world), relay_settings({})))
    return world


def run(*words: str) -> Any:
    return run_cli("outbox", *words)


def test_the_cli_lists_failed_rows(world: OutboxWorld) -> None:
    shown = run("list", "--json")
    (row,) = json.loads(shown.output)["rows"]
    assert (row["key"], row["code"], row["attempts"]) == (world.key("o-1"), "Refused", 10)
    assert world.key("o-1") in run("list").output


def test_the_cli_retries_a_failed_row_and_then_declines_to_discard_it(world: OutboxWorld) -> None:
    retried = run("retry", world.key("o-1"))
    assert retried.exit_code == 0
    assert retried.output.splitlines() == [f"{world.key('o-1')}: retried", "The next sweep sends retried messages."]
    assert world.row("o-1").state == "PENDING"
    again = run("discard", "--go", "--json", world.key("o-1"))
    assert (again.exit_code, json.loads(again.output)) == (1, {"rows": {world.key("o-1"): "not failed"}})


@pytest.mark.parametrize("as_json", [False, True])
@pytest.mark.parametrize("command, outcome", [(["retry"], "retried"), (["discard", "--go"], "discarded")])
def test_the_cli_reports_its_changes_even_if_it_cannot_read_an_unchanged_row_again(
    world, monkeypatch, command, outcome, as_json
):
    key, read = world.key("o-1"), world.table.rows
    reads_of_other = []

    def rows(keys, *more):
        if "other" in keys:
            reads_of_other.append(keys)
            if len(reads_of_other) > 1:
                raise Unavailable("down")
        return read(keys, *more)

    monkeypatch.setattr(world.table, "rows", rows)
    shown = run(*command, key, "other", *["--json"] * as_json)
    assert shown.exit_code == 1
    if as_json:
        assert (json.loads(shown.stdout), len(reads_of_other)) == ({"rows": {key: outcome, "other": "not failed"}}, 1)
    else:
        assert shown.stdout.startswith(f"{key}: {outcome}\nother: unchanged, because")
        assert "not an event ID" not in shown.stdout


def test_the_cli_list_warns_about_pending_rows_that_were_rejected(world: OutboxWorld) -> None:
    run("discard", "--go", world.key("o-1"))
    world.stage("o-2")
    assert run("list").output == "There are no failed messages.\n"
    delay(world, "o-2")
    listed = run("list")
    assert "no failed messages" not in listed.output
    assert "1 pending message could not be sent (Refused)" in listed.stderr
    assert json.loads(run("list", "--json").stdout) == {"rows": [], "complete": True}


def test_the_retry_command_makes_a_row_due_at_once_when_the_row_is_in_backoff(
    world: OutboxWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("time.time", world.clock.now)
    delayed = world.stage("o-2")
    delay(world, "o-2")
    world.stage("o-3")
    listed = run("list", "--state", "PENDING", "--limit", "1").output
    assert re.search(r"Refused: the queue rejected it: InvalidMessage .* in \d+ s ", listed)
    assert "There are more" in listed
    assert json.loads(run("list", "--state", "PENDING", "--limit", "1", "--json").stdout)["complete"] is False
    retried = run("retry", "--all", "--json")
    assert json.loads(retried.output) == {"rows": {world.key("o-1"): "retried", delayed: "hurried"}}
    assert retried.exit_code == 0
    world.sweep()
    assert world.sent() == ["o-1", "o-2"]


@pytest.mark.parametrize("by_key", [False, True])
def test_the_cli_discards_nothing_and_fails_without_go(world: OutboxWorld, by_key: bool) -> None:
    key = world.key("o-1")
    selection = key if by_key else "--all"
    preview = run("discard", selection)
    assert (preview.exit_code, key in preview.stdout, "add --go" in preview.stdout) == (1, True, True)
    as_json = run("discard", selection, "--json")
    assert (as_json.exit_code, json.loads(as_json.stdout)["rows"]) == (1, {key: "would be discarded"})
    assert world.states() == ["FAILED"]
    assert run("discard", selection, "--go").exit_code == 0
    assert world.states() == ["DISCARDED"]
    assert run("discard", selection).stdout.startswith(
        f"{key}: unchanged, because it has already been discarded" if by_key else "There are no failed"
    )


@pytest.mark.parametrize("words", [["retry"], ["retry", "--all", "key"]], ids=["none", "both"])
def test_the_cli_requires_either_keys_or_all(world: OutboxWorld, words: list[str]) -> None:
    assert run(*words).exit_code == 2
    assert world.states() == ["FAILED"]


def test_the_cli_reports_an_unavailable_table_with_exit_code_2(world: OutboxWorld) -> None:
    world.faults.fail("open_rows", Unavailable("DynamoDB: down"))
    shown = run("list")
    assert (shown.exit_code, "down" in shown.output) == (2, True)
