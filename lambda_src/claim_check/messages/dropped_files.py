"""The event of a file that was uploaded to a ``load_from`` location. `claim_check.drops` receives such files.

Whichever message announces a file, its tenant, event type, and event ID come from the object and the settings.

A file counts as verified although its sender provides no SHA-256. S3 returns only the version or ETag that the event
specifies, so a rerun reads the same bytes. The fingerprint omits the event type, because changing ``event_type`` must
not turn a duplicate into a conflict.
"""

import hashlib
import json
from collections.abc import Sequence
from dataclasses import asdict
from datetime import datetime
from typing import Final, cast

from claim_check.errors import PermanentError, UntrustedReference
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import from_document, header
from claim_check.messages.payload_kinds import ComparedClaim, PinnedClaim, UnverifiedClaim
from claim_check.settings import DEDUPLICATING_MODES, DropLocation, OncePer
from claim_check.spec.media_types import media_type_of
from claim_check.spec.wire_format import REPLACEMENT
lazy from claim_check.messages.delivery import Delivery

FILE_ID_PREFIX: Final = "file-"


def claim_of(*, bucket: str, key: str, version_id: str | None, etag: str, size: int) -> PinnedClaim:
    """Return a file's claim. Notifications and listings have no media type, so it's taken from the extension."""
    return PinnedClaim(
        bucket=bucket, key=key, version_id=version_id, etag=etag, content_type=media_type_of(key), content_length=size
    )


def event_of(
    claim: PinnedClaim, locations: Sequence[DropLocation], *, dropped_at: datetime | None, published_at: datetime | None
) -> Envelope:
    """Build the event for a file. Raise `UntrustedReference` if it's in none of the locations."""
    location = location_of(claim, locations)
    identity = identity_of(claim, location.once_per)
    kind = ComparedClaim if location.once_per in DEDUPLICATING_MODES else PinnedClaim
    return Envelope(
        message_id=identity,
        idempotency_key=identity,
        event_type=location.event_type,
        tenant_id=location.tenant_id,
        occurred_at=dropped_at,
        published_at=published_at,
        domain_ref={},
        payload=kind(**asdict(claim)),
    )


def location_of(claim: UnverifiedClaim, locations: Sequence[DropLocation]) -> DropLocation:
    for location in locations:
        if location.contains(claim.bucket, claim.key):
            return location
    raise UntrustedReference("bucket, key: not in any of this consumer's locations. Fix: check load_from")


def identity_of(claim: UnverifiedClaim, once_per: OncePer | None) -> str:
    """Return a file's event ID.

    The ID is a hash, so that logging it doesn't reveal the object key. Inbox rows are keyed by this ID, so the way it's
    computed must never change.
    """
    parts = [claim.bucket, claim.key]
    if once_per == "content" or (once_per != "name" and claim.version_id is None):
        parts += ["etag", str(claim.etag)]
    elif once_per != "name":
        parts += ["version", str(claim.version_id)]
    return FILE_ID_PREFIX + hashlib.sha256(json.dumps(parts).encode()).hexdigest()[:32]


def dropped_file(delivery: Delivery, envelope: Envelope, locations: Sequence[DropLocation]) -> PinnedClaim | None:
    """Return the claim of the uploaded file whose payload ``dlq replace`` has replaced, or None for other messages.

    The claim lets the handler still see the original object key.
    """
    note = delivery.replacement_note if locations else None
    if not note or "payloadRef" not in note:
        return None
    claim = from_document(header(envelope) | {"payloadRef": note.get("payloadRef")}, binary=True).payload
    if isinstance(claim, PinnedClaim):
        event = event_of(claim, locations, dropped_at=None, published_at=None)
        # With once_per, the event can have the ID of an earlier upload.
        has_id = event.idempotency_key == envelope.idempotency_key or isinstance(event.payload, ComparedClaim)
        if has_id and event.tenant_id == envelope.tenant_id:
            return cast("PinnedClaim", event.payload)
    raise UntrustedReference(f"{REPLACEMENT}: names a file that doesn't belong to this event")


def is_compared_file(delivery: Delivery, envelope: Envelope, locations: Sequence[DropLocation]) -> bool:
    """Whether an event is for a file that is loaded once per name or content, even if its payload was replaced."""
    try:
        return isinstance(dropped_file(delivery, envelope, locations) or envelope.payload, ComparedClaim)
    except PermanentError:  # the attempt will raise and report the same error
        return False
