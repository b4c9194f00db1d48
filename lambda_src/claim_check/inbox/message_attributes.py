"""`Message.attributes`, the metadata beside a payload: read from the message, and kept in its row for a rerun.

Attributes aren't part of the `Envelope`, so they can't end up in an idempotency key, a fingerprint, or a log line.
"""

import binascii
import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from claim_check.messages.delivery import Delivery, MessageAttribute, reason_attributes
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import unknown_fields
from claim_check.spec.wire_format import (
    ATTRIBUTE_CLAIM_CHECK,
    ATTRIBUTE_EVENT_TYPE,
    ATTRIBUTE_REDRIVE,
    ATTRIBUTE_TENANT_ID,
    ATTRIBUTE_TRACEPARENT,
    FOREIGN_ATTRIBUTES,
)
lazy from claim_check.foreign.other_fields import beside_payload

_KEPT: Final = "attr"
"""The JSON field that holds the attributes for a rerun. The name is short to keep the inbox row small."""

_KEPT_BINARY: Final = "attrBase64"

KEPT_FIELDS: Final = (_KEPT, _KEPT_BINARY)

_OF_THE_LIBRARY: Final = FOREIGN_ATTRIBUTES | {ATTRIBUTE_CLAIM_CHECK, ATTRIBUTE_REDRIVE}

_OF_TRACERS: Final = frozenset({ATTRIBUTE_TRACEPARENT, "tracestate", "_datadog"})
"""Tracing attributes, which aren't stored: a rerun starts a new trace, and they'd often cost another write unit."""

_SHADOWED: Final = "attribute:"
"""Prefix for a message attribute that clashes with a field in the body. SQS attribute names can't contain a colon."""


def attributes_of(delivery: Delivery, envelope: Envelope) -> dict[str, Any] | None:
    """Return a message's attributes, or None for a rerun whose inbox row didn't keep them."""
    document = _json_object(delivery.body)
    if delivery.is_rerun:
        return _restored(document)
    sent = delivery.dropped_attributes | dict(delivery.attributes)
    if _is_envelope_of(document, envelope) and delivery.replacement_note is not None:
        return _merged(_restored(document) or {}, sent, envelope)
    if _is_envelope_of(document, envelope) and ATTRIBUTE_CLAIM_CHECK not in sent:
        return _merged(unknown_fields(document, envelope), sent, envelope)
    fields, inside_notification = beside_payload(delivery, envelope)
    return _merged(fields, sent | dict(inside_notification), envelope)


def kept_fields(attributes: Mapping[str, Any]) -> dict[str, Any]:
    """Encode attributes as JSON fields, so that `attributes_of` can restore them in a rerun or after `dlq replace`."""
    values = {}
    binary = {}
    for name, value in attributes.items():
        if isinstance(value, bytes):
            binary[name] = binascii.b2a_base64(value, newline=False).decode()
        elif name not in _OF_TRACERS:
            values[name] = value
    return {_KEPT: values, _KEPT_BINARY: binary} if binary else {_KEPT: values}


def _restored(document: Mapping[str, Any]) -> dict[str, Any] | None:
    try:
        binary = {name: binascii.a2b_base64(text) for name, text in document.get(_KEPT_BINARY, {}).items()}
        return {**document[_KEPT], **binary}
    except AttributeError, KeyError, TypeError, ValueError:
        return None


def _json_object(body: str) -> dict[str, Any]:
    with suppress(ValueError, RecursionError):
        document = json.loads(body)
        if isinstance(document, dict):
            return document
    return {}


def _is_envelope_of(document: Mapping[str, Any], envelope: Envelope) -> bool:
    if not envelope.payload.verified or ("inline" not in document and "payloadRef" not in document):
        return False
    return document.get("messageId") == envelope.message_id and document.get("eventType") == envelope.event_type


def _merged(fields: dict[str, Any], sent: Mapping[str, MessageAttribute], envelope: Envelope) -> dict[str, Any]:
    added = _OF_THE_LIBRARY.union(reason_attributes(sent))
    in_envelope = {ATTRIBUTE_EVENT_TYPE: envelope.event_type, ATTRIBUTE_TENANT_ID: envelope.tenant_id}
    for name, attribute in sent.items():
        if name in added or attribute.value == in_envelope.get(name):
            continue
        if fields.setdefault(name, attribute.value) != attribute.value:
            fields[_SHADOWED + name] = attribute.value
    return fields
