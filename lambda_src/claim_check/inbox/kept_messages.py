"""The SQS message that an inbox row keeps for operators. `KeptMessage` reads it, in either of its two forms.

When the handler succeeds, the row keeps a *shortened* message, so that the event can be rerun. It leaves out the values
that the row already has, so that the row for an S3 payload fits in one DynamoDB write unit.

When a message blocks its FIFO group, is dead-lettered, or is skipped, the row keeps a compressed *copy* of all of it.
Operators can't always get such a message from SQS:

- Receiving a blocking message would increase its receive count, and compete with the consumer for the group.
- SQS deletes a dead-lettered message weeks before its payload expires.
"""

from __future__ import annotations

import binascii
import json
import zlib
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Final

from claim_check.errors import ConsumeError
from claim_check.handler.attributes import KEPT_FIELDS, attributes_of, kept_fields
from claim_check.messages.delivery import Delivery, MessageAttribute
from claim_check.messages.envelope_codec import decode, from_document, to_document
from claim_check.messages.json_fields import dump
from claim_check.messages.payload_kinds import Inline
from claim_check.messages.replacement import REPLACEMENT, replacement_note
from claim_check.spec.limits import KIB

if TYPE_CHECKING:
    from claim_check.inbox.rows import InboxRow
    from claim_check.messages.envelope import Envelope

KEPT_MESSAGE_BYTES: Final = 2 * KIB
"""The longest message that a completed row keeps. A longer one would cost another DynamoDB write unit."""

_NO_ATTRIBUTES: Final = " "
"""Suffix that marks a message with no attributes. An empty JSON field would push a 1 kB row into another write unit."""

COPY_BYTES: Final = 256 * KIB
"""The largest copy, after compression. In base64, it leaves 58 KiB of a DynamoDB item for the rest of the row."""

_MARK: Final = "c1"

TOO_LARGE: Final = _MARK
"""Stored instead of a copy that exceeds `COPY_BYTES`."""

_FIELDS: Final = ("sqs_message_id", "body", "queue", "sent_at", "group_id", "trace_header", "sequence_number")

_RENEWED: Final = frozenset({"v", "publishedAt", "payloadRef", "inline"})


@dataclass(frozen=True, slots=True)
class MessageCopy:
    """A message as its consumer received it.

    Attributes:
        decoded: The envelope that the consumer built from the message, if the body is in another format. It's stored
            because the consumer may have used a custom decoder, which operators don't have.
    """

    delivery: Delivery
    decoded: dict[str, Any] | None


@dataclass(frozen=True, slots=True)
class KeptMessage:
    """What a row holds of its message. Each property decodes it when it's read."""

    _row: InboxRow

    @property
    def is_missing(self) -> bool:
        """Whether the row holds nothing, not even a note that the message was too large."""
        return self._row.message is None

    @property
    def is_too_large(self) -> bool:
        """Whether the row only notes that a copy would have exceeded `COPY_BYTES`."""
        return self._row.message == TOO_LARGE

    @property
    def is_readable(self) -> bool:
        """Whether the row holds the message, in a form that this version can read."""
        return self.copy is not None or bool(self.rebuilt_body)

    @property
    def body(self) -> str:
        """The message's body, from either form, or an empty string if it isn't readable."""
        copy = self.copy
        return copy.delivery.body if copy else self.rebuilt_body

    @property
    def copy(self) -> MessageCopy | None:
        """The copy of the whole message, or None if there's none that this version can read."""
        stored = self._row.message or ""
        if not is_copy(stored):
            return None
        try:
            document = json.loads(zlib.decompress(binascii.a2b_base64(stored.removeprefix(_MARK))))
            attributes = {
                name: MessageAttribute(data_type=data_type, value=binascii.a2b_base64(value) if is_binary else value)
                for name, (data_type, value, is_binary) in document["attributes"].items()
            }
            delivery = Delivery(receipt_handle="", attributes=attributes, **{name: document[name] for name in _FIELDS})
        except (KeyError, TypeError, ValueError, zlib.error):
            return None
        return MessageCopy(delivery, document.get("decoded"))

    @property
    def rebuilt_body(self) -> str:
        """The body of the shortened message, or an empty string if there's none that this version can read."""
        stored = self._row.message or ""
        fields, reference = _known(self._row)
        try:
            document = fields | json.loads(stored)
            if "payloadRef" in document:
                document["payloadRef"] = reference | document["payloadRef"]
            attributes = {name: document[name] for name in KEPT_FIELDS if name in document}
            if stored.endswith(_NO_ATTRIBUTES):
                attributes = kept_fields({})
            note = {REPLACEMENT: document[REPLACEMENT]} if REPLACEMENT in document else {}
            return dump(to_document(from_document(document, binary=True)) | attributes | note)
        except (ConsumeError, TypeError, ValueError):
            return ""

    @property
    def why_unreadable(self) -> str:  # noqa: PLR0911 - one return for each reason
        """Why the message isn't readable, for an operator. It's inferred, so it may list several possible causes."""
        row = self._row
        limit = f"{KEPT_MESSAGE_BYTES // KIB} KiB"
        if self.is_too_large:
            return f"its message is larger than {COPY_BYTES // KIB} KiB even when compressed"
        if not self.is_missing:
            return "this version cannot read its message; use the version of the consumer"
        if row.is_dead_letter:
            return "its consumer had keep_messages=False, or a version before 0.7"
        if row.fingerprint.startswith("unverified-"):
            return "its payload was not verified"
        if row.payload_key is None and (row.payload_bytes or 0) > KEPT_MESSAGE_BYTES:
            return f"its message has more than {limit}"
        if row.was_skipped and row.is_completed:
            return "it was skipped, and no consumer has kept its message since"
        return f"its consumer had keep_messages=False or version 0.1, or its message has more than {limit}"


# --- The shortened message ------------------------------------------------------------------------------------------


def kept_message(envelope: Envelope, row: InboxRow, delivery: Delivery | None = None) -> str | None:
    """Shorten a message for its row. Return None if it exceeds `KEPT_MESSAGE_BYTES`, or its payload is unverified.

    The attributes from ``delivery`` are included only if they fit. A rerun needs them only if the handler reads them.
    """
    payload = envelope.payload
    if not payload.verified or (isinstance(payload, Inline) and payload.content_length > KEPT_MESSAGE_BYTES):
        return None
    document = to_document(envelope)
    if delivery is not None and (note := replacement_note(delivery)):
        document[REPLACEMENT] = note
    attributes = None if delivery is None else attributes_of(delivery, envelope)
    if attributes is not None:
        with suppress(ValueError, RecursionError):  # Python reads NaN, which is not JSON
            if message := _shortened(document | kept_fields(attributes), row):
                return message
    return _shortened(document, row)


def _shortened(document: Mapping[str, Any], row: InboxRow) -> str | None:
    fields, reference = _known(row)
    rest = _without(document, fields)
    if "payloadRef" in rest:
        rest["payloadRef"] = _without(rest["payloadRef"], reference)
    attributes: dict[str, Any] = {name: rest[name] for name in KEPT_FIELDS if name in rest}
    message = dump(_without(rest, attributes)) + _NO_ATTRIBUTES if attributes == kept_fields({}) else dump(rest)
    return message if len(message.encode()) <= KEPT_MESSAGE_BYTES else None


def _known(row: InboxRow) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the message fields that can be rebuilt from an inbox row, as two dicts: envelope and claim."""
    envelope = {
        "messageId": row.message_id,
        "idempotencyKey": row.message_id,
        "eventType": row.event_type,
        "tenantId": row.tenant_id,
        "correlationId": row.correlation_id,
    }
    claim = {
        "bucket": row.payload_bucket,
        "key": row.payload_key,
        "versionId": row.payload_version,
        "contentLength": row.payload_bytes,
        "sha256": row.fingerprint.partition(":")[0],
    }
    return envelope, claim


def _without(document: Mapping[str, Any], known: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in document.items() if value != known.get(name)}


# --- The copy -------------------------------------------------------------------------------------------------------


def encode_copy(envelope: Envelope | None, delivery: Delivery) -> str:
    """Compress a whole message for its row. Return `TOO_LARGE` if the result exceeds `COPY_BYTES`."""
    document = {name: getattr(delivery, name) for name in _FIELDS}
    document["attributes"] = {name: _attribute(attribute) for name, attribute in delivery.attributes.items()}
    if envelope is not None and envelope.payload.verified and not _is_body_of(envelope, delivery):
        document["decoded"] = to_document(envelope)
    compressed = zlib.compress(json.dumps(document, ensure_ascii=False).encode(errors="surrogatepass"))
    return TOO_LARGE if len(compressed) > COPY_BYTES else _MARK + _base64(compressed)


def is_copy(stored: str | None) -> bool:
    """Whether a row's ``message`` field holds a copy, or the note that one was too large."""
    return stored is not None and stored.startswith(_MARK)


def _is_body_of(envelope: Envelope, delivery: Delivery) -> bool:
    with suppress(ConsumeError):
        return decode(delivery.body) == envelope
    return False


def _attribute(attribute: MessageAttribute) -> tuple[str, str, bool]:
    """Return an attribute's data type, its value as a string, and whether that value is binary."""
    if isinstance(attribute.value, bytes):
        return attribute.data_type, _base64(attribute.value), True
    return attribute.data_type, attribute.value, False


def _base64(content: bytes) -> str:
    return binascii.b2a_base64(content, newline=False).decode()


# --- Renewal by a duplicate -----------------------------------------------------------------------------------------


def with_claim_of(row: InboxRow, envelope: Envelope) -> InboxRow:
    """Return the row with its payload location set to that of ``envelope``."""
    claim = envelope.payload
    if isinstance(claim, Inline):
        return replace(row, payload_bucket=None, payload_key=None, payload_version=None)
    return replace(row, payload_bucket=claim.bucket, payload_key=claim.key, payload_version=claim.version_id)


def renewed(row: InboxRow, duplicate: Envelope) -> InboxRow:
    """Return a completed row with the claim and publish time of a duplicate, whose payload expires later.

    All other fields keep the values that the handler first saw. The inbox ignores most of them when it recognizes a
    duplicate, so any sender could otherwise change them.

    The row is returned unchanged if the duplicate is older or has another content type, if the updated message would be
    too large, or if the kept message isn't an envelope.
    """
    copy = row.kept_message.copy
    body = row.kept_message.body
    try:
        document = json.loads(body)
        kept = decode(body) if copy else from_document(document, binary=True)
        is_older = kept.published_at and duplicate.published_at and duplicate.published_at < kept.published_at
        if is_older or kept.payload.content_type != duplicate.payload.content_type:
            return row
        changed = with_claim_of(row, duplicate)
        payload = kept.payload if isinstance(kept.payload, Inline) else duplicate.payload
        newest = to_document(replace(kept, payload=payload, published_at=duplicate.published_at or kept.published_at))
        newest |= {name: value for name, value in document.items() if name not in _RENEWED}
        message = encode_copy(None, replace(copy.delivery, body=dump(newest))) if copy else _shortened(newest, changed)
    except (ConsumeError, ValueError, RecursionError):
        return row
    return row if message in {None, TOO_LARGE} else replace(changed, message=message)


def message_of(row: InboxRow) -> str:
    """See `KeptMessage.rebuilt_body`."""
    return row.kept_message.rebuilt_body


def has_message(row: InboxRow) -> bool:
    """See `KeptMessage.is_readable`."""
    return row.kept_message.is_readable


def why_not_kept(row: InboxRow) -> str:
    """See `KeptMessage.why_unreadable`."""
    return row.kept_message.why_unreadable
