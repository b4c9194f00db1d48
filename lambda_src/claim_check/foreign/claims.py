"""Reads a hand-written claim: a JSON object with an ID, and a payload's bucket, key, size, and SHA-256.

::

    {"eventId": "e-1", "type": "Export Ready", "claim": {"bucket": "exports", "key": "in/1", "size": 42, "sha256": "…"}}

The *reference* is the part that points to S3. It's a nested object, as here, or the message itself.
"""

import base64
import re
from collections.abc import Mapping
from typing import Any, Final

from claim_check.errors import InvalidEnvelope, UnverifiedPayload
from claim_check.foreign import spellings
from claim_check.foreign.envelopes import SEND_OR_DECODE, EnvelopeFields
from claim_check.foreign.spellings import Fields
from claim_check.messages.payload_kinds import UNCOMPRESSED_LENGTH
from claim_check.settings import ForeignMessages
from claim_check.spec.wire_format import GZIP

EVENT_IDS: Final = ("messageId", "eventId", "idempotencyKey")
"""The names of an event's own ID. A field named just ``id`` is a last resort: it may identify a business object."""

SIZES: Final = ("contentLength", "size", "sizeBytes")

_REFERENCES: Final = ("payloadRef", "claim")
PARTS: Final = (*_REFERENCES, "payloadSummary")
"""The names of the nested objects in which a message can have its claim's fields."""

_MARKS: Final = ("bucket", "key", "sha256")
"""The fields by which a reference is recognized."""

_COMPRESSIONS: Final = ("compression", "contentEncoding")
_REFERENCE_FIELDS: Final = (*_MARKS, *SIZES, *_COMPRESSIONS, UNCOMPRESSED_LENGTH, "contentType", "versionId")

_BASE64_SHA256: Final = re.compile("[A-Za-z0-9+/]{43}=")
_DIGITS: Final = re.compile("[0-9]{1,19}")


def reference_in(message: Fields) -> Fields | None:
    """Return a message's reference, or None if it isn't a claim. A nested one may lack a mark, and fails when read."""
    for name in _REFERENCES:
        reference = Fields(message.first(name))
        if _missing_marks(reference) <= 1:
            return reference
    return message if _missing_marks(message) == 0 else None


def _missing_marks(fields: Fields) -> int:
    return sum(fields.first(name) is None for name in _MARKS)


def read_claim(message: Fields, reference: Fields, foreign: ForeignMessages) -> EnvelopeFields:
    message_id = message.identifier(*EVENT_IDS) or message.identifier("id")
    if message_id is None:
        raise InvalidEnvelope(f"{', '.join(EVENT_IDS)} or id: the claim has no id. {SEND_OR_DECODE}")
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


def read_reference(message: Fields, reference: Fields, foreign: ForeignMessages) -> dict[str, object]:
    """Build a ``payloadRef``. Its size, type, and hash can also come from ``payloadSummary`` or the top level."""
    parts = (reference, Fields(message.first("payloadSummary")), message)

    def stated(*names: str) -> object:
        values = (part.first(*names) for part in parts)
        return next((value for value in values if value is not None), None)

    sha256 = stated("sha256")
    if sha256 is None:
        raise UnverifiedPayload("sha256: the claim has none. Fix: send the SHA-256 of the payload")

    is_gzip = str(stated(*_COMPRESSIONS)).lower() in {GZIP, "gz", "x-gzip"}
    compression = GZIP if is_gzip else reference.first("compression")

    size = stated(*SIZES)
    size_field = UNCOMPRESSED_LENGTH if is_gzip else "contentLength"
    if size is None and compression is not None:  # as `Claim.to_json` writes it
        size = reference.first(UNCOMPRESSED_LENGTH)
        size_field = UNCOMPRESSED_LENGTH
    if size is None:
        raise InvalidEnvelope(f"contentLength or size: the claim has no size. {SEND_OR_DECODE}")

    return {
        "bucket": reference.first("bucket"),
        "key": reference.first("key"),
        "versionId": reference.first("versionId"),
        "contentType": stated("contentType") or foreign.content_type,
        "compression": compression,
        size_field: _as_integer(size),
        "sha256": _as_hex(sha256),
    }


def _as_integer(size: object) -> object:
    """Convert a string of digits, which is how Protocol Buffers writes 64-bit integers in JSON."""
    return int(size) if isinstance(size, str) and _DIGITS.fullmatch(size) else size


def _as_hex(sha256: object) -> object:
    """Remove a ``sha256:`` prefix, and convert Base64, which is how S3 returns ``ChecksumSHA256``."""
    if not isinstance(sha256, str):
        return sha256
    digest = sha256.removeprefix("sha256:")
    return base64.b64decode(digest).hex() if _BASE64_SHA256.fullmatch(digest) else digest


def without_reference(document: Mapping[str, Any]) -> dict[str, Any]:
    """Return a copy of a message without the fields that `read_reference` reads."""
    message = Fields(document)
    if _missing_marks(message) == 0:
        return _without_reference_fields(document)
    rest = dict(document)
    for name in filter(None, map(message.spelling, PARTS)):
        if isinstance(document[name], dict):
            rest[name] = _without_reference_fields(document[name])
            if not rest[name]:
                del rest[name]
    return rest


def _without_reference_fields(part: Mapping[str, Any]) -> dict[str, Any]:
    read = set(map(Fields(part).spelling, _REFERENCE_FIELDS))
    return {name: value for name, value in part.items() if name not in read}
