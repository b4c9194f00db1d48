"""What an inbox row says about its event. For each question, one row meets all conditions, and others miss one."""

from dataclasses import replace
from functools import partial
from operator import attrgetter

import pytest

from claim_check.inbox import Position, Status, rows
from claim_check.inbox.kept_messages import KEPT_MESSAGE_BYTES, TOO_LARGE
from claim_check.spec import tables
from tests.support.inbox_rows import NOW, row_of

NO_CODE = {"last_code": "Other"}
REJECTION_KEY = tables.dead_letter_key("sqs-1")
is_overdue = partial(rows.InboxRow.is_overdue, now=NOW)
is_stuck = partial(rows.InboxRow.is_stuck, now=NOW, after_seconds=100)

QUESTIONS = [
    (attrgetter("can_be_rerun"), row_of("COMPLETED"), [{"state": "FAILED"}]),
    (attrgetter("can_be_rerun"), row_of("FAILED", last_code=rows.RERUN), [{"state": "IN_PROGRESS"}, NO_CODE]),
    (attrgetter("was_skipped"), row_of("COMPLETED", last_code=rows.SKIPPED), [NO_CODE, {"state": "DEAD_LETTERED"}]),
    (
        attrgetter("was_skipped"),
        row_of("FAILED", last_code=rows.RERUN, last_message=rows.REOPENED_AFTER_SKIP),
        [NO_CODE, {"last_message": rows.REOPENED}],
    ),
    (
        attrgetter("awaits_replacement"),
        row_of("DEAD_LETTERED", owner="replacing-1"),
        [{"state": "FAILED"}, {"owner": "1"}],
    ),
    (attrgetter("is_marker"), row_of("COMPLETED", owner=rows.REPLACING), [{"state": "FAILED"}, {"owner": "1"}]),
    (attrgetter("linked_id"), row_of("COMPLETED", owner=rows.REPLACING), [{"owner": "1"}]),
    (attrgetter("is_of_file"), row_of(message_id="file-" + "a" * 32), [{"message_id": "file-1"}, {"message_id": None}]),
    (
        attrgetter("is_abandoned_load"),
        row_of("DEAD_LETTERED", last_code=rows.DELETED, fingerprint="f@1/5"),
        [{"state": "IN_PROGRESS"}, NO_CODE, {"fingerprint": "f"}],
    ),
    (is_overdue, row_of(lease_until=NOW), [{"state": "FAILED"}, {"lease_until": NOW + 1}]),
    (is_stuck, row_of(lease_until=NOW - 101), [{"state": "DEAD_LETTERED"}, {"lease_until": NOW - 100}]),
    (is_stuck, row_of("FAILED", updated_at=NOW - 101), [{"updated_at": NOW, "lease_until": 0}]),
    (attrgetter("is_settled"), row_of("COMPLETED"), [{"state": "FAILED"}, {"last_code": rows.WITHDRAWN}]),
]


@pytest.mark.parametrize("question, row, misses", QUESTIONS)
def test_inbox_row_status_checks_accept_a_matching_row_and_reject_near_misses(question, row, misses):
    assert question(row)
    assert [miss for miss in misses if question(replace(row, **miss))] == []


STATUSES = {
    "IN_PROGRESS": {None: Status.RUNNING},
    "FAILED": {None: Status.FAILED, "Waiting": Status.WAITING, "Paused": Status.PAUSED, "Rerun": Status.REOPENED},
    "DEAD_LETTERING": {None: Status.DEAD_LETTERING},
    "DEAD_LETTERED": {None: Status.DEAD_LETTERED, "Deleted": Status.DELETED},
    "COMPLETED": {
        None: Status.PROCESSED,
        "Skipped": Status.SKIPPED,
        "Erased": Status.ERASED,
        "Withdrawn": Status.WITHDRAWN,
    },
    "SUSPENDED": {None: Status.UNKNOWN},
}


@pytest.mark.parametrize("state", STATUSES)
def test_a_code_is_a_status_only_in_its_own_state_because_a_handlers_error_can_have_any_code(state):
    codes = {"Other", *(code for statuses in STATUSES.values() for code in statuses)}
    expected = dict.fromkeys(codes, STATUSES[state][None]) | STATUSES[state]
    assert {code: row_of(state, last_code=code).status for code in codes} == expected


@pytest.mark.parametrize(
    "code, outcome, is_failing",
    [
        (None, None, False),
        ("Paused", Status.PAUSED, False),
        ("Waiting", Status.WAITING, True),
        ("Rerun", Status.REOPENED, True),
        ("Skipped", Status.FAILED, True),
    ],
)
def test_a_running_attempt_knows_how_the_last_one_ended(code, outcome, is_failing):
    row = row_of("IN_PROGRESS", last_code=code)
    assert (row.last_outcome, row.failing_since) == (outcome, row.first_seen_at if is_failing else None)


def test_an_operators_note_is_shown_but_is_not_an_error():
    row = row_of("COMPLETED", last_code=rows.SKIPPED, last_message="a test order")
    assert (row.last_error, row.display) == (None, ("COMPLETED", "SKIPPED", "Skipped", "a test order"))


@pytest.mark.parametrize("position, stored", [(Position(1, 5), "f@1/5"), (Position(2, 7, "d"), "f~d@2/7")])
def test_the_load_position_is_stored_as_a_suffix_of_the_fingerprint(position, stored):
    assert row_of(fingerprint="f~old@1/1").fingerprint_at(position) == stored
    assert row_of(fingerprint=stored).position == position


def test_the_inbox_key_of_an_event_can_be_derived_from_the_row_of_its_rejected_message():
    rejection = row_of(key=REJECTION_KEY)
    assert rejection.event_key == f"documents#t-1#{rejection.fingerprint}"
    for changes in ({"key": "documents#t-1#own"}, {"tenant_id": None}, {"fingerprint": ""}):
        row = replace(rejection, **changes)
        assert row.event_key == row.key


@pytest.mark.parametrize(
    "row, code",
    [
        (row_of("FAILED"), "HandlerFailed"),
        (row_of("FAILED", last_code=None), "HandlerCrashed"),
        (row_of("IN_PROGRESS"), "HandlerCrashed"),
    ],
)
def test_failure_reports_an_unfinished_attempt_as_a_crash(row, code):
    assert row.failure.code == code


def test_failure_has_an_empty_string_for_a_missing_error_message():
    assert row_of("FAILED", last_message=None).failure == ("HandlerFailed", "")


@pytest.mark.parametrize(
    "changes, reason",
    [
        ({"message": TOO_LARGE}, "even when compressed"),
        ({"message": "from a later version"}, "cannot read"),
        ({"fingerprint": "unverified-1"}, "not verified"),
        ({"payload_key": None, "payload_bytes": KEPT_MESSAGE_BYTES + 1}, "its message has more than"),
        ({"last_code": rows.SKIPPED}, "it was skipped"),
        ({"payload_key": None, "payload_bytes": None}, "its consumer had"),
        ({}, "its consumer had"),
    ],
)
def test_a_reason_is_given_when_an_inbox_row_has_no_saved_message(changes, reason):
    row = replace(row_of("COMPLETED", message=None), **changes)
    assert (row.kept_message.rebuilt_body, row.kept_message.copy) == ("", None)
    assert reason in row.kept_message.why_unreadable
    assert ("its consumer had" in row.kept_message.why_unreadable) == (reason == "its consumer had")
