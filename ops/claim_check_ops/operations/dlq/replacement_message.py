"""Builds the message that carries a dead-lettered event's new payload, with the old message's metadata."""

from __future__ import annotations

import hashlib
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from claim_check.dead_letters.messages import redriven_copy
from claim_check.errors import PermanentError
from claim_check.handler.attributes import attributes_of, kept_fields
from claim_check.messages.envelope_codec import payload_document, to_document
from claim_check.messages.json_fields import dump
from claim_check.messages.payload_kinds import Inline, PinnedClaim
from claim_check.messages.replacement import ORIGINAL, REPLACEMENT, dropped_file, replacement_note
from claim_check.spec.media_types import UNKNOWN_TYPE, has_extension, media_type_of
from claim_check.spec.wire_format import ATTRIBUTE_CLAIM_CHECK, ATTRIBUTE_NODE_POINTER, FOREIGN_ATTRIBUTES

if TYPE_CHECKING:
    from claim_check.messages.delivery import Delivery, OutgoingMessage
    from claim_check.messages.envelope import Envelope
    from claim_check.settings import ConsumerSettings
    from claim_check_ops.shell.aws import Queue

_OF_POINTERS: Final = FOREIGN_ATTRIBUTES | {ATTRIBUTE_CLAIM_CHECK, ATTRIBUTE_NODE_POINTER}
"""Message attributes to drop, because they would make a consumer parse the new body in another producer's format."""


def content_type_for(name: str, old_type: str) -> str:
    """Return the event's old media type, unless the new file's name shows that the format has changed."""
    implied = media_type_of(name)
    old_format = old_type.partition(";")[0].strip().lower()
    if implied in {old_format, UNKNOWN_TYPE, "text/plain"} or not has_extension(old_format):
        return old_type
    return implied


def dropped_original(delivery: Delivery, old: Envelope, settings: ConsumerSettings) -> PinnedClaim | None:
    """Return the claim for the uploaded file that an event came from, or None if the event has another origin.

    An uploaded file is an object under one of the consumer's ``load_from`` prefixes. The claim points to the original
    upload, even if the event's payload has since been replaced.
    """
    if isinstance(old.payload, PinnedClaim):
        return old.payload
    try:
        return dropped_file(delivery, old, settings.load_from)
    except PermanentError:  # the consumer doesn't trust the file's location
        return None


def note_for(delivery: Delivery, old: Envelope, *, bucket: str) -> dict[str, Any]:
    """Return the value of the new message's `REPLACEMENT` field, which records where the original payload is in S3.

    The location is recorded for an uploaded file, and for any object outside the consumer's ``bucket``. If the payload
    was already replaced once, the value is copied from the old message, so the location isn't lost.
    """
    if isinstance(old.payload, PinnedClaim):
        return payload_document(old.payload)
    if not isinstance(old.payload, Inline) and old.payload.bucket != bucket:
        return {ORIGINAL: {"bucket": old.payload.bucket, "key": old.payload.key}}
    return dict(replacement_note(delivery) or {})


def with_envelope(delivery: Delivery, old: Envelope, new: Envelope, *, bucket: str) -> Delivery:
    """Return a copy of the SQS message ``delivery`` whose body is the envelope ``new``, serialized as JSON.

    ``old`` is the event that ``delivery`` carries now. The new body is in this library's own format, even if the old
    body was in another producer's format. A handler still sees the same message attributes.
    """
    document = to_document(new) | {REPLACEMENT: note_for(delivery, old, bucket=bucket)}
    handlers_attributes = attributes_of(delivery, old)
    if handlers_attributes is not None:
        document |= kept_fields(handlers_attributes)
    attributes = {name: value for name, value in delivery.attributes.items() if name not in _OF_POINTERS}
    return replace(delivery, body=dump(document), attributes=attributes)


def outgoing(delivery: Delivery, queue: Queue, *, reason: str, token: str, now: float) -> OutgoingMessage:
    """Return the replacement message to send.

    ``token`` must be unique to each replacement, or else FIFO deduplication would discard the message.
    """
    unique = hashlib.sha256(token.encode()).hexdigest()
    copy = redriven_copy(
        delivery, reason=reason, run=unique[:12], now=now, fifo=queue.fifo, max_bytes=queue.max_message_bytes
    )
    return replace(copy, deduplication_id=unique if queue.fifo else None)
