"""Each change of an inbox row: exactly what it writes, and that it writes nothing once the row has changed."""

import json
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from typing import NamedTuple
from unittest.mock import ANY

import pytest

from claim_check.consume.held_lease import HeldLease
from claim_check.dynamodb.writes import TableWrite
from claim_check.errors import ErrorCode, InvalidPayload, LostLease, Unavailable, UnsupportedVersion, WorkerStopped
from claim_check.inbox import FailResult, Inbox, InboxRow, Lease, Position, Verdict, WriteRefused
from claim_check.inbox.kept_messages import encode_copy, shorten
from claim_check.inbox.repairs import InboxRepairs
from claim_check.inbox.rows import (
    DELETED,
    ERASED,
    NEVER,
    REOPENED,
    REOPENED_AFTER_SKIP,
    REPLACING,
    RERUN,
    SKIPPED,
    replaced_key,
)
from claim_check.messages.delivery import Delivery
from claim_check.messages.envelope_codec import from_document
from claim_check.messages.payload_kinds import inline_of
from claim_check.spec import tables
from claim_check.spec.limits import DAY_SECONDS
from claim_check.spec.stored_formats import former_dead_letter_key
from claim_check.testing.clock import START
from tests.support.harness import TTL_SECONDS, Fakes
from tests.support.inbox_rows import row_of
from tests.support.worker_world import beat, make_worker

PARTIAL = "f~digest@1/5"
FILE_ID = "file-" + "0" * 32
RENEWED = {"updated_at": START, "ttl": int(START) + TTL_SECONDS}
NO_ERROR = {"last_code": None, "last_message": None}
DELIVERY = Delivery(sqs_message_id="sqs-2", receipt_handle="r", body="", attributes={}, queue="q", sent_at=START)
OTHER = Fakes().envelope(b"other content")


def lease_of(row):
    return Lease(row, possibly_crashing=False)


class Transition(NamedTuple):
    """A change, the row that it starts from, the fields that it sets, and whether its guard has the lease."""

    change: Callable[[InboxRepairs, InboxRow], object]
    before: InboxRow
    after: dict
    guards_lease: bool = False


def start_dead_lettering(inbox, row, **options):
    inbox.start_dead_lettering(row, DELIVERY, code="Bad", text="why", lease_seconds=30, **options)


def mark_deleted(inbox, row):
    inbox.mark_deleted(row, note="why")


DEAD_LETTERING = RENEWED | {
    "state": "DEAD_LETTERING",
    "owner": "token-1",
    "sqs_message_id": "sqs-2",
    "lease_until": START + 30,
    "attempts": 0,
    "last_code": "Bad",
    "last_message": "why",
}
REOPENED_ROW = RENEWED | {"state": "FAILED", "owner": "token-1", "attempts": 0, "last_code": RERUN}
NOTED = {"last_code": DELETED, "last_message": "why"}

TRANSITIONS = {
    "complete": Transition(
        lambda inbox, row: inbox.complete(lease_of(row), [], at=START - 1, kept_message="kept"),
        row_of(fingerprint=PARTIAL, attempts=0),
        NO_ERROR
        | {"state": "COMPLETED", "fingerprint": "f", "attempts": 1, "lease_until": 0, "message": "kept"}
        | {"updated_at": START - 1, "ttl": int(START) - 1 + TTL_SECONDS},
    ),
    "advance": Transition(
        lambda inbox, row: inbox.advance(lease_of(row), [], Position(1, 9, "next"), receive_count=7),
        row_of(fingerprint=PARTIAL, owner="first/1/5"),
        RENEWED
        | NO_ERROR
        | {"owner": "first/1/9", "fingerprint": "f~next@1/9", "attempts": 0, "attempts_spent": 7, "message": None},
    ),
    "fail": Transition(
        lambda inbox, row: inbox.fail(lease_of(row), code="Bad", text="why", refund=True, failing_since=5),
        row_of(ttl=NEVER),
        {"state": "FAILED", "lease_until": 0, "attempts": 1, "last_code": "Bad", "last_message": "why"}
        | {"first_seen_at": 5, "updated_at": START},
    ),
    "extend": Transition(
        lambda inbox, row: inbox.extend(lease_of(row), seconds=90), row_of(), {"lease_until": START + 90}
    ),
    "start dead-lettering": Transition(
        start_dead_lettering, row_of(), DEAD_LETTERING | {"attempts_spent": 2}, guards_lease=True
    ),
    "start dead-lettering while holding the lease": Transition(
        lambda inbox, row: start_dead_lettering(inbox, row, holds_lease=True),
        row_of(),
        DEAD_LETTERING | {"attempts_spent": 2},
    ),
    "take over dead-lettering": Transition(
        start_dead_lettering, row_of("DEAD_LETTERING"), DEAD_LETTERING, guards_lease=True
    ),
    "finish dead-lettering": Transition(
        Inbox.finish_dead_lettering, row_of("DEAD_LETTERING"), RENEWED | {"state": "DEAD_LETTERED", "lease_until": 0}
    ),
    "reopen": Transition(
        Inbox.reopen, row_of("DEAD_LETTERING"), RENEWED | {"state": "FAILED", "lease_until": 0}, guards_lease=True
    ),
    "rerun": Transition(InboxRepairs.rerun, row_of("COMPLETED"), REOPENED_ROW | {"last_message": REOPENED}),
    "rerun after a skip": Transition(
        InboxRepairs.rerun, row_of("COMPLETED", last_code=SKIPPED), REOPENED_ROW | {"last_message": REOPENED_AFTER_SKIP}
    ),
    "skip": Transition(
        lambda inbox, row: inbox.skip(row, note="why"),
        row_of("FAILED", fingerprint=PARTIAL),
        RENEWED | {"state": "COMPLETED", "owner": "token-1", "last_code": SKIPPED, "last_message": "why"},
    ),
    "replace the payload": Transition(
        lambda inbox, row: inbox.replace_payload(row, OTHER, exists=True),
        row_of("FAILED", fingerprint=PARTIAL),
        RENEWED
        | {"state": "DEAD_LETTERED", "owner": f"{REPLACING}token-1", "fingerprint": f"{OTHER.fingerprint}~digest@1/5"}
        | {"lease_until": 0, "attempts": 0, "attempts_spent": 2, "message": None, "payload_bytes": 13}
        | {"payload_bucket": OTHER.payload.bucket, "payload_key": OTHER.payload.key, "payload_version": None},
        guards_lease=True,
    ),
    "keep forever": Transition(
        lambda inbox, row: inbox.keep_forever(row, fingerprint="etag"),
        row_of("FAILED", fingerprint=PARTIAL),
        {"ttl": NEVER, "fingerprint": "etag~digest@1/5"},
        guards_lease=True,
    ),
    "delete the message": Transition(
        mark_deleted, row_of("DEAD_LETTERED", ttl=7), NOTED | {"ttl": int(START) + DAY_SECONDS}
    ),
    "delete that of a load": Transition(mark_deleted, row_of("DEAD_LETTERED", fingerprint=PARTIAL, ttl=7), NOTED),
    "delete that of a file": Transition(mark_deleted, row_of("DEAD_LETTERED", message_id=FILE_ID, ttl=7), NOTED),
    "delete one whose move was never confirmed": Transition(
        mark_deleted, row_of("DEAD_LETTERING", message=encode_copy(None, DELIVERY)), {"message": None}
    ),
    "delete one that SQS has moved": Transition(
        mark_deleted,
        row_of("IN_PROGRESS", fingerprint=PARTIAL, message_id=FILE_ID, lease_until=START - 1),
        NOTED | {"state": "DEAD_LETTERED", "lease_until": 0, "attempts": 0},
        guards_lease=True,
    ),
    **{
        f"delete one that SQS has moved while {state} with {code}": Transition(
            mark_deleted,
            row_of(state, last_code=code, lease_until=START, attempts_spent=0, ttl=7),
            NOTED
            | {"state": "DEAD_LETTERED", "lease_until": 0, "attempts": 0, "attempts_spent": 2}
            | {"ttl": int(START) + DAY_SECONDS},
            guards_lease=True,
        )
        for state, code in [("FAILED", "Bad"), ("DEAD_LETTERING", "Bad"), ("IN_PROGRESS", RERUN)]
    },
}


def store(world, row):
    world.table.rows[row.key] = row
    return row


@pytest.mark.parametrize("name", TRANSITIONS)
def test_each_state_transition_changes_only_the_expected_fields_of_the_inbox_row(world, name):
    change, before, after, _ = TRANSITIONS[name]
    change(world.inbox(), store(world, before))
    assert world.table.rows == {before.key: replace(before, **after)}


def changes_meanwhile():
    for name, transition in TRANSITIONS.items():
        yield name, {"owner": "another"}
        yield name, {"fingerprint": "f~later@1/6"}
        yield name, {"state": "COMPLETED" if transition.before.state == "FAILED" else "FAILED"}
        if transition.guards_lease:
            yield name, {"lease_until": START + 999}


@pytest.mark.parametrize("name, meanwhile", list(changes_meanwhile()), ids=str)
def test_a_transition_writes_nothing_if_the_row_has_changed(world, name, meanwhile):
    change, before, _, _ = TRANSITIONS[name]
    if name == "fail" and "fingerprint" in meanwhile:  # it would follow its own attempt to the later position
        meanwhile |= {"owner": "another/1/6"}
    current = store(world, replace(before, **meanwhile))
    with suppress(LostLease):
        change(world.inbox(), before)
    assert world.table.rows == {before.key: current}


@pytest.mark.parametrize("name", [name for name in TRANSITIONS if not name.startswith("delete")])
@pytest.mark.parametrize("is_gone", [False, True])
def test_a_transition_raises_lost_lease_if_the_row_is_gone_or_has_another_owner(world, name, is_gone):
    change, before, _, _ = TRANSITIONS[name]
    if not is_gone:
        store(world, replace(before, owner="another"))
    with pytest.raises(LostLease):
        change(world.inbox(), before)


@pytest.mark.parametrize(
    "changes",
    [{"state": "COMPLETED"}, {"state": "FAILED", "last_code": RERUN}, {"state": "PARKED"}, {"lease_until": START + 1}],
    ids=["completed", "reopened", "unknown state", "leased"],
)
def test_only_an_idle_unfinished_row_is_marked_as_deleted(world, changes):
    row = store(world, replace(TRANSITIONS["delete one that SQS has moved"].before, **changes))
    mark_deleted(world.inbox(), row)
    assert world.table.rows == {row.key: row}


def test_replacing_a_payload_with_an_inline_one_clears_the_s3_location_but_not_the_attempt_count(world):
    row = row_of("DEAD_LETTERED", attempts=0)
    replaced = world.inbox().replace_payload(row, world.envelope(b"{}", inline=True), exists=False)
    assert (replaced.payload_bucket, replaced.payload_key, replaced.payload_version) == (None, None, None)
    assert (replaced.attempts_spent, world.table.rows) == (3, {row.key: replaced})


def test_the_inbox_row_records_the_s3_version_that_was_delivered(world):
    """The reconciler checks this version, and deletes it after the event has completed."""
    assert completed_row(world, world.envelope(version_id="v7")).payload_version == "v7"


def test_replacing_a_payload_records_the_new_s3_version_in_the_inbox_row(world):
    envelope = world.envelope(version_id="v2")
    assert world.inbox().replace_payload(store(world, row_of("FAILED")), envelope, exists=True).payload_version == "v2"


def test_recording_a_replaced_payload_again_renews_its_ttl(world):
    row = row_of("DEAD_LETTERED")
    for _ in range(2):
        world.clock.advance(DAY_SECONDS)
        world.inbox().record_replaced(row)
        assert world.table.rows[replaced_key(row.key, row.fingerprint)].ttl == int(world.clock.now()) + TTL_SECONDS


def test_writing_an_alias_row_to_the_inbox_is_idempotent_and_never_overwrites_an_unrelated_row(world):
    inbox, earlier, taken = world.inbox(), row_of("COMPLETED"), store(world, row_of("FAILED"))
    for _ in range(2):
        inbox.link("name", earlier, message_id="first")
    assert (world.table.rows["name"].linked_id, world.table.rows["name"].ttl) == ("first", NEVER)
    for key, replacing in [
        ("name", None),
        (taken.key, None),
        (taken.key, replace(taken, lease_until=1)),
        ("gone", taken),
    ]:
        with pytest.raises(LostLease):
            inbox.link(key, earlier, message_id="second", replacing=replacing)
    inbox.link(taken.key, earlier, message_id="second", replacing=taken)
    assert world.table.rows[taken.key].linked_id == "second"


def test_erasing_an_inbox_row_succeeds_even_if_another_worker_has_changed_the_row(world):
    seen = row_of("FAILED", fingerprint=PARTIAL)
    store(world, replace(seen, state="IN_PROGRESS", owner="another"))
    world.inbox().erase(seen)
    kept = {name: getattr(seen, name) for name in ("key", "consumer", "sqs_message_id")}
    erased = InboxRow(**kept, **RENEWED, state="COMPLETED", fingerprint="f", owner=ANY, last_code=ERASED)
    assert world.table.rows == {seen.key: erased}


def test_erasing_a_row_written_by_a_newer_release_raises(world):
    with pytest.raises(UnsupportedVersion):
        world.inbox().erase(store(world, row_of("PARKED")))


# --- A held lease -----------------------------------------------------------------------------------------------------


def test_lease_extensions_stop_on_close_and_resume_after_the_next_batch_commits(world):
    row = store(world, row_of())
    held = HeldLease(world.inbox(), lease_of(row))
    held.extend(100)
    held.close()
    held.extend(200)
    assert held.until == world.table.rows[row.key].lease_until == START + 100
    assert held.advance([], Position(1, 1, "d")) is None
    held.extend(300)
    assert held.until == START + 300
    assert held.give_back(WorkerStopped()) is FailResult.RECORDED
    assert world.table.rows[row.key].state == "FAILED"


def test_the_in_memory_lease_is_unchanged_when_a_commit_or_a_lease_renewal_is_rejected(world):
    row = row_of()
    held = HeldLease(world.inbox(), lease_of(store(world, row)))
    world.table.refuse_write = 0
    write = TableWrite(action="Delete", table="orders", key={"id": "o-1"})
    assert (held.advance([write], Position(1, 1, "d")), held.lease.row) == (WriteRefused(0), row)
    store(world, replace(row, state="COMPLETED"))
    held.extend(500)
    assert held.lease.row == row


@pytest.mark.usefixtures("patient_worker")
@pytest.mark.parametrize("seconds", [0, 45], ids=["before the old expiry", "after it"])
def test_a_worker_dead_letters_with_the_handlers_error_after_the_response_to_a_heartbeat_was_lost(world, seconds):
    def handle(_message, _tx):
        world.faults.fail("replace", Unavailable("no response"), when="after", times=100)
        beat(world, started.worker, 30)
        world.faults.clear()
        world.clock.advance(seconds)
        raise InvalidPayload("bad")

    sent = world.send()
    started = make_worker(world, handle, consumer={"max_attempts": 1})
    started.run()
    assert world.dead_lettered() == [(sent.sqs_message_id, "InvalidPayload")]


def test_a_delivery_does_not_dead_letter_an_event_whose_last_attempt_has_just_renewed_its_lease(world, monkeypatch):
    sent = world.send()
    expired = world.seed_row(sent, "IN_PROGRESS", attempts=5, lease_until=START)
    take = world.table.take

    def take_before_renewal(*arguments, **options):
        reply = take(*arguments, **options)
        store(world, replace(expired, lease_until=START + 60))
        world.clock.advance(-1)  # a clock correction makes the expired lease look current
        return reply

    monkeypatch.setattr(world.table, "take", take_before_renewal)
    world.deliver()
    assert (world.row(sent).state, world.dead_lettered()) == ("IN_PROGRESS", [])


# --- The gate ---------------------------------------------------------------------------------------------------------


def test_the_gate_preserves_the_previous_error_in_the_inbox_row_when_a_retry_starts(world):
    envelope = world.envelope()
    before = store(world, row_of("FAILED", key=world.key(envelope), fingerprint=envelope.fingerprint))
    row = world.inbox().gate(envelope, DELIVERY, lease_seconds=30).row
    assert (row.last_code, row.last_message) == (before.last_code, before.last_message)


def test_the_gate_returns_exhausted_for_a_dead_lettered_event_with_no_attempts_left(world):
    envelope = world.envelope()
    store(world, row_of("DEAD_LETTERED", key=world.key(envelope), fingerprint=envelope.fingerprint, attempts=5))
    assert world.inbox().gate(envelope, DELIVERY, lease_seconds=30).verdict is Verdict.EXHAUSTED


def test_a_new_row_records_its_payload_location_and_can_be_set_never_to_expire(world):
    envelope = world.envelope(version_id="v1")
    row = world.inbox().gate(envelope, DELIVERY, lease_seconds=30, expires=False).row
    assert (row.payload_bucket, row.payload_key, row.ttl) == (envelope.payload.bucket, envelope.payload.key, NEVER)
    assert world.inbox().unreceived_row(envelope, DELIVERY).state == "DEAD_LETTERED"


@pytest.mark.parametrize(
    "state, attempts, position, last_code, is_suspect",
    [
        ("IN_PROGRESS", 0, "", None, True),
        ("IN_PROGRESS", 0, "@1/5", None, False),
        ("IN_PROGRESS", 1, "@1/5", None, True),
        ("FAILED", 1, "", "Bad", False),
        ("FAILED", 1, "", ErrorCode.HANDLER_CRASHED, True),
    ],
    ids=["no end", "no end, but progress", "no end since the progress", "failed", "crashed before"],
)
def test_the_gate_suspects_a_crash_when_the_previous_attempt_recorded_no_outcome_or_progress(  # noqa: PLR0917 - a table
    world, state, attempts, position, last_code, is_suspect
):
    envelope = world.envelope()
    fields = {"attempts": attempts, "last_code": last_code, "lease_until": 0}
    store(world, row_of(state, key=world.key(envelope), fingerprint=envelope.fingerprint + position, **fields))
    assert world.inbox().gate(envelope, DELIVERY, lease_seconds=30).possibly_crashing == is_suspect


def test_the_gate_reports_a_failed_row_with_no_attempts_left_as_exhausted(world):
    envelope = world.envelope()
    store(world, row_of("FAILED", key=world.key(envelope), fingerprint=envelope.fingerprint, attempts=5))
    assert world.inbox().gate(envelope, DELIVERY, lease_seconds=30).verdict is Verdict.EXHAUSTED


def test_the_gate_raises_for_a_row_written_by_a_newer_release(world):
    envelope = world.envelope()
    store(world, row_of("PARKED", key=world.key(envelope)))
    with pytest.raises(UnsupportedVersion):
        world.inbox().gate(envelope, DELIVERY, lease_seconds=30)


def test_the_gate_retries_a_brief_outage_for_a_message_with_a_high_receive_count(world):
    world.faults.fail("take", Unavailable("no response"))
    assert isinstance(world.inbox().gate(world.envelope(), replace(DELIVERY, receive_count=9), lease_seconds=30), Lease)


@pytest.mark.parametrize("state, verdict", [("COMPLETED", Verdict.DUPLICATE), ("FAILED", Verdict.CONFLICT)])
def test_the_original_message_is_a_duplicate_once_its_replacement_payload_is_processed(world, state, verdict):
    envelope = world.envelope()
    row = store(world, row_of(state, key=world.key(envelope), fingerprint="of the replacement"))
    world.inbox().record_replaced(replace(row, fingerprint=envelope.fingerprint))
    assert world.faults.count("replace") == 1
    assert world.inbox().gate(envelope, DELIVERY, lease_seconds=30).verdict is verdict


@pytest.mark.parametrize("message_id, ttl, added", [("m", None, DAY_SECONDS), ("m", NEVER, 0), (FILE_ID, None, 0)])
def test_a_duplicate_of_a_replaced_payload_renews_only_the_expiry_of_the_row_and_marker(world, message_id, ttl, added):
    envelope = replace(world.envelope(), message_id=message_id)
    row = store(world, row_of("COMPLETED", key=world.key(envelope), fingerprint="new", ttl=ttl or RENEWED["ttl"]))
    world.inbox().record_replaced(replace(row, fingerprint=envelope.fingerprint))
    expected = {key: replace(one, ttl=one.ttl + added) for key, one in world.table.rows.items()}
    world.clock.advance(DAY_SECONDS)
    gate = world.inbox().gate(envelope, replace(DELIVERY, sent_at=world.clock.now()), lease_seconds=30)
    assert (gate.verdict, world.table.rows) == (Verdict.DUPLICATE, expected)


def test_each_handler_call_commits_with_its_own_client_token(world, monkeypatch):
    tokens = []
    monkeypatch.setattr(world.table, "complete", lambda *_, token, **__: tokens.append(token))
    for number in (1, 2, 2, 3):
        world.inbox().complete(lease_of(row_of(owner="first/1/5")), [], at=START, number=number)
    assert (tokens[0], tokens[1], len(set(tokens))) == ("first", tokens[2], 3)


def test_committing_an_attempt_already_marked_failed_raises_lost_lease(world):
    row = row_of()
    store(world, replace(row, state="FAILED"))
    with pytest.raises(LostLease):
        world.inbox().complete(lease_of(row), [], at=START)


# --- Duplicates -------------------------------------------------------------------------------------------------------


def completed_row(world, envelope):
    inbox = world.inbox()
    inbox.complete(inbox.gate(envelope, DELIVERY, lease_seconds=30), [], at=START, kept_message="kept")
    return world.table.rows[world.key(envelope)]


def duplicate(world, envelope):
    delivery = replace(DELIVERY, sqs_message_id="sqs-3", sent_at=world.clock.now())
    return world.inbox().gate(envelope, delivery, lease_seconds=30)


def test_a_later_duplicate_extends_the_ttl_and_updates_the_payload_version(world):
    first = world.envelope(identity="event")
    row = completed_row(world, first)
    world.clock.advance(DAY_SECONDS)
    assert duplicate(world, world.envelope(identity="event", version_id="v2")).verdict is Verdict.DUPLICATE
    later = world.table.rows[row.key]
    assert later == replace(row, ttl=row.ttl + DAY_SECONDS, payload_version="v2", message=ANY)
    assert later.message not in {None, "kept"}


def test_a_later_duplicate_renews_a_stored_message_whose_payload_is_binary(world):
    first = replace(world.envelope(), payload=inline_of(b"\xff", "application/octet-stream"))
    row = completed_row(world, first)
    store(world, replace(row, message=shorten(first, row.kept_message)))
    world.clock.advance(DAY_SECONDS)
    later = replace(first, published_at=datetime.fromtimestamp(world.clock.now(), UTC))
    duplicate(world, later)
    assert from_document(json.loads(world.table.rows[row.key].kept_message.rebuilt_body), binary=True) == later


def test_a_duplicate_delivery_does_not_update_the_inbox_row_when_no_time_has_passed(world):
    envelope = world.envelope()
    completed_row(world, envelope)
    duplicate(world, envelope)
    assert world.faults.count("replace") == 0


def test_a_duplicate_is_not_acknowledged_if_its_row_changes_while_the_ttl_is_being_extended(world):
    envelope = world.envelope()
    row = completed_row(world, envelope)
    world.clock.advance(DAY_SECONDS)
    world.faults.on("replace", lambda: store(world, replace(row, state="FAILED")))
    with pytest.raises(Unavailable):
        duplicate(world, envelope)


# --- Messages without an identity -------------------------------------------------------------------------------------


def dead_letter_unclaimed(world, receive_count=2):
    delivery = replace(DELIVERY, receive_count=receive_count)
    return world.inbox().start_dead_lettering_apart(delivery, code="Bad", text="why", lease_seconds=30)


def test_dead_lettering_an_unidentified_message_creates_its_row_in_one_write(world):
    row = dead_letter_unclaimed(world, receive_count=1)
    assert (row.key, row.lease_until, row.last_code, row.last_message) == (
        tables.dead_letter_key("sqs-2"),
        START + 30,
        "Bad",
        "why",
    )
    assert (world.table.rows, world.faults.count("replace")) == ({row.key: row}, 1)


@pytest.mark.parametrize("key", [tables.dead_letter_key("sqs-2"), former_dead_letter_key("sqs-2")])
def test_interrupted_dead_lettering_resumes_for_a_message_without_an_event_id(world, key):
    store(world, row_of("DEAD_LETTERING", key=key))
    row = dead_letter_unclaimed(world)
    assert world.table.rows == {key: row}
    world.inbox().finish_dead_lettering(row)
    assert dead_letter_unclaimed(world) is None
    store(world, replace(row, state="PARKED"))
    with pytest.raises(LostLease):
        dead_letter_unclaimed(world)


@pytest.mark.parametrize("max_attempts, is_taken", [(3, False), (4, True), (None, True)])
def test_the_gate_enforces_max_attempts_if_it_is_given(world, max_attempts, is_taken):
    envelope = world.envelope()
    store(world, row_of("FAILED", key=world.key(envelope), fingerprint=envelope.fingerprint, attempts=3))
    answer = world.inbox().gate(envelope, DELIVERY, lease_seconds=30, max_attempts=max_attempts)
    assert isinstance(answer, Lease) is is_taken


def test_finish_dead_lettering_is_idempotent(world):
    row = store(world, row_of("DEAD_LETTERING"))
    for _ in range(2):
        world.inbox().finish_dead_lettering(row)
    assert world.table.rows[row.key].state == "DEAD_LETTERED"
