"""Stores a copy of a whole SQS message in an inbox row, for operators to use.

A copy is stored when a message blocks its FIFO group, is dead-lettered, or is skipped. Operators can't always get such
a message from SQS:

- Receiving a blocking message would increase its receive count, and compete with the consumer for the group.
- SQS deletes a dead-lettered message weeks before its payload expires.

The copy goes in `InboxRow.message`. When the handler succeeds, that field holds a shortened form of the message instead
(see `kept_messages`).
"""

from __future__ import annotations

import binascii
import json
import zlib
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Final

from claim_check.errors import ConsumeError
from claim_check.messages.delivery import Delivery, MessageAttribute
from claim_check.messages.envelope_codec import decode, to_document
from claim_check.spec.limits import KIB

if TYPE_CHECKING:
    from claim_check.inbox.rows import InboxRow
    from claim_check.messages.envelope import Envelope

COPY_BYTES: Final = 256 * KIB
"""The largest copy, after compression. In base64, it leaves 58 KiB of a DynamoDB item for the rest of the row."""

_MARK: Final = "c1"

TOO_LARGE: Final = _MARK
"""Stored instead of a copy that exceeds `COPY_BYTES`."""

_FIELDS: Final = ("sqs_message_id", "body", "queue", "sent_at", "group_id", "trace_header", "sequence_number")


@dataclass(frozen=True, slots=True)
class MessageCopy:
    """A message as its consumer received it.

    Attributes:
        decoded: The envelope that the consumer built from the message, if the body is in another format. It's stored
            because the consumer may have used a custom decoder, which operators don't have.
    """

    delivery: Delivery
    decoded: dict[str, Any] | None


def encode_copy(envelope: Envelope | None, delivery: Delivery) -> str:
    """Serialize and compress a whole SQS message, for storage in `InboxRow.message`.

    Return `TOO_LARGE` instead if the compressed message exceeds `COPY_BYTES`.
    """
    document = {name: getattr(delivery, name) for name in _FIELDS}
    document["attributes"] = {name: _attribute(attribute) for name, attribute in delivery.attributes.items()}
    if envelope is not None and envelope.payload.verified and not _is_body_of(envelope, delivery):
        document["decoded"] = to_document(envelope)
    compressed = zlib.compress(json.dumps(document, ensure_ascii=False).encode(errors="surrogatepass"))
    return TOO_LARGE if len(compressed) > COPY_BYTES else _MARK + _base64(compressed)


def copy_in(row: InboxRow) -> MessageCopy | None:
    """Decode the copy of the message in a row. Return None if there is no copy, or if this version can't read it."""
    if not row.message or not row.message.startswith(_MARK):
        return None
    try:
        document = json.loads(zlib.decompress(binascii.a2b_base64(row.message.removeprefix(_MARK))))
        attributes = {
            name: MessageAttribute(data_type=data_type, value=binascii.a2b_base64(value) if is_binary else value)
            for name, (data_type, value, is_binary) in document["attributes"].items()
        }
        delivery = Delivery(receipt_handle="", attributes=attributes, **{name: document[name] for name in _FIELDS})
    except (KeyError, TypeError, ValueError, zlib.error):
        return None
    return MessageCopy(delivery, document.get("decoded"))


def without_copy(row: InboxRow) -> InboxRow:
    """Return the row without its copy of the message."""
    return replace(row, message=None) if row.message and row.message.startswith(_MARK) else row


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
