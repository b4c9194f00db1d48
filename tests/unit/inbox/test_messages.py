"""The message that an inbox row keeps: a short form for a rerun, or a copy if it blocks its group or was skipped."""

import json
from dataclasses import replace
from random import Random

import pytest

from claim_check.errors import Conflict, ErrorCode, InvalidEnvelope
from claim_check.inbox import Lease, Position
from claim_check.inbox.kept_messages import COPY_BYTES, KEPT_MESSAGE_BYTES, TOO_LARGE, encode_copy, shorten
from claim_check.inbox.repairs import InboxRepairs
from claim_check.inbox.rows import ERASED, PAUSED, SKIPPED, WITHDRAWN
from claim_check.messages.delivery import Delivery, MessageAttribute
from claim_check.messages.envelope_codec import decode, encode, to_document
from claim_check.messages.payload_kinds import UnverifiedClaim
from claim_check.spec import tables
from claim_check.spec.limits import DAY_SECONDS
from claim_check.spec.object_keys import id_hash
from claim_check.spec.wire_format import ATTRIBUTE_REDRIVE, ATTRIBUTE_TENANT_ID, REPLACEMENT
from claim_check.testing.clock import START
from tests.support.harness import CONSUMER, TTL_SECONDS
from tests.support.inbox_rows import row_of


def strings(**values):
    return {name: MessageAttribute(data_type="String", value=value) for name, value in values.items()}


def delivery_of(envelope, **changes):
    delivery = Delivery(
        sqs_message_id="sqs-1", receipt_handle="", body=encode(envelope), attributes={}, queue="q", sent_at=START
    )
    return replace(delivery, **changes)


def blocking_inbox(world, *, keep_messages=True):
    """That of a consumer without a dead-letter queue."""
    options = {"has_dlq": False, "keep_messages": keep_messages, "runtime": world.clock.runtime()}
    return InboxRepairs(world.table, consumer=CONSUMER, ttl_seconds=TTL_SECONDS, **options)


def stored_row(world, envelope, state, **changes):
    changes = {"fingerprint": envelope.fingerprint, "message": None, "lease_until": 0, "last_code": None} | changes
    row = world.table.rows[world.key(envelope)] = row_of(state, key=world.key(envelope), **changes)
    return row


def unverified(envelope):
    claim = UnverifiedClaim(bucket="bucket", key="key", content_type="text/plain", content_length=1)
    return replace(envelope, payload=claim)


# --- The short form ---------------------------------------------------------------------------------------------------


def completed(world, envelope, delivery):
    row = world.inbox().gate(envelope, delivery or delivery_of(envelope), lease_seconds=30).row
    return replace(row, message=shorten(envelope, row.kept_message, delivery))


@pytest.mark.parametrize("has_delivery", [False, True])
def test_an_envelope_can_be_rebuilt_from_its_compact_form_in_the_inbox_row(world, has_delivery):
    envelope = world.envelope(b"x" * 2 * KEPT_MESSAGE_BYTES)
    row = completed(world, envelope, delivery_of(envelope) if has_delivery else None)
    assert [value for value in (envelope.payload.key, envelope.event_type) if value in row.message] == []
    assert decode(row.kept_message.rebuilt_body) == envelope
    assert (row.kept_message.rebuilt_body != encode(envelope)) == has_delivery, (
        "only then is it known that it had no attributes"
    )


def test_a_message_saved_in_the_inbox_still_shows_that_its_payload_was_replaced(world):
    envelope = world.envelope()
    note = {REPLACEMENT: {"original": "place"}}
    delivery = delivery_of(envelope, body=json.dumps(to_document(envelope) | note, separators=(",", ":")))
    assert json.loads(completed(world, envelope, delivery).kept_message.rebuilt_body).items() >= note.items()


def test_small_message_attributes_are_saved_in_the_inbox_row(world):
    envelope = world.envelope()
    delivery = delivery_of(envelope, attributes=strings(note="for the rerun"))
    assert "for the rerun" in completed(world, envelope, delivery).kept_message.rebuilt_body


def test_attributes_that_do_not_fit_are_left_out(world):
    envelope = world.envelope()
    delivery = delivery_of(envelope, attributes=strings(note="x" * KEPT_MESSAGE_BYTES))
    assert completed(world, envelope, delivery).kept_message.rebuilt_body == encode(envelope)


def test_a_completed_row_stores_its_message_only_if_it_fits_the_size_limit(world):
    def kept(padding):
        envelope = replace(world.envelope(identity=str(padding).zfill(9)), domain_ref={"padding": "x" * padding})
        return completed(world, envelope, delivery_of(envelope)).message

    room = KEPT_MESSAGE_BYTES - len(kept(1).rstrip()) + 1
    assert (len(kept(room)), kept(room + 1)) == (KEPT_MESSAGE_BYTES, None)


def test_no_message_is_stored_when_keep_messages_is_off(world):
    assert blocking_inbox(world, keep_messages=False).kept_message(world.envelope(), row_of()) is None


# --- Copies -----------------------------------------------------------------------------------------------------------


def copy_of(envelope, delivery):
    return row_of(message=encode_copy(envelope, delivery)).kept_message.copy


def test_a_stored_copy_round_trips_the_whole_delivery(world):
    envelope = world.envelope()
    attributes = strings(text="é") | {"bytes": MessageAttribute(data_type="Binary", value=b"\xff")}
    delivery = delivery_of(envelope, attributes=attributes)
    copy = copy_of(envelope, delivery)
    assert (copy.delivery, copy.decoded) == (delivery, None)
    assert row_of(message=encode_copy(envelope, delivery).removeprefix("c1")).kept_message.copy is None


def test_a_saved_third_party_message_includes_its_envelope_only_if_it_has_a_checksum(world):
    envelope = world.envelope()
    delivery = delivery_of(envelope, body="of another producer")
    assert copy_of(envelope, delivery).decoded == to_document(envelope)
    assert copy_of(unverified(envelope), delivery).decoded is None


def test_an_oversized_message_is_saved_as_a_too_large_marker(world):
    body = Random(1).randbytes(COPY_BYTES + 1).hex()
    assert encode_copy(None, delivery_of(world.envelope(), body=body)) == TOO_LARGE


@pytest.mark.parametrize(
    "before, keep_messages, has_copy",
    [
        (None, True, False),
        ({"attempts": 1}, True, True),
        ({"attempts": 0, "last_code": ErrorCode.HANDLER_CRASHED}, True, True),
        ({"attempts": 1}, False, False),
    ],
    ids=["first attempt", "retry", "after a crash", "no messages"],
)
def test_a_consumer_without_a_dlq_saves_the_message_in_the_inbox_before_a_retry(world, before, keep_messages, has_copy):
    envelope = world.envelope()
    if before:
        stored_row(world, envelope, "FAILED", **before)
    lease = blocking_inbox(world, keep_messages=keep_messages).gate(envelope, delivery_of(envelope), lease_seconds=30)
    assert lease.row == world.table.rows[lease.row.key]
    assert (lease.row.kept_message.copy is not None) == has_copy


@pytest.mark.parametrize("code, has_copy", [("Bad", True), (PAUSED, False)])
def test_a_consumer_without_a_dlq_saves_the_message_in_the_inbox_when_the_first_attempt_fails(world, code, has_copy):
    envelope, inbox = world.envelope(), blocking_inbox(world)
    lease = inbox.gate(envelope, delivery_of(envelope), lease_seconds=30)
    inbox.fail(inbox.advance(lease, [], Position(1, 1, "d")), code=code, text=None, refund=False)
    assert (world.table.rows[lease.row.key].kept_message.copy is not None) == has_copy


def test_a_failure_does_not_overwrite_the_message_already_saved_in_the_inbox_row(world):
    row = stored_row(world, world.envelope(), "IN_PROGRESS", message="the copy")
    lease = Lease(row, possibly_crashing=False, copy=lambda: "another")
    world.inbox().fail(lease, code="Bad", text=None, refund=False)
    assert world.table.rows[row.key].message == "the copy"


RERUN = strings(**{ATTRIBUTE_REDRIVE: '{"rerun": true}'})


@pytest.mark.parametrize(
    "before, case, kept",
    [
        ({"last_code": SKIPPED}, "", "short form"),
        ({"last_code": SKIPPED}, "too long", "copy"),
        ({"last_code": SKIPPED}, "rerun", "copy"),
        ({"last_code": SKIPPED, "message": "kept"}, "", "no write"),
        ({"last_code": SKIPPED}, "too long, no messages", "no write"),
        ({"last_code": SKIPPED}, "too long, no messages, later", "nothing"),
        ({}, "", "no write"),
        ({}, "too long, later", "nothing"),
    ],
)
def test_a_duplicate_message_is_saved_in_the_inbox_when_the_skipped_event_has_no_saved_message(
    world, before, case, kept
):
    envelope = world.envelope(json.dumps("x" * KEPT_MESSAGE_BYTES if "too long" in case else "").encode(), inline=True)
    row = stored_row(world, envelope, "COMPLETED", ttl=int(START) + TTL_SECONDS, **before)
    world.clock.advance(DAY_SECONDS if "later" in case else 0)
    delivery = delivery_of(envelope, attributes=RERUN if "rerun" in case else {}, sent_at=world.clock.now())
    blocking_inbox(world, keep_messages="no messages" not in case).gate(envelope, delivery, lease_seconds=30)
    after = world.table.rows[row.key]
    outcomes = {
        "no write": world.faults.count("replace") == 0,
        "nothing": after.message is None and after != row,
        "short form": bool(after.kept_message.rebuilt_body),
        "copy": after.kept_message.copy is not None,
    }
    assert [name for name, holds in outcomes.items() if holds] == [kept]


# --- Rejected messages ------------------------------------------------------------------------------------------------

KEY = tables.dead_letter_key("sqs-1")
ERROR = Conflict("why")


def reject(world, envelope=None, error=ERROR, *, by_decoder=False, keep_messages=True, **changes):
    delivery = delivery_of(envelope or world.envelope(), **changes)
    rejections = blocking_inbox(world, keep_messages=keep_messages).rejections
    return rejections.record(delivery, envelope, error, by_decoder=by_decoder)


def test_the_inbox_row_of_a_rejected_message_is_updated_on_each_delivery(world):
    envelope = world.envelope()
    for count in (1, 2):
        assert reject(world, envelope, receive_count=count, group_id="g", sent_at=START - 9) is False
    row = world.table.rows[KEY]
    assert (row.state, row.attempts, row.last_code, row.last_message) == ("FAILED", 2, "Conflict", "why")
    assert (row.tenant_id, row.event_type, row.message_id) == (envelope.tenant_id, envelope.event_type, "event-1")
    assert (row.fingerprint, row.payload_bytes) == (id_hash("event-1"), envelope.payload.content_length)
    assert (row.group_id, row.first_seen_at, row.kept_message.copy.delivery.body) == ("g", START - 9, encode(envelope))


def test_an_invalid_message_id_is_not_stored_in_the_inbox_row(world):
    reject(world, world.envelope(), InvalidEnvelope("messageId"), keep_messages=False, sent_at=0)
    row = world.table.rows[KEY]
    assert (row.message_id, row.message, row.first_seen_at) == (None, None, START)


@pytest.mark.parametrize(
    "named, by_decoder, tenant", [("t-1", False, "t-1"), ("t-1", True, None), ("a#b", False, None)]
)
def test_the_tenant_comes_from_a_message_attribute_when_a_rejected_message_has_no_envelope(
    world, named, by_decoder, tenant
):
    reject(world, by_decoder=by_decoder, attributes=strings(**{ATTRIBUTE_TENANT_ID: named}))
    assert world.table.rows[KEY].tenant_id == tenant


@pytest.mark.parametrize(
    "before, keep_messages, writes",
    [
        ({"last_code": SKIPPED, "message": None}, True, 2),
        ({"last_code": SKIPPED, "message": None}, False, 1),
        ({"last_code": SKIPPED}, True, 1),
        ({"last_code": ERASED, "message": None}, True, 1),
    ],
)
def test_a_redelivered_skipped_message_is_saved_only_when_the_inbox_has_no_copy(world, before, keep_messages, writes):
    world.table.rows[KEY] = row_of("COMPLETED", key=KEY, **before)
    assert reject(world, keep_messages=keep_messages) is True
    assert (world.faults.count("replace"), world.table.rows[KEY].kept_message.copy is not None) == (writes, writes == 2)


def test_a_rejection_row_written_by_a_newer_release_is_left_unchanged(world):
    row = world.table.rows[KEY] = row_of("PARKED", key=KEY)
    assert (reject(world), world.table.rows[KEY]) == (False, row)


def test_the_consumer_can_clear_a_recorded_rejection_unless_an_operator_skipped_the_message(world):
    inbox, delivery = blocking_inbox(world), delivery_of(world.envelope())
    reject(world)
    assert [inbox.rejections.withdraw(delivery) for _ in range(2)] == [False, False]
    assert (world.table.rows[KEY].state, world.table.rows[KEY].last_code) == ("COMPLETED", WITHDRAWN)
    reject(world)
    inbox.skip(world.table.rows[KEY], note="why")
    assert inbox.rejections.withdraw(delivery) is True
