"""What the commands show of an event that is loaded in parts."""

import json
import re
from dataclasses import replace

import pytest

from claim_check.inbox import PAUSED
from claim_check.inbox.rows import DELETED, Position
from claim_check.states.event_state import state_of
from claim_check.testing.clock import START
from claim_check_ops.operations.dlq.report import Moved, Report
from claim_check_ops.operations.events.advice import NEW_IDENTITY, how_to_finish, how_to_republish, what_stays
from claim_check_ops.operations.inbox.rerun import KeptMessages, RerunPlanner
from claim_check_ops.operations.send_outcomes import state_document, state_text
from tests.support import status_world
from tests.support.harness import Fakes
from tests.support.partner_world import PartnerWorld
from tests.support.replacements import BROKEN, CORRECTED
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


# --- Sending it again. `histories/test_republishing.py` follows the rest of the advice --------------------------------


def partly_loaded(state, *, loads=1, **fields):
    world = Fakes()
    row = world.seed_row(world.send(), state, **fields)
    return replace(row, fingerprint=row.fingerprint_at(Position(loads, 130)))


@pytest.mark.parametrize("code", [DELETED, "HandlerError"])
def test_only_a_deleted_load_may_need_a_new_identity(code):
    assert (NEW_IDENTITY in how_to_finish(partly_loaded("DEAD_LETTERED", last_code=code))) is (code == DELETED)


@pytest.mark.parametrize("loads", [1, 2])
def test_the_advice_says_if_the_committed_items_belong_to_several_loads(loads):
    assert ("all of its loads" in how_to_republish(partly_loaded("COMPLETED", loads=loads))) is (loads > 1)


def plan_of_skipped_file(world, afterward):
    world.upload(BROKEN)
    ((key, row),) = world.table.rows.items()
    world.inbox().skip(row, note="")
    afterward()
    events = KeptMessages(world.dlq(), [world.table.rows[key]])
    (step,) = RerunPlanner(events).plan(events.messages())
    return step


def test_a_skipped_file_that_is_gone_has_no_dead_letter_to_replace(tmp_path):
    world = PartnerWorld(tmp_path, None)
    step = plan_of_skipped_file(world, world.delete_newest_version)
    assert (step.code, "dlq replace" in step.text, "another name" in step.text) == ("MissingPayload", False, True)


@pytest.mark.parametrize("once_per, code", [(None, "NewerUpload"), ("upload", "")])
def test_the_rerun_of_a_skipped_file_warns_of_an_upload_that_may_have_corrected_it(tmp_path, once_per, code):
    world = PartnerWorld(tmp_path, once_per, versioned=True)
    step = plan_of_skipped_file(world, lambda: world.upload(CORRECTED))
    assert (step.action, step.code) == ("send", code)


def test_the_advice_for_an_overwritten_skipped_file_allows_for_a_loaded_correction(tmp_path):
    world = PartnerWorld(tmp_path, None)
    step = plan_of_skipped_file(world, lambda: world.upload(CORRECTED))
    assert "newer upload" in step.text.partition("otherwise, upload")[0]
    assert "dlq replace" not in step.text
