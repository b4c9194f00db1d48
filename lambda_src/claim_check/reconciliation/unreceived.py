"""Finds the payloads of events whose messages were lost, so that their senders can publish them again.

Only the sender can tell a lost event from an event whose transaction was rolled back, so this module never builds a
message itself.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

from claim_check.errors import AccessDenied, Unavailable
from claim_check.inbox import InboxRow
from claim_check.payloads.objects import ListedObject, ObjectReader, event_id_of
from claim_check.spec.object_keys import KeyParts
lazy from claim_check.outbox.rows import OutboxRow


@dataclass(frozen=True, slots=True, kw_only=True)
class UnreceivedPayload:
    """The newest payload of an event that a consumer still awaits. ``message_id`` is None if it can't be read."""

    key: str = field(repr=False)
    tenant_id: str
    event_type: str
    message_id: str | None
    stored_at: float


def is_unreceived(key: str, rows: Sequence[InboxRow | OutboxRow], is_idle: Callable[[InboxRow], bool]) -> bool:
    """Return whether a message may have been lost: an inbox row awaits it or, without any, an outbox row was sent."""
    if received := [row for row in rows if isinstance(row, InboxRow)]:
        return any(row.payload_key == key and is_idle(row) for row in received)
    return not rows or any(row.state == "SENT" and row.payload_key == key for row in rows)


def newest_of_each_event(payloads: Iterable[tuple[ListedObject, KeyParts]]) -> list[tuple[ListedObject, KeyParts]]:
    """Return the newest object of each event, which has several if it was published more than once."""
    by_age = sorted(payloads, key=lambda payload: (payload[0].last_modified, payload[1].generation))
    return list({(parts.tenant_id, parts.id_hash): (listed, parts) for listed, parts in by_age}.values())


def described(objects: ObjectReader, bucket: str, payload: tuple[ListedObject, KeyParts]) -> UnreceivedPayload:
    """Describe a payload. The event's ID is read from the object's metadata, because the key has only a hash."""
    listed, parts = payload
    try:
        stored = objects.head(bucket=bucket, key=listed.key, version_id=None)
    except AccessDenied, Unavailable:  # the other fields still help to identify it
        stored = None
    return UnreceivedPayload(
        key=listed.key,
        tenant_id=parts.tenant_id,
        event_type=parts.event_type,
        message_id=None if stored is None else event_id_of(stored),
        stored_at=listed.last_modified.timestamp(),
    )
