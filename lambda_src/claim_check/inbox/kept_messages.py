"""Encodes and decodes the message that is stored in a completed inbox row, so that the event can be rerun."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from claim_check.errors import ConsumeError
from claim_check.handler.attributes import KEPT_FIELDS, attributes_of, kept_fields
from claim_check.inbox.message_copies import COPY_BYTES, TOO_LARGE, copy_in
from claim_check.inbox.rows import SKIPPED, InboxRow, is_dead_letter
from claim_check.messages.envelope_codec import from_document, to_document
from claim_check.messages.json_fields import dump
from claim_check.messages.payload_kinds import Inline
from claim_check.messages.replacement import REPLACEMENT, replacement_note
from claim_check.spec.limits import KIB

if TYPE_CHECKING:
    from claim_check.messages.delivery import Delivery
    from claim_check.messages.envelope import Envelope

KEPT_MESSAGE_BYTES: Final = 2 * KIB
"""The longest message that a completed row keeps. A longer one would cost another DynamoDB write unit."""

_NO_ATTRIBUTES: Final = " "
"""Suffix that marks a message with no attributes. An empty JSON field would push a 1 kB row into another write unit."""


def kept_message(envelope: Envelope, row: InboxRow, delivery: Delivery | None = None) -> str | None:
    """Encode a message for storage in its inbox row, so that an operator can rerun the event later.

    Return None if the encoded message would exceed `KEPT_MESSAGE_BYTES`, or if the payload is unverified.

    Fields that the row already holds are left out, so that the row for an S3 payload fits in one DynamoDB write unit.
    The SQS message attributes from ``delivery`` are included only if they fit. A rerun needs those attributes only if
    the handler reads them.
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
            if message := shortened(document | kept_fields(attributes), row):
                return message
    return shortened(document, row)


def shortened(document: Mapping[str, Any], row: InboxRow) -> str | None:
    """Encode a message for storage in an inbox row, leaving out the fields that ``row`` already has.

    Return None if the result would exceed `KEPT_MESSAGE_BYTES`. `message_of` reverses this encoding.
    """
    fields, reference = _known(row)
    rest = _without(document, fields)
    if "payloadRef" in rest:
        rest["payloadRef"] = _without(rest["payloadRef"], reference)
    attributes: dict[str, Any] = {name: rest[name] for name in KEPT_FIELDS if name in rest}
    if attributes == kept_fields({}):
        return _if_it_fits(_without(rest, attributes), end=_NO_ATTRIBUTES)
    return _if_it_fits(rest)


def _if_it_fits(document: Mapping[str, Any], *, end: str = "") -> str | None:
    message = dump(document) + end
    return message if len(message.encode()) <= KEPT_MESSAGE_BYTES else None


def message_of(row: InboxRow) -> str:
    """Rebuild the body of the message that is stored in a row.

    Return an empty string if the row has no message, or if this version can't read the message.
    """
    fields, reference = _known(row)
    try:
        document = fields | json.loads(row.message or "")
        if "payloadRef" in document:
            document["payloadRef"] = reference | document["payloadRef"]
        attributes = {name: document[name] for name in KEPT_FIELDS if name in document}
        if row.message and row.message.endswith(_NO_ATTRIBUTES):
            attributes = kept_fields({})
        note = {REPLACEMENT: document[REPLACEMENT]} if REPLACEMENT in document else {}
        return dump(to_document(from_document(document, binary=True)) | attributes | note)
    except (ConsumeError, TypeError, ValueError):
        return ""


def has_message(row: InboxRow) -> bool:
    """Whether an inbox row stores a readable version of its SQS message.

    That can be a compressed copy of the whole message, or just the fields that the rest of the row doesn't hold.
    """
    return copy_in(row) is not None or bool(message_of(row))


def why_not_kept(row: InboxRow) -> str:  # noqa: PLR0911 - one return for each reason
    """Return the reason why an inbox row has no usable stored message, to show to an operator.

    The reason is inferred from the row's other fields, so the text may list several possible causes.
    """
    limit = f"{KEPT_MESSAGE_BYTES // KIB} KiB"
    if row.message == TOO_LARGE:
        return f"its message is larger than {COPY_BYTES // KIB} KiB even when compressed"
    if row.message is not None:
        return "this version cannot read its message; use the version of the consumer"
    if is_dead_letter(row):
        return "its consumer had keep_messages=False, or a version before 0.7"
    if row.fingerprint.startswith("unverified-"):
        return "its payload was not verified"
    if row.payload_key is None and (row.payload_bytes or 0) > KEPT_MESSAGE_BYTES:
        return f"its message has more than {limit}"
    if row.last_code == SKIPPED:
        return "it was skipped, and no consumer has kept its message since"
    return f"its consumer had keep_messages=False or version 0.1, or its message has more than {limit}"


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
