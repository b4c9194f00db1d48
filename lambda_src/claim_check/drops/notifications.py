"""Reads the messages that announce uploaded files.

Such a message is usually an S3 notification. It can also be an envelope from the CLI: ``catch-up`` sends envelopes for
files that are already in the bucket, and ``inbox rerun`` sends them for files to process again.
"""

import json
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from claim_check.errors import InvalidEnvelope, PermanentError
from claim_check.foreign.extended_client import is_marked, unwrapped
from claim_check.ingest.events import ObjectEvent, OtherEvent
from claim_check.ingest.notifications import TEST_EVENT, parse
from claim_check.messages.delivery import Delivery
from claim_check.messages.dropped_files import claim_of, event_of
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import from_document, is_pinned_reference
from claim_check.messages.payload_kinds import PinnedClaim
from claim_check.settings import DropLocation
from claim_check.spec.media_types import media_type_of
lazy from claim_check.payloads.objects import StoredObject


def files_in(delivery: Delivery) -> list[str] | None:
    """Split an S3 notification into one message body for each uploaded file.

    Test notifications, folders, and deletions are left out. A malformed record is kept, so that it's dead-lettered. An
    envelope that points to an uploaded file is returned as a single body. For any other message, return None.
    """
    try:
        received = unwrapped(delivery)
    except PermanentError:
        return None
    if is_marked(received):
        return None
    match received.document:
        case {"payloadRef": reference} if is_pinned_reference(reference):
            return [received.body]
        case {"Records": list(records)} if any(map(_is_from_s3, records)):
            bodies = [json.dumps({"Records": [record]}) for record in records]
        case {"source": "aws.s3", "detail-type": str()}:
            bodies = [received.body]
        case {"Service": "Amazon S3", "Event": event} if event == TEST_EVENT:
            bodies = []
        case _:
            return None
    return [body for body in bodies if not _is_ignored(body)]


def read_file(body: str, locations: Sequence[DropLocation]) -> Envelope:
    """Return the event for a body from `files_in`. Raises `InvalidEnvelope` or `UntrustedReference`."""
    document = json.loads(body)
    if is_pinned_reference(document.get("payloadRef")):
        return _read_envelope(document, locations)
    record = _record(body)
    if not isinstance(record, ObjectEvent):
        raise InvalidEnvelope(f"S3 notification: {record}")
    if record.etag is None or record.size is None:
        raise InvalidEnvelope("S3 notification: object: expected an ETag and a size")
    claim = claim_of(
        bucket=record.bucket, key=record.key.text, version_id=record.version_id, etag=record.etag, size=record.size
    )
    dropped_at = _time(record.occurred_at)
    return event_of(claim, locations, dropped_at=dropped_at, published_at=dropped_at)


def claim_of_stored(bucket: str, key: str, stored: StoredObject) -> PinnedClaim:
    """Return the claim that an object's notification would give. Listings spell no version as ``null``."""
    version_id = None if stored.version_id == "null" else stored.version_id
    return claim_of(bucket=bucket, key=key, version_id=version_id, etag=stored.etag or "", size=stored.content_length)


def is_folder(key: str, size: int | None) -> bool:
    """Return whether an object is the empty marker that "Create folder" in the S3 console writes."""
    return key.endswith("/") and not size


def _read_envelope(document: Any, locations: Sequence[DropLocation]) -> Envelope:
    sent = from_document(document, binary=True)
    if not isinstance(sent.payload, PinnedClaim):
        raise InvalidEnvelope("payloadRef: expected the claim of a file")
    claim = replace(sent.payload, content_type=media_type_of(sent.payload.key))
    return event_of(claim, locations, dropped_at=sent.occurred_at, published_at=sent.published_at)


def _time(seconds: float | None) -> datetime | None:
    try:
        return None if seconds is None else datetime.fromtimestamp(seconds, UTC)
    except OverflowError, ValueError:
        raise InvalidEnvelope("S3 notification: its time is out of range") from None


def _is_from_s3(record: object) -> bool:
    return isinstance(record, dict) and record.get("eventSource") == "aws:s3"


def _record(body: str) -> ObjectEvent | OtherEvent | PermanentError:
    try:
        return parse(body)[0]
    except PermanentError as error:
        return error


def _is_ignored(body: str) -> bool:
    record = _record(body)
    if isinstance(record, ObjectEvent):
        return record.action != "put" or is_folder(record.key.text, record.size)
    return isinstance(record, OtherEvent)
