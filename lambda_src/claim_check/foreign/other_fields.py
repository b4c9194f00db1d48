"""Extracts the metadata fields from a message that a producer sent without using this library.

These are the fields that are neither the payload nor the claim, such as a CloudEvent's ``source``.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from claim_check.foreign.claims import without_claim
from claim_check.foreign.events import from_base64, is_cloud_event, is_eventbridge_event
from claim_check.foreign.extended_client import POINTER_FIELDS, is_envelope, parsed, unwrapped
from claim_check.foreign.json_text import BYTE_ORDER_MARK
from claim_check.messages.envelope_codec import unknown_fields
from claim_check.messages.payload_kinds import Claim, Inline, PinnedClaim
from claim_check.spec.wire_format import ATTRIBUTE_CLAIM_CHECK

if TYPE_CHECKING:
    from claim_check.messages.delivery import Delivery, MessageAttribute
    from claim_check.messages.envelope import Envelope

_SUBJECT: Final = "Subject"


def beside_payload(delivery: Delivery, envelope: Envelope) -> tuple[dict[str, Any], Mapping[str, MessageAttribute]]:
    """Return the body fields that aren't part of the payload or claim, and the message's attributes.

    If the message is wrapped in an SNS notification, the notification is unwrapped first.
    """
    received = unwrapped(delivery)
    document = received.document or parsed(received.body.removeprefix(BYTE_ORDER_MARK))
    payload = envelope.payload
    fields: dict[str, Any] = {}
    if isinstance(payload, Inline) and (not payload.verified or ATTRIBUTE_CLAIM_CHECK in received.attributes):
        pass  # the body is the payload
    elif not isinstance(payload, PinnedClaim):
        fields = _in_document(document, envelope)
    if received.subject is not None:
        is_taken = _SUBJECT in fields or _SUBJECT in received.attributes
        fields[f"sns:{_SUBJECT}" if is_taken else _SUBJECT] = received.subject
    return fields, received.attributes


def _in_document(document: Any, envelope: Envelope) -> dict[str, Any]:
    match document:
        case [str(), dict() as pointer] | ({"s3BucketName": _, "s3Key": _} as pointer):
            return {name: value for name, value in pointer.items() if name not in POINTER_FIELDS}
        case dict() if is_cloud_event(document):
            return _in_event(document, envelope, content=("data", "data_base64"))
        case dict() if is_eventbridge_event(document):
            return _in_event(document, envelope, content=("detail",))
        case dict() if is_envelope(document) and document.get("eventType") == envelope.event_type:
            return without_claim(unknown_fields(document, envelope))
        case dict() if isinstance(envelope.payload, Claim):
            return without_claim(document)
        case _:  # a decoder extracted the payload from this document
            return {}


def _in_event(event: Mapping[str, Any], envelope: Envelope, *, content: tuple[str, ...]) -> dict[str, Any]:
    """Return the fields of a CloudEvent or an EventBridge event, without the payload.

    ``content`` names the fields that carry the payload, such as ``detail``. Such a field may hold a claim or a nested
    event instead. In that case, only the claim or the nested payload is removed, and the rest of the field is kept.
    """
    fields = {name: value for name, value in event.items() if name not in content}
    for name in content:
        inner = event.get(name)
        is_wrapped = name == "detail" and (is_cloud_event(inner) or _is_the_envelope(inner, envelope))
        if is_wrapped or isinstance(envelope.payload, Claim):
            rest = _in_document(_unquoted(name, inner), envelope)
            if rest:
                fields[name] = rest
    return fields


def _is_the_envelope(document: Any, envelope: Envelope) -> bool:
    return is_envelope(document) and document.get("messageId") == envelope.message_id


def _unquoted(name: str, value: object) -> object:
    if not isinstance(value, str):
        return value
    if name == "data_base64":
        return parsed(from_base64(value).decode(errors="replace"))
    return parsed(value)
