"""What ``claim-check inbox list`` and ``inbox show`` print."""

import json
import re

import pytest

from claim_check.errors import ReadRefused
from claim_check.spec.object_keys import key_hash
from claim_check.testing.clock import START
from tests.support.status_world import (
    KEY,
    Command,
    row,
)


@pytest.fixture
def command(monkeypatch: pytest.MonkeyPatch) -> Command:
    return Command(monkeypatch)


@pytest.mark.parametrize("arguments", [("inbox", "list"), ("inbox", "show", "a")], ids=["list", "show"])
def test_a_denied_table_read_prints_the_error_and_exits_with_2(command: Command, arguments: tuple[str, ...]) -> None:
    error = ReadRefused("DynamoDB refuses to show the table: AccessDeniedException")
    command.inbox.faults.fail("query", error)
    command.inbox.faults.fail("get_rows", error)
    assert command.run(*arguments) == (2, "", f"ReadRefused: {error}\n")


def test_show_prints_a_row_without_its_object_key(command: Command) -> None:
    command.rows(row("FAILED", "a", last_code="MissingPayload", last_message="S3 has no such object"))
    code, out, _ = command.run("inbox", "show", "a", "--tenant", "t-1")
    assert code == 0
    assert all(word in out for word in ("MissingPayload", "S3 has no such object", key_hash(KEY)))
    assert KEY not in out
    code, out, _ = command.run("inbox", "show", "a", "--json")
    assert [one["messageId"] for one in json.loads(out)["rows"]] == ["a"]
    assert KEY not in out


def test_show_gives_the_time_of_the_next_attempt_as_an_upper_bound(command: Command) -> None:
    command.rows(row("FAILED", "a"), row("COMPLETED", "b"))
    (failed,) = json.loads(command.run("inbox", "show", "a", "--json")[1])["rows"]
    assert f"no later than {failed['nextAttemptBy']}" in command.run("inbox", "show", "a")[1]
    assert "publish" not in command.run("inbox", "show", "a")[1], "an operator's copy can be a second event"
    assert "next attempt" not in command.run("inbox", "show", "b")[1]


def test_show_exits_with_1_and_suggests_find_for_an_unknown_id(command: Command) -> None:
    code, _, err = command.run("inbox", "show", "nobody")
    assert code == 1
    assert "only partly searched without --tenant" in err
    code, out, err = command.run("inbox", "show", "nobody", "--tenant", "t-1", "--json")
    assert (code, json.loads(out)) == (1, {"rows": []})
    assert "without --tenant" not in err
    assert err.endswith("  claim-check find --tenant t-1 --id nobody\n")


def test_list_shows_the_attempts_that_a_dead_lettered_event_used(command: Command) -> None:
    command.rows(row("DEAD_LETTERED", "a", last_code="HandlerFailed", attempts=0, attempts_spent=5))
    _, out, _ = command.run("inbox", "list")
    assert re.search(r" HandlerFailed +5 ", out)


def test_list_prints_rows_as_a_table_or_as_json(command: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    long = "a" * 36
    command.rows(row("FAILED", long, last_code="MissingPayload"), row("IN_PROGRESS", "b", lease_until=START - 2))
    monkeypatch.setenv("COLUMNS", "80")
    code, out, err = command.run("inbox", "list")
    assert code == 0
    assert "IN_PROGRESS (overdue)" in out
    assert long in out, "an id is whole, so that it can be copied"
    assert err == "2 unfinished events.\n"
    _, out, _ = command.run("inbox", "list", "--stuck", "--stuck-after", "1s", "--state", "IN_PROGRESS", "--json")
    document = json.loads(out)
    assert ([one["messageId"] for one in document["rows"]], document["matching"]) == (["b"], 1)
    _, _, err = command.run("inbox", "list", "--max-rows", "1")
    assert err == "1 unfinished event in the 1 row that was read. To read more, raise --max-rows.\n"


def test_list_suggests_find_for_a_tenant_with_only_completed_events(command: Command) -> None:
    command.rows(row("COMPLETED", "a"))
    code, out, err = command.run("inbox", "list", "--tenant", "t-1")
    assert (code, out) == (0, "")
    assert err.startswith("No unfinished events match.")
    assert "  claim-check find --tenant t-1 --since 24h" in err


def test_show_omits_boolean_flags_and_zero_values(command: Command) -> None:
    command.rows(row("IN_PROGRESS", "a", lease_until=START - 2))
    _, out, _ = command.run("inbox", "show", "a")
    assert "IN_PROGRESS (overdue)" in out
    assert not re.search(r" (True|False|0) *$", out, re.MULTILINE)


def test_list_filters_rows_and_puts_the_longest_idle_first(command: Command) -> None:
    command.rows(
        row("FAILED", "a", last_code="MissingPayload", updated_at=START - 1),
        row("FAILED", "b", last_code="AccessDenied", updated_at=START - 3, tenant_id="t-2"),
        row("IN_PROGRESS", "c", lease_until=START, updated_at=START - 2),
        row("IN_PROGRESS", "d", updated_at=START - 4),
        row("COMPLETED", "e"),
    )
    assert command.listed() == (["d", "b", "c", "a"], 4, True)
    assert command.listed("--limit", "2") == (["d", "b"], 4, True)
    assert command.listed("--state", "FAILED")[0] == ["b", "a"]
    assert command.listed("--reason", "MissingPayload")[0] == ["a"]
    assert command.listed("--tenant", "t-2")[0] == ["b"]


def test_the_inbox_list_command_reports_whether_it_read_all_rows(command: Command) -> None:
    command.rows(*(row("FAILED", f"e{number}") for number in range(7)))
    assert command.listed("--max-rows", "7")[1:] == (7, True)
    assert command.listed("--max-rows", "6")[1:] == (6, False)


def test_completed_rows_cannot_be_listed(command: Command) -> None:
    code, _, err = command.run("inbox", "list", "--state", "COMPLETED")
    assert code == 2
    assert "DEAD_LETTERING" in err
