"""What the commands show of an event that is loaded in parts."""

from __future__ import annotations

import json
import re

import pytest

from claim_check.inbox import PAUSED
from claim_check.states.event_state import state_of
from claim_check.testing.clock import START
from claim_check_ops.operations.dlq.report import Moved, Report
from claim_check_ops.operations.events.advice import what_stays
from claim_check_ops.operations.send_outcomes import state_document, state_text
from tests.support import status_world
from tests.support.status_world import reader, row

POSITION = "f" * 64 + "@1/4200"
PAUSED_ROW = row("FAILED", "a", last_code=PAUSED, fingerprint=POSITION)
STAYS = "The event is partly loaded. The committed items (4,200) stay in your tables."


@pytest.fixture
def command(monkeypatch):
    return status_world.Command(monkeypatch)


def test_inbox_commands_show_the_paused_state_and_committed_item_count_of_a_paused_load(command):
    command.rows(PAUSED_ROW)
    _, shown, _ = command.run("inbox", "show", "a")
    _, listed, _ = command.run("inbox", "list")
    assert re.search(r"committed items +4,?200", shown)
    assert re.search(r"state +PAUSED", shown)
    assert re.search(r"PAUSED .* 4,?200", listed)
    assert "FAILED" not in shown + listed


def test_json_shows_the_stored_state_and_the_committed_items(command):
    command.rows(PAUSED_ROW, row("IN_PROGRESS", "b", fingerprint=POSITION), row("FAILED", "c"))
    rows = json.loads(command.run("inbox", "list", "--json")[1])["rows"]
    assert {one["messageId"]: (one["state"], one["paused"], one["committedItems"]) for one in rows} == {
        "a": ("FAILED", True, 4200),
        "b": ("IN_PROGRESS", False, 4200),
        "c": ("FAILED", False, None),
    }


def test_skip_says_that_committed_items_stay(command):
    command.rows(PAUSED_ROW, row("FAILED", "b"))
    assert STAYS in " ".join(command.run("inbox", "skip", "a")[1].split())
    assert "partly loaded" not in command.run("inbox", "skip", "b")[1]


def test_the_partial_load_warning_counts_an_event_with_two_messages_once():
    other = row("DEAD_LETTERED", "b", fingerprint=POSITION)
    text = what_stays([PAUSED_ROW, PAUSED_ROW, other, None, row("FAILED", "c")])
    assert text.startswith("2 events are partly loaded. Their committed items stay in your tables.")


def test_status_mentions_a_paused_load_but_exits_with_0(command):
    command.rows(PAUSED_ROW)
    code, out, _ = command.run("status")
    assert code == 0
    assert "1 load is paused until the next delivery" in " ".join(out.split())


def test_the_send_command_reports_the_committed_item_count_of_an_unfinished_load():
    state = state_of(PAUSED_ROW, START)
    assert state_text(state) == "processing, 4,200 items committed"
    assert state_document(state) == {"status": "processing", "code": None, "attempts": 1, "committedItems": 4200}


def test_a_redriven_load_that_pauses_is_not_reported_as_failed():
    copy = Moved("dead", "a", PAUSED_ROW.sqs_message_id, "queue", 1, inbox_key=PAUSED_ROW.key)
    report = Report("run", moved=[copy])
    report.update(reader(PAUSED_ROW))
    assert (copy.outcome, report.outcomes(), report.succeeded) == ("open", {"paused": 1}, True)
    report.update(reader(row("COMPLETED", "a")))
    assert report.outcomes() == {"completed": 1}
