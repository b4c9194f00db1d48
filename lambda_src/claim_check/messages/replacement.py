"""Recognizes the messages sent by `claim-check dlq replace`, which give an event a new payload."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, cast

from claim_check.errors import PermanentError, UntrustedReference
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import from_document, header
from claim_check.messages.payload_kinds import ComparedClaim, PinnedClaim

if TYPE_CHECKING:
    from claim_check.messages.delivery import Delivery
    from claim_check.settings import DropLocation

REPLACEMENT: Final = "claimCheckReplacement"
"""The envelope field that marks a replacement. It's `{}`, or holds `ORIGINAL` or a dropped file's ``payloadRef``."""

ORIGINAL: Final = "original"
"""The field for the bucket and key of a replaced payload in another producer's bucket. Only operator tools read it."""

_MARK: Final = f'"{REPLACEMENT}":{{'


def replacement_note(delivery: Delivery) -> Mapping[str, Any] | None:
    """Return the field that ``claim-check dlq replace`` adds to a message, or None if the message has no such field.

    That command gives an event a new payload, and marks the new message with the `REPLACEMENT` field. The field is a
    dict that is either empty or says where the original payload is stored.
    """
    if _MARK in delivery.body:  # avoids parsing ordinary messages a second time
        with suppress(ValueError, RecursionError, AttributeError):
            note = json.loads(delivery.body).get(REPLACEMENT)
            return note if isinstance(note, dict) else None
    return None


def dropped_file(delivery: Delivery, envelope: Envelope, locations: Sequence[DropLocation]) -> PinnedClaim | None:
    """Return the claim of the originally uploaded file, for a message sent by ``claim-check dlq replace``.

    That command gives an event a new payload. If the event came from a file that was uploaded to a watched S3 prefix,
    the new message also holds a claim for that file. The claim lets the handler still see the original object key. For
    any other message, return None.

    Raises:
        PermanentError: The message names a file that doesn't belong to its event.
    """
    note = replacement_note(delivery) if locations else None
    if not note or "payloadRef" not in note:
        return None
    from claim_check.drops.notifications import event_of  # shortens the cold start of other consumers

    claim = from_document(header(envelope) | {"payloadRef": note.get("payloadRef")}, binary=True).payload
    if isinstance(claim, PinnedClaim):
        event = event_of(claim, locations, dropped_at=None, published_at=None)
        # With once_per, the event can have the ID of an earlier upload.
        has_id = event.idempotency_key == envelope.idempotency_key or isinstance(event.payload, ComparedClaim)
        if has_id and event.tenant_id == envelope.tenant_id:
            return cast("PinnedClaim", event.payload)
    raise UntrustedReference(f"{REPLACEMENT}: names a file that doesn't belong to this event")


def is_compared_file(delivery: Delivery, envelope: Envelope, locations: Sequence[DropLocation]) -> bool:
    """Whether an event is for an uploaded file that is loaded once per name or content, rather than once per upload.

    The ``once_per`` option of the file's S3 prefix selects this behavior. If the event's payload was replaced, the
    answer is based on the original file.
    """
    try:
        return isinstance(dropped_file(delivery, envelope, locations) or envelope.payload, ComparedClaim)
    except PermanentError:  # the attempt will raise and report the same error
        return False
