"""Finds the object that a sender originally uploaded, even after `claim-check dlq replace` has replaced the payload.

People still identify the event by its original object.
"""

import json

from claim_check.inbox import InboxRow
from claim_check.settings import ConsumerSettings, DropLocation
from claim_check.spec.object_keys import PAYLOAD_PREFIX, parse_object_key
from claim_check.spec.wire_format import ORIGINAL, REPLACEMENT
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage


def object_of_row(row: InboxRow) -> tuple[str | None, str | None]:
    """Return the bucket and key of a row's original payload, even if ``dlq replace`` has since replaced it."""
    return _original(row.kept_message.body) or (row.payload_bucket, row.payload_key)


def object_of_message(message: DeadLetteredMessage) -> tuple[str | None, str | None]:
    """Return the bucket and key of a message's payload. For a replaced payload, return those of the original object."""
    claim = message.claim
    return _original(message.delivery.body) or ((claim.bucket, claim.key) if claim else (None, None))


def address_of(settings: ConsumerSettings, bucket: str | None, key: str | None) -> str | None:
    """Return an object's ``s3://`` address, or None for a generated key, which tells a reader nothing."""
    if key is None or parse_object_key(key) or (bucket == settings.bucket and key.startswith(PAYLOAD_PREFIX)):
        return None
    return f"s3://{bucket}/{key}"


def location_with(settings: ConsumerSettings, bucket: str | None, key: str | None) -> DropLocation | None:
    return next((location for location in settings.load_from if location.contains(bucket or "", key or "")), None)


def _original(body: str | None) -> tuple[str, str] | None:
    if not body or REPLACEMENT not in body:
        return None
    try:
        note = json.loads(body)[REPLACEMENT]
        reference = note.get("payloadRef") or note[ORIGINAL]
        return str(reference["bucket"]), str(reference["key"])
    except AttributeError, KeyError, TypeError, ValueError, RecursionError:
        return None
