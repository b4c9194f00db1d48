"""Reads hand-written claim checks: JSON objects with an ID and a payload's bucket, key, size, and SHA-256."""

from __future__ import annotations

import base64
import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from claim_check.errors import InvalidEnvelope, UnverifiedPayload
from claim_check.foreign import spellings
from claim_check.foreign.json_text import Fields
from claim_check.messages.payload_kinds import UNCOMPRESSED_LENGTH
from claim_check.spec.wire_format import GZIP

if TYPE_CHECKING:
    from claim_check.settings import ForeignMessages

_REFERENCES: Final = ("payloadRef", "claim")
_MARKS: Final = ("bucket", "key", "sha256")
EVENT_IDS: Final = ("messageId", "eventId", "idempotencyKey")
SIZES: Final = ("contentLength", "size", "sizeBytes")
PARTS: Final = (*_REFERENCES, "payloadSummary")
"""The names of the nested objects in which a message can have its claim's fields."""

_COMPRESSIONS: Final = ("compression", "contentEncoding")
_CLAIM_FIELDS: Final = (*_MARKS, *SIZES, *_COMPRESSIONS, UNCOMPRESSED_LENGTH, "contentType", "versionId")

_BASE64_SHA256: Final = re.compile("[A-Za-z0-9+/]{43}=")
"""A SHA-256 in Base64, as S3 returns it in ``ChecksumSHA256``."""

_DIGITS: Final = re.compile("[0-9]{1,19}")
"""A size as a string of digits, which is how Protocol Buffers writes 64-bit integers in JSON."""

_FIX: Final = "Fix: send it, or read the message with ForeignMessages(decode=…)"


def reference_in(message: Fields) -> Fields | None:
    """Return the part of a message that points to S3, even if it's incomplete, or None if there is no claim."""
    for name in _REFERENCES:
        reference = Fields(message.first(name))
        if _count_marks(reference) >= len(_MARKS) - 1:
            return reference
    return message if _count_marks(message) == len(_MARKS) else None


def _count_marks(fields: Fields) -> int:
    return sum(fields.first(name) is not None for name in _MARKS)


def event_id_in(message: Fields) -> Any:
    """Return the event's ID. A field named just ``id`` is ignored, because it may identify a business object."""
    return message.identifier(*EVENT_IDS)


def read_claim(message: Fields, reference: Fields, foreign: ForeignMessages) -> dict[str, Any]:
    """Convert a hand-written claim check to envelope fields. Such claims come from producers without this library.

    Raises the same errors as `read_reference`.
    """
    message_id = event_id_in(message) or message.identifier("id")
    if message_id is None:
        raise InvalidEnvelope(f"{', '.join(EVENT_IDS)} or id: the claim has no id. {_FIX}")
    return {
        "messageId": message_id,
        "idempotencyKey": message.identifier("idempotencyKey"),
        "eventType": spellings.event_type(message.unambiguous("eventType", "type")),
        "eventVersion": spellings.version(message.first("eventVersion")),
        "tenantId": message.identifier("tenantId"),
        "correlationId": message.identifier("correlationId"),
        "occurredAt": spellings.time(message.first("occurredAt")),
        "publishedAt": spellings.time(message.first("publishedAt")),
        "domainRef": message.first("domainRef"),
        "payloadRef": read_reference(message, reference, foreign),
    }


def read_reference(message: Fields, reference: Fields, foreign: ForeignMessages) -> dict[str, Any]:
    """Build an envelope's ``payloadRef`` from ``reference``, the part of a message that points to S3.

    The size, content type, and hash can also come from the message's ``payloadSummary`` or its top-level fields.

    Raises:
        InvalidEnvelope: A field is missing.
        UnverifiedPayload: The hash is missing.
    """
    parts = (reference, Fields(message.first("payloadSummary")), message)

    def stated(*names: str) -> Any:
        values = (part.first(*names) for part in parts)
        return next((value for value in values if value is not None), None)

    sha256 = stated("sha256")
    if sha256 is None:
        raise UnverifiedPayload("sha256: the claim has none. Fix: send the SHA-256 of the payload")
    compression = reference.first("compression")
    if str(stated(*_COMPRESSIONS)).lower() in {GZIP, "gz", "x-gzip"}:
        compression = GZIP
    size = stated(*SIZES)
    size_field = UNCOMPRESSED_LENGTH if compression == GZIP else "contentLength"
    if size is None and compression is not None:  # as `Claim.to_json` writes it
        size = reference.first(UNCOMPRESSED_LENGTH)
        size_field = UNCOMPRESSED_LENGTH
    if size is None:
        raise InvalidEnvelope(f"contentLength or size: the claim has no size. {_FIX}")
    if isinstance(sha256, str):
        sha256 = sha256.removeprefix("sha256:")
    if isinstance(sha256, str) and _BASE64_SHA256.fullmatch(sha256):
        sha256 = base64.b64decode(sha256).hex()
    if isinstance(size, str) and _DIGITS.fullmatch(size):
        size = int(size)
    return {
        "bucket": reference.first("bucket"),
        "key": reference.first("key"),
        "versionId": reference.first("versionId"),
        "contentType": stated("contentType") or foreign.content_type,
        "compression": compression,
        size_field: size,
        "sha256": sha256,
    }


def without_claim(document: Mapping[str, Any]) -> dict[str, Any]:
    """Return a copy of a message without the claim's fields, such as the payload's bucket, key, size, and SHA-256.

    These are the fields that `read_reference` reads.
    """
    message = Fields(document)
    if _count_marks(message) == len(_MARKS):
        return _without_claim_fields(document)
    rest = dict(document)
    for name in filter(None, map(message.spelling, PARTS)):
        if isinstance(document[name], dict):
            rest[name] = _without_claim_fields(document[name])
            if not rest[name]:
                del rest[name]
    return rest


def _without_claim_fields(part: Mapping[str, Any]) -> dict[str, Any]:
    read = set(map(Fields(part).spelling, _CLAIM_FIELDS))
    return {name: value for name, value in part.items() if name not in read}
