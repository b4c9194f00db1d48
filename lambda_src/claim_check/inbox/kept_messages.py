"""The two forms in which an inbox row keeps its SQS message for operators.

When the handler succeeds, the row keeps a *shortened* message, so that the event can be rerun. It leaves out the values
that the row already has, so that the row for an S3 payload fits in one DynamoDB write unit. The claim alone isn't
enough, because handlers read other fields too. A limit below 2 KiB would rule out more reruns, and a higher one would
add a write unit.

When a message blocks its FIFO group, is dead-lettered, or is skipped, the row keeps a compressed *copy* of all of it.
Operators can't always get such a message from SQS:

- Receiving a blocking message would increase its receive count, and compete with the consumer for the group.
- SQS deletes a dead-lettered message weeks before its payload expires.

The copy goes into the row, so consumers need no write access to the bucket, and ``inbox skip`` remains one conditional
write.
"""

import binascii
import json
import zlib
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple, TypeGuard

from claim_check.errors import ConsumeError
from claim_check.inbox.message_attributes import KEPT_FIELDS, attributes_of, kept_fields
from claim_check.messages.delivery import Delivery, MessageAttribute
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import decode, from_document, to_document
from claim_check.messages.json_fields import dump
from claim_check.messages.payload_kinds import Inline
from claim_check.spec.limits import KIB
from claim_check.spec.wire_format import REPLACEMENT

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


class KeptMessage(NamedTuple):
    """What a row holds of its message. Each property decodes it when it's read.

    Attributes:
        stored: The row's ``message`` field.
        header: The envelope's fields that the row has itself.
        claim: The claim's fields that the row has itself.
        why_missing: Returns why the row would hold no message.
    """

    stored: str | None
    header: dict[str, Any]
    claim: dict[str, Any]
    why_missing: Callable[[], str]

    @property
    def is_missing(self) -> bool:
        """Whether the row holds nothing, not even a note that the message was too large."""
        return self.stored is None

    @property
    def is_too_large(self) -> bool:
        """Whether the row only notes that a copy would have exceeded `COPY_BYTES`."""
        return self.stored == TOO_LARGE

    @property
    def is_readable(self) -> bool:
        """Whether the row holds the message, in a form that this version can read."""
        return self.copy is not None or bool(self.rebuilt_body)

    @property
    def why_unreadable(self) -> str:
        """Why the message isn't readable, for an operator."""
        if self.is_too_large:
            return f"its message is larger than {COPY_BYTES // KIB} KiB even when compressed"
        if self.is_missing:
            return self.why_missing()
        return "this version cannot read its message; use the version of the consumer"

    @property
    def body(self) -> str:
        """The message's body, from either form, or an empty string if it isn't readable."""
        copy = self.copy
        return copy.delivery.body if copy else self.rebuilt_body

    @property
    def copy(self) -> MessageCopy | None:
        """The copy of the whole message, or None if there's none that this version can read."""
        if not is_copy(self.stored):
            return None
        try:
            document = json.loads(zlib.decompress(binascii.a2b_base64(self.stored.removeprefix(_MARK))))
            attributes = {
                name: MessageAttribute(data_type=data_type, value=binascii.a2b_base64(value) if is_binary else value)
                for name, (data_type, value, is_binary) in document["attributes"].items()
            }
            delivery = Delivery(receipt_handle="", attributes=attributes, **{name: document[name] for name in _FIELDS})
        except KeyError, TypeError, ValueError, zlib.error:
            return None
        return MessageCopy(delivery, document.get("decoded"))

    @property
    def rebuilt_body(self) -> str:
        """The body of the shortened message, or an empty string if there's none that this version can read."""
        try:
            document = self.header | json.loads(self.stored or "")
            if "payloadRef" in document:
                document["payloadRef"] = self.claim | document["payloadRef"]
            attributes = {name: document[name] for name in KEPT_FIELDS if name in document}
            if self.stored and self.stored.endswith(_NO_ATTRIBUTES):
                attributes = kept_fields({})
            note = {REPLACEMENT: document[REPLACEMENT]} if REPLACEMENT in document else {}
            return dump(to_document(from_document(document, binary=True)) | attributes | note)
        except ConsumeError, TypeError, ValueError:
            return ""

    def renewed(self, duplicate: Envelope, row: KeptMessage) -> str | None:
        """Encode this message for another ``row``, with the claim and publish time of a duplicate.

        All other fields keep the values that the handler first saw. The inbox ignores most of them when it recognizes a
        duplicate, so any sender could otherwise change them.

        Return None if the duplicate is older or has another content type, if the result would be too large, or if this
        message isn't an envelope.
        """
        copy = self.copy
        try:
            document = json.loads(self.body)
            kept = decode(copy.delivery.body) if copy else from_document(document, binary=True)
            is_older = kept.published_at and duplicate.published_at and duplicate.published_at < kept.published_at
            if is_older or kept.payload.content_type != duplicate.payload.content_type:
                return None
            payload = kept.payload if isinstance(kept.payload, Inline) else duplicate.payload
            new = to_document(replace(kept, payload=payload, published_at=duplicate.published_at or kept.published_at))
            new |= {name: value for name, value in document.items() if name not in _RENEWED}
            message = encode_copy(None, replace(copy.delivery, body=dump(new))) if copy else _shortened(new, row)
        except ConsumeError, ValueError, RecursionError:
            return None
        return None if message == TOO_LARGE else message


def shorten(envelope: Envelope, row: KeptMessage, delivery: Delivery | None = None) -> str | None:
    """Shorten a message for its row. Return None if it exceeds `KEPT_MESSAGE_BYTES`, or its payload is unverified.

    The attributes from ``delivery`` are included only if they fit. A rerun needs them only if the handler reads them.
    """
    payload = envelope.payload
    if not payload.verified or (isinstance(payload, Inline) and payload.content_length > KEPT_MESSAGE_BYTES):
        return None
    document = to_document(envelope)
    if delivery is not None and (note := delivery.replacement_note):
        document[REPLACEMENT] = note
    attributes = None if delivery is None else attributes_of(delivery, envelope)
    if attributes is not None:
        with suppress(ValueError, RecursionError):  # Python reads NaN, which is not JSON
            if message := _shortened(document | kept_fields(attributes), row):
                return message
    return _shortened(document, row)


def _shortened(document: Mapping[str, Any], row: KeptMessage) -> str | None:
    rest = _without(document, row.header)
    if "payloadRef" in rest:
        rest["payloadRef"] = _without(rest["payloadRef"], row.claim)
    attributes: dict[str, Any] = {name: rest[name] for name in KEPT_FIELDS if name in rest}
    message = dump(_without(rest, attributes)) + _NO_ATTRIBUTES if attributes == kept_fields({}) else dump(rest)
    return message if len(message.encode()) <= KEPT_MESSAGE_BYTES else None


def _without(document: Mapping[str, Any], known: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in document.items() if value != known.get(name)}


def encode_copy(envelope: Envelope | None, delivery: Delivery) -> str:
    """Compress a whole message for its row. Return `TOO_LARGE` if the result exceeds `COPY_BYTES`."""
    document = {name: getattr(delivery, name) for name in _FIELDS}
    document["attributes"] = {name: _attribute(attribute) for name, attribute in delivery.attributes.items()}
    if envelope is not None and envelope.payload.verified and not _is_body_of(envelope, delivery):
        document["decoded"] = to_document(envelope)
    compressed = zlib.compress(json.dumps(document, ensure_ascii=False).encode(errors="surrogatepass"))
    return TOO_LARGE if len(compressed) > COPY_BYTES else _MARK + _base64(compressed)


def is_copy(stored: str | None) -> TypeGuard[str]:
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
