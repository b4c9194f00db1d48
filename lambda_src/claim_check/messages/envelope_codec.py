"""Converts an envelope to and from JSON. The format's version is 1, or 2 if the payload is compressed."""

import binascii
from collections.abc import Mapping
from dataclasses import asdict
from typing import Any, Final

from claim_check.errors import InvalidEnvelope, UnsupportedVersion
from claim_check.messages.envelope import Envelope
from claim_check.messages.json_fields import (
    checked_object,
    checked_unicode,
    dump,
    format_time,
    int_if_whole,
    integer_field,
    name_field,
    optional_text_field,
    parse_json,
    sha256_field,
    text_field,
    time_field,
)
from claim_check.messages.payload_kinds import (
    UNCOMPRESSED_LENGTH,
    BinaryInline,
    BytesInline,
    Inline,
    Payload,
    PinnedClaim,
    QuotedClaim,
    UnverifiedClaim,
    compression_of,
    from_reference,
    inline_of,
    to_reference,
)
from claim_check.spec.wire_format import (
    COMPRESSED_ENVELOPE_VERSION,
    ENVELOPE_VERSION,
    FOR_ALL_ENDPOINTS,
    OrdinaryDomainRef,
)

_BINARY_BODY: Final = "bodyBase64"
"""The field in which a consumer stores a `BinaryInline` for reruns and operators. It isn't part of the wire format."""

FROM_BYTES: Final = "fromBytes"
"""The field that marks a `BytesInline` whose ``body`` is stored as a string. It isn't part of the wire format."""

_PINNED_ETAG: Final = "pinnedEtag"
"""The field that a `PinnedClaim` has instead of ``sha256``. It isn't part of the wire format."""

QUOTED_SHA256: Final = "quotedSha256"
"""The extra field of a `QuotedClaim`. It isn't part of the wire format."""

_HEADER_FIELDS: Final = frozenset(
    {"v", "messageId", "idempotencyKey", "eventType", "eventVersion", "tenantId", "correlationId"}
    | {"occurredAt", "publishedAt", "domainRef", "inline", "payloadRef"}
)

_PAYLOAD_FIELDS: Final = frozenset(
    {"bucket", "key", "versionId", "contentType", "contentLength", "sha256", "compression", "body"}
    | {UNCOMPRESSED_LENGTH, QUOTED_SHA256, _BINARY_BODY, FROM_BYTES, _PINNED_ETAG}
)


def encode(envelope: Envelope) -> str:
    """Encode an envelope as compact JSON, escaping the characters that SQS rejects."""
    return dump(to_document(envelope))


def to_document(envelope: Envelope) -> dict[str, Any]:
    """Convert an envelope to a JSON document. This is the inverse of `from_document`."""
    document = header(envelope) | payload_document(envelope.payload)
    if compression_of(envelope.payload) is not None:
        document["v"] = COMPRESSED_ENVELOPE_VERSION
    return document


def header(envelope: Envelope) -> dict[str, Any]:
    """Return an envelope's JSON fields except the payload. ``v`` is always 1 here."""
    document: dict[str, Any] = {
        "v": ENVELOPE_VERSION,
        "messageId": envelope.message_id,
        "eventType": envelope.event_type,
        "eventVersion": envelope.event_version,
    }
    if envelope.occurred_at is not None:
        document["occurredAt"] = format_time(envelope.occurred_at)
    if envelope.published_at is not None:
        document["publishedAt"] = format_time(envelope.published_at)
    document["tenantId"] = envelope.tenant_id
    if envelope.correlation_id is not None:
        document["correlationId"] = envelope.correlation_id
    document["idempotencyKey"] = envelope.idempotency_key
    if envelope.domain_ref:
        document["domainRef"] = dict(envelope.domain_ref)
        if isinstance(envelope.domain_ref, OrdinaryDomainRef):
            document[FOR_ALL_ENDPOINTS] = True
    return document


def payload_document(payload: Payload) -> dict[str, Any]:
    if isinstance(payload, PinnedClaim):
        return {"payloadRef": _pinned_reference(payload)}
    if isinstance(payload, UnverifiedClaim):
        raise TypeError("an unverified claim has no envelope, because its checksum is unknown")
    if isinstance(payload, Inline):
        name = _BINARY_BODY if isinstance(payload, BinaryInline) else "body"
        mark = {FROM_BYTES: True} if type(payload) is BytesInline else {}
        return {"inline": {"contentType": payload.content_type, name: payload.body, **mark}}
    if isinstance(payload, QuotedClaim):
        return {"payloadRef": to_reference(payload) | {QUOTED_SHA256: payload.quoted_sha256}}
    return {"payloadRef": to_reference(payload)}


def _pinned_reference(claim: PinnedClaim) -> dict[str, Any]:
    return {
        "bucket": claim.bucket,
        "key": claim.key,
        "versionId": claim.version_id,
        "contentType": claim.content_type,
        "contentLength": claim.content_length,
        _PINNED_ETAG: claim.etag,
    }


def is_pinned_reference(fields: object) -> bool:
    return isinstance(fields, dict) and _PINNED_ETAG in fields


def decode(body: str) -> Envelope:
    """Decode the body of a message.

    Unknown fields are ignored and a missing ``v`` means 1.

    Raises:
        InvalidEnvelope: The body isn't an envelope. The error names the field but never quotes its content.
        UnsupportedVersion: The envelope's version is newer than this library.
    """
    return from_document(parse_json(body))


def from_document(document: Any, *, binary: bool = False) -> Envelope:
    """Convert a parsed body to an envelope. Raises the same errors as `decode`.

    With ``binary``, it also accepts the internal payload forms that no producer writes: `BytesInline`, `PinnedClaim`,
    and `QuotedClaim`.
    """
    if not isinstance(document, dict):
        raise InvalidEnvelope(f"body: expected a JSON object, got {type(document).__name__}")
    if "messageId" not in document and "TopicArn" in document and document.get("Type") == "Notification":
        raise InvalidEnvelope(
            "body: wrapped in an SNS notification. Fix: turn on raw message delivery for the subscription. To recover "
            "this message, deploy the pipeline with foreign=ForeignMessages(), and then redrive it"
        )
    version = integer_field(document, "v", default=ENVELOPE_VERSION)
    compressed = version != ENVELOPE_VERSION
    if compressed:
        _check_later_version(version, document.get("payloadRef"))
    message_id = text_field(document, "messageId")
    return Envelope(
        message_id=message_id,
        event_type=name_field(document, "eventType"),
        event_version=integer_field(document, "eventVersion", default=1),
        occurred_at=time_field(document, "occurredAt"),
        published_at=time_field(document, "publishedAt"),
        tenant_id=name_field(document, "tenantId"),
        correlation_id=optional_text_field(document, "correlationId"),
        idempotency_key=optional_text_field(document, "idempotencyKey") or message_id,
        domain_ref=_domain_ref(document),
        payload=_payload(document, binary=binary, compressed=compressed),
    )


def unknown_fields(document: Mapping[str, Any], envelope: Envelope) -> dict[str, Any]:
    """Return the fields of a document that `from_document` ignored."""
    fields = {name: value for name, value in document.items() if name not in _HEADER_FIELDS}
    for name, known in (
        ("inline", _PAYLOAD_FIELDS),
        ("payloadRef", _PAYLOAD_FIELDS),
        ("domainRef", envelope.domain_ref),
    ):
        part = document.get(name)
        if isinstance(part, dict) and (rest := {key: value for key, value in part.items() if key not in known}):
            fields[name] = rest
    return fields


def _check_later_version(version: int, reference: object) -> None:
    names_compression = isinstance(reference, dict) and bool(reference.get("compression"))
    if version != COMPRESSED_ENVELOPE_VERSION or not names_compression:
        raise UnsupportedVersion(
            f"v: this envelope of version {version} is unknown; this consumer reads version 1, and version 2 with "
            "payloadRef.compression"
        )


def _payload(document: Mapping[str, Any], *, binary: bool, compressed: bool) -> Payload:
    inline = document.get("inline")
    reference = document.get("payloadRef")
    if inline is not None and reference is not None:
        inline = _unless_empty(inline)
        reference = _unless_empty(reference)
    if (inline is None) == (reference is None):
        raise InvalidEnvelope("inline, payloadRef: exactly one of the two is required")
    if inline is not None:
        fields = checked_object(inline, "inline")
        if binary and _BINARY_BODY in fields:
            return _binary_inline(fields)
        kind = BytesInline if binary and FROM_BYTES in fields else Inline
        return kind(content_type=text_field(fields, "contentType"), body=checked_unicode(fields.get("body"), "body"))
    if binary and is_pinned_reference(reference):
        return _pinned_claim(checked_object(reference, "payloadRef"))
    fields = checked_object(reference, "payloadRef")
    claim = from_reference(fields, compressed=compressed)
    if binary and QUOTED_SHA256 in fields:
        return QuotedClaim(**asdict(claim), quoted_sha256=sha256_field(fields, QUOTED_SHA256))
    return claim


def _unless_empty(value: object) -> object:
    """Return None for an object whose fields are all empty, which is how Go serializes an unset struct."""
    return None if isinstance(value, dict) and not any(value.values()) else value


def _binary_inline(fields: Mapping[str, Any]) -> Inline:
    try:
        content = binascii.a2b_base64(checked_unicode(fields[_BINARY_BODY], _BINARY_BODY), strict_mode=True)
    except ValueError:
        raise InvalidEnvelope(f"{_BINARY_BODY}: expected Base64") from None
    return inline_of(content, text_field(fields, "contentType"))


def _pinned_claim(fields: Mapping[str, Any]) -> PinnedClaim:
    return PinnedClaim(
        bucket=text_field(fields, "bucket"),
        key=text_field(fields, "key"),
        version_id=optional_text_field(fields, "versionId"),
        etag=text_field(fields, _PINNED_ETAG),
        content_type=text_field(fields, "contentType"),
        content_length=integer_field(fields, "contentLength"),
    )


def _domain_ref(fields: Mapping[str, Any]) -> dict[str, str | int]:
    value = fields.get("domainRef")
    if value is None:
        return {}
    references: dict[str, str | int] = OrdinaryDomainRef() if fields.get(FOR_ALL_ENDPOINTS) is True else {}
    for name, given in checked_object(value, "domainRef").items():
        reference = int_if_whole(given)
        if isinstance(reference, str | int) and not isinstance(reference, bool):
            references[name] = reference
    return references
