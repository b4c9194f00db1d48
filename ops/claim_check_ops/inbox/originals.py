"""The sender's object that `claim-check dlq replace` has superseded. People still know the event by it."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from claim_check.consume.inbox.message_copies import copy_in
from claim_check.consume.replacement import ORIGINAL, REPLACEMENT

if TYPE_CHECKING:
    from claim_check.consume.inbox import InboxRow
    from claim_check_ops.dlq.messages import DeadLetteredMessage


def object_of_row(row: InboxRow) -> tuple[str | None, str | None]:
    """Bucket and key of the sender's object if it was replaced, and otherwise of the payload."""
    copy = copy_in(row)
    return _original(copy.delivery.body if copy else row.message) or (row.payload_bucket, row.payload_key)


def object_of_message(message: DeadLetteredMessage) -> tuple[str | None, str | None]:
    """Like `object_of_row`, for a dead-lettered message."""
    claim = message.claim
    return _original(message.delivery.body) or ((claim.bucket, claim.key) if claim else (None, None))


def _original(body: str | None) -> tuple[str, str] | None:
    if not body or REPLACEMENT not in body:
        return None
    try:
        note = json.loads(body)[REPLACEMENT]
        reference = note.get("payloadRef") or note[ORIGINAL]
        return str(reference["bucket"]), str(reference["key"])
    except (AttributeError, KeyError, TypeError, ValueError, RecursionError):
        return None
