"""The kinds of payload that an envelope can have: inline content, or a claim that points to an object in S3.

A `Claim` includes the payload's SHA-256, but an `UnverifiedClaim` has no ``sha256`` attribute. So a type checker
reports code that assumes that every claim has a hash. A claim's JSON form is here too, because it can be sent without
an envelope.
"""

import binascii
import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, ClassVar, Final, NoReturn

from claim_check.errors import InvalidEnvelope, UnsupportedVersion, UntrustedReference
from claim_check.messages.json_fields import (
    checked_object,
    dump,
    integer_field,
    optional_text_field,
    parse_json,
    sha256_field,
    text_field,
)
from claim_check.spec import object_keys
from claim_check.spec.wire_format import GZIP, Compression

UNCOMPRESSED_LENGTH: Final = "uncompressedLength"
"""The field that replaces ``contentLength`` in a compressed claim, so that readers without compression reject it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Claim:
    """A pointer to a payload in S3, with the size and checksum that its content must match.

    Attributes:
        bucket: The name of the bucket that holds the payload.
        key: The payload's object key.
        version_id: The object's version ID, if the bucket is versioned.
        content_type: The payload's media type, such as ``text/csv``.
        content_length: The payload's size in bytes, before compression.
        sha256: The SHA-256 of the whole payload before compression, as 64 lowercase hexadecimal digits.
        compression: ``gzip`` if the object is stored compressed, otherwise None.
    """

    verified: ClassVar[bool] = True

    bucket: str
    key: str
    content_type: str
    content_length: int
    sha256: str
    version_id: str | None = None
    compression: Compression | None = None

    def to_json(self) -> str:
        """Serialize the claim as a JSON string. At about 400 bytes, it fits in any message."""
        return dump(to_reference(self))

    @staticmethod
    def from_json(text: str) -> Claim:
        """Parse a claim that `to_json` serialized.

        Args:
            text: The JSON string.

        Raises:
            InvalidEnvelope: The JSON isn't a valid claim. The error names the field but never quotes its content.
            UnsupportedVersion: The claim uses a compression format that this version doesn't support.
        """
        fields = checked_object(parse_json(text), "payloadRef")
        if "bucket" not in fields and not fields.keys().isdisjoint({"payloadRef", "inline", "TopicArn"}):
            kind = "an SNS notification" if "TopicArn" in fields else "a Producer's envelope"
            raise InvalidEnvelope(f"body: {kind}, not a claim. Fix: pass the SQS record to PayloadStore.open_record")
        return from_reference(fields, compressed=is_compressed_reference(fields))

    def check_place(
        self,
        *,
        bucket: str,
        tenant_id: str | None = None,
        event_type: str | None = None,
        idempotency_key: str | None = None,
    ) -> None:
        """Check that the claim points where you expect. Anyone who can send a message can forge a claim.

        Args:
            bucket: The bucket that the payload must be in.
            tenant_id: The tenant that it must belong to. None allows any.
            event_type: The event type that it must belong to. None allows any.
            idempotency_key: The idempotency key of the event that it must belong to. None allows any.

        Raises:
            UntrustedReference: The claim points to another bucket, to an object that isn't a payload, or to another
                event's payload.
        """
        if self.bucket != bucket:
            raise UntrustedReference("payloadRef.bucket: not the expected payload bucket")
        parts = object_keys.parse_object_key(self.key)
        if parts is None:
            raise UntrustedReference("payloadRef.key: not the key of a payload")
        for what, actual, expected in (
            ("tenant", parts.tenant_id, tenant_id),
            ("event type", parts.event_type, event_type),
            ("identity", parts.id_hash, idempotency_key and object_keys.id_hash(idempotency_key)),
        ):
            if expected is not None and actual != expected:
                raise UntrustedReference(f"payloadRef.key: belongs to another {what}")


@dataclass(frozen=True, slots=True, kw_only=True)
class QuotedClaim(Claim):
    """A claim that arrived serialized as a JSON string inside its event.

    Attributes:
        quoted_sha256: The SHA-256 of the JSON string. The event's fingerprint uses this hash, because release 0.3
            treated the string itself as the payload.
    """

    quoted_sha256: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Inline:
    """A small JSON payload that travels in the message itself.

    Attributes:
        content_type: The payload's media type, such as ``application/json``.
        body: The payload as a string, exactly as it was published.
    """

    verified: ClassVar[bool] = True

    content_type: str
    body: str

    @property
    def content(self) -> bytes:
        """The payload's bytes."""
        return self.body.encode()

    @property
    def content_length(self) -> int:
        """The payload's size in bytes."""
        return len(self.content)

    @property
    def sha256(self) -> str:
        """The payload's SHA-256, as a hexadecimal string."""
        return hashlib.sha256(self.content).hexdigest()


@dataclass(frozen=True, slots=True, kw_only=True)
class UnverifiedInline(Inline):
    """The payload of an Extended Client message that was small enough to travel in the message body."""

    verified: ClassVar[bool] = False


@dataclass(frozen=True, slots=True, kw_only=True)
class SentInline(Inline):
    """The size and hash of an inline payload that a generator's batch has published, without its content."""

    body: ClassVar[str]  # type: ignore[misc]  # removes the inherited field
    content_length: int = field()  # without `field`, the inherited property would be the default
    sha256: str = field()

    def __getattr__(self, name: str) -> NoReturn:
        if name in {"body", "content"}:
            raise AttributeError(
                "publish_batch doesn't keep payloads over 1 KiB in the results of a generator. Fix: pass it a list"
            )
        raise AttributeError(name)


class BytesInline(Inline):
    """An inline payload that another producer sent as bytes. Unlike a string, it's decoded as its ``charset`` says."""

    __slots__ = ()


class BinaryInline(BytesInline):
    """An inline payload whose bytes aren't valid UTF-8, so its ``body`` is Base64. Only other producers send these."""

    __slots__ = ()

    @property
    def content(self) -> bytes:
        """The payload's bytes."""
        return binascii.a2b_base64(self.body)


def inline_of(content: bytes, content_type: str) -> Inline:
    try:
        return BytesInline(content_type=content_type, body=content.decode())
    except UnicodeDecodeError:
        return BinaryInline(content_type=content_type, body=binascii.b2a_base64(content, newline=False).decode())


@dataclass(frozen=True, slots=True, kw_only=True)
class UnverifiedClaim:
    """A pointer to an S3 payload with no recorded SHA-256, from an Extended Client or a ``load_from`` file.

    Attributes:
        bucket: The name of the bucket that holds the payload.
        key: The payload's object key.
        content_type: The media type, taken from the consumer's settings or the file extension.
        content_length: The payload's size in bytes.
        version_id: The file's version ID, if its bucket is versioned.
        etag: The file's ETag in S3.
    """

    verified: ClassVar[bool] = False

    bucket: str
    key: str
    content_type: str
    content_length: int
    version_id: str | None = None
    etag: str | None = None


class PinnedClaim(UnverifiedClaim):
    """A claim for a file that was uploaded to a ``load_from`` drop location.

    The claim has no SHA-256 but counts as verified, because every read requires the file's exact version ID or ETag.
    """

    __slots__ = ()

    verified: ClassVar[bool] = True


class ComparedClaim(PinnedClaim):
    """A claim for an uploaded file that is loaded once per name or once per content, rather than once per upload.

    The ``once_per`` option in the consumer's ``load_from`` setting selects this behavior. The inbox compares ETags to
    tell a duplicate upload from a conflict, and the file's inbox row never expires.
    """

    __slots__ = ()


def required_etag(claim: Claim | UnverifiedClaim) -> str | None:
    """Return the ETag that a read of the object must match, or None if the claim has a SHA-256 or a version ID."""
    if isinstance(claim, Claim) or claim.version_id is not None:
        return None
    return claim.etag


type Payload = Inline | Claim | UnverifiedClaim
"""The forms that an envelope's payload can take."""


def compression_of(payload: Payload) -> Compression | None:
    return payload.compression if isinstance(payload, Claim) else None


def to_reference(claim: Claim) -> dict[str, Any]:
    reference: dict[str, Any] = {"bucket": claim.bucket, "key": claim.key}
    if claim.version_id is not None:
        reference["versionId"] = claim.version_id
    reference["contentType"] = claim.content_type
    if claim.compression is None:
        reference["contentLength"] = claim.content_length
    else:
        reference["compression"] = claim.compression
        reference[UNCOMPRESSED_LENGTH] = claim.content_length
    reference["sha256"] = claim.sha256
    return reference


def is_compressed_reference(fields: object) -> bool:
    """Return whether a claim's JSON fields describe a compressed payload, when no envelope version says so."""
    return isinstance(fields, dict) and UNCOMPRESSED_LENGTH in fields and "contentLength" not in fields


def from_reference(fields: Mapping[str, Any], *, compressed: bool) -> Claim:
    if compressed and fields.get("compression") != GZIP:
        raise UnsupportedVersion(f"payloadRef.compression: unknown; this library reads {GZIP}")
    length = integer_field(fields, UNCOMPRESSED_LENGTH if compressed else "contentLength")
    sha256 = sha256_field(fields, "sha256")
    return Claim(
        bucket=text_field(fields, "bucket"),
        key=text_field(fields, "key"),
        version_id=optional_text_field(fields, "versionId"),
        content_type=text_field(fields, "contentType"),
        content_length=length,
        sha256=sha256,
        compression=GZIP if compressed else None,
    )
