"""Signs that a replacement is a mistake, although it could also be what the operator wants."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from rich.filesize import decimal

from claim_check import tables
from claim_check.errors import ConsumeError
from claim_check.foreign.drops import claim_of, event_of
from claim_check_ops.dlq.replacement_message import dropped_original, note_for

if TYPE_CHECKING:
    from claim_check.messages.envelope import Envelope, PinnedClaim
    from claim_check_ops.dlq.messages import DeadLetteredMessage
    from claim_check_ops.dlq.queue import DeadLetterQueue

_USUAL_SHARE: Final = 0.9
"""A correction rarely makes a file smaller than this share of its size."""

_TWICE: Final = "If it is a correction of this file, continuing applies its rows twice."


def warnings_for(dlq: DeadLetterQueue, message: DeadLetteredMessage, old: Envelope, new: Envelope) -> Iterator[str]:
    """What the operator should know before the file is replaced."""
    old_size = old.payload.content_length
    new_size = new.payload.content_length
    if new_size < _USUAL_SHARE * old_size:
        yield (
            f"The new file is much smaller than the old one: {decimal(new_size)} instead of {decimal(old_size)}. "
            "It must be the whole file. Once the event is completed, missing items cannot be added to it."
        )
    dropped = dropped_original(message.delivery, old, dlq.settings)
    if dropped is not None and (text := _newer_upload(dlq, dropped, old)):
        yield text
    if not dlq.settings.keep_messages and note_for(message.delivery, old, bucket=dlq.settings.bucket):
        yield (
            "This consumer has keep_messages=False, so `find` and `erase` will no longer know the sender's original "
            "object. `claim-check dlq show --reveal` prints its key until you replace the file."
        )


def _newer_upload(dlq: DeadLetterQueue, dropped: PinnedClaim, old: Envelope) -> str | None:
    try:
        stored = dlq.objects.head(bucket=dropped.bucket, key=dropped.key, version_id=None, etag=None)
    except ConsumeError:
        return f"The drop bucket could not be checked for a newer upload with the same key. {_TWICE}"
    if stored is None:
        return None
    current = claim_of(
        bucket=dropped.bucket,
        key=dropped.key,
        version_id=None if stored.version_id == "null" else stored.version_id,
        etag=stored.etag or "",
        size=stored.content_length,
    )
    event = event_of(current, dlq.settings.load_from, dropped_at=None, published_at=None)
    if event.idempotency_key == old.idempotency_key:
        return None
    key = tables.inbox_key(
        consumer=dlq.settings.consumer, tenant_id=event.tenant_id, idempotency_key=event.idempotency_key
    )
    row = dlq.inbox.rows([key]).get(key)
    state = "exists"
    if row is not None and row.position.loops:
        state = "is partly loaded"
    elif row is not None and row.state == "COMPLETED":
        state = "has been loaded"
    return f"A newer upload with the same key {state}, as event {event.message_id}. {_TWICE}"
