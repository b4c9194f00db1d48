"""Updates the message that is stored in a completed inbox row when a newer duplicate arrives.

The claim and publish time are taken from the duplicate. Its payload expires later than the original's, so a rerun
should read the newer payload.

All other fields keep the values that the handler first saw. The inbox ignores most of them when it recognizes a
duplicate. If they were updated too, any sender could change them by sending a duplicate.
"""

from __future__ import annotations

import json
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from claim_check.errors import ConsumeError
from claim_check.inbox.kept_messages import message_of, shortened
from claim_check.inbox.message_copies import TOO_LARGE, copy_in, encode_copy
from claim_check.messages.envelope_codec import decode, from_document, to_document
from claim_check.messages.json_fields import dump
from claim_check.messages.payload_kinds import Inline

if TYPE_CHECKING:
    from claim_check.inbox.rows import InboxRow
    from claim_check.messages.envelope import Envelope

_RENEWED: Final = frozenset({"v", "publishedAt", "payloadRef", "inline"})


def with_claim_of(row: InboxRow, envelope: Envelope) -> InboxRow:
    """Return the row with its payload location set to that of ``envelope``."""
    claim = envelope.payload
    if isinstance(claim, Inline):
        return replace(row, payload_bucket=None, payload_key=None, payload_version=None)
    return replace(row, payload_bucket=claim.bucket, payload_key=claim.key, payload_version=claim.version_id)


def renewed(row: InboxRow, duplicate: Envelope) -> InboxRow:
    """Return a completed inbox row, updated with the claim and publish time from a later message for the same event.

    The row is returned unchanged in these cases:

    - The later message has an earlier publish time or a different content type.
    - The updated message would be too large to store in the row.
    - The row's stored message can't be decoded as an envelope.
    """
    try:
        return _renewed(row, duplicate)
    except (ConsumeError, ValueError, RecursionError):
        return row


def _renewed(row: InboxRow, duplicate: Envelope) -> InboxRow:
    copy = copy_in(row)
    body = copy.delivery.body if copy else message_of(row)
    document = json.loads(body)
    kept = decode(body) if copy else from_document(document, binary=True)
    if not _can_renew(kept, duplicate):
        return row
    changed = with_claim_of(row, duplicate)
    document = _renewed_document(document, kept, duplicate)
    if copy is None:
        message = shortened(document, changed)
    else:
        message = encode_copy(None, replace(copy.delivery, body=dump(document)))
    return row if message in {None, TOO_LARGE} else replace(changed, message=message)


def _can_renew(kept: Envelope, duplicate: Envelope) -> bool:
    if kept.published_at and duplicate.published_at and duplicate.published_at < kept.published_at:
        return False  # an old message that was redriven
    return kept.payload.content_type == duplicate.payload.content_type


def _renewed_document(document: dict[str, Any], kept: Envelope, duplicate: Envelope) -> dict[str, Any]:
    payload = kept.payload if isinstance(kept.payload, Inline) else duplicate.payload
    newest = to_document(replace(kept, payload=payload, published_at=duplicate.published_at or kept.published_at))
    return newest | {name: value for name, value in document.items() if name not in _RENEWED}
