"""Finds what a message has besides its payload or its claim, for `Message.attributes`.

| The body                   | What the handler gets                                                     |
|----------------------------|---------------------------------------------------------------------------|
| The payload itself         | Nothing                                                                   |
| An Extended Client pointer | Any field that the sender added                                           |
| A CloudEvent               | Its header, and under ``data`` whatever lies beside a claim               |
| An EventBridge event       | Its header, and under ``detail`` the other fields of a claim or an event  |
| Our envelope               | The fields that we don't know                                             |
| Any other claim            | Everything but the reference to S3                                        |

This goes by the body's shape, and not by how `reading` read it, because a decoder may have read any of these.
"""

from collections.abc import Collection, Mapping
from typing import Any, Final

from claim_check.foreign.claims import without_reference
from claim_check.foreign.events import from_base64, is_cloud_event, is_eventbridge_event
from claim_check.foreign.extended_client import POINTER_FIELDS, Received, is_envelope, parsed, unwrapped
from claim_check.foreign.spellings import BYTE_ORDER_MARK
from claim_check.messages.delivery import Delivery, MessageAttribute
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import unknown_fields
from claim_check.messages.payload_kinds import Claim, Inline, Payload, PinnedClaim
from claim_check.spec.wire_format import ATTRIBUTE_CLAIM_CHECK

_SUBJECT: Final = "Subject"


def beside_payload(delivery: Delivery, envelope: Envelope) -> tuple[dict[str, Any], Mapping[str, MessageAttribute]]:
    """Return the body's other fields, and the message attributes, both from inside any SNS notification."""
    received = unwrapped(delivery)
    fields: dict[str, Any] = {}
    if _may_have_other_fields(received, envelope.payload):
        document = received.document or parsed(received.body.removeprefix(BYTE_ORDER_MARK))
        fields = _in_document(document, envelope)
    if received.subject is not None:
        is_taken = _SUBJECT in fields or _SUBJECT in received.attributes
        fields[f"sns:{_SUBJECT}" if is_taken else _SUBJECT] = received.subject
    return fields, received.attributes


def _may_have_other_fields(received: Received, payload: Payload) -> bool:
    """Return False if the whole body is the payload, or is S3's notification of an uploaded file."""
    if isinstance(payload, Inline):
        return payload.verified and ATTRIBUTE_CLAIM_CHECK not in received.attributes
    return not isinstance(payload, PinnedClaim)


def _in_document(document: Any, envelope: Envelope) -> dict[str, Any]:
    match document:
        case [str(), dict() as pointer] | ({"s3BucketName": _, "s3Key": _} as pointer):
            return _without(pointer, POINTER_FIELDS)
        case dict() if is_cloud_event(document):
            return _in_cloud_event(document, envelope)
        case dict() if is_eventbridge_event(document):
            return _in_eventbridge_event(document, envelope)
        case dict() if is_envelope(document) and document.get("eventType") == envelope.event_type:
            return without_reference(unknown_fields(document, envelope))
        case dict() if isinstance(envelope.payload, Claim):
            return without_reference(document)
        case _:  # the payload is this document, or a decoder extracted it from there
            return {}


def _in_cloud_event(event: dict[str, Any], envelope: Envelope) -> dict[str, Any]:
    header = _without(event, ("data", "data_base64"))
    if not isinstance(envelope.payload, Claim):
        return header
    decoded = event.get("data_base64")
    if isinstance(decoded, str):
        decoded = from_base64(decoded).decode(errors="replace")
    return header | _in_member("data", event.get("data"), envelope) | _in_member("data_base64", decoded, envelope)


def _in_eventbridge_event(event: dict[str, Any], envelope: Envelope) -> dict[str, Any]:
    header = _without(event, ("detail",))
    detail = event["detail"]
    is_our_envelope = is_envelope(detail) and detail.get("messageId") == envelope.message_id
    if is_our_envelope or is_cloud_event(detail) or isinstance(envelope.payload, Claim):
        return header | _in_member("detail", detail, envelope)
    return header


def _in_member(name: str, value: object, envelope: Envelope) -> dict[str, Any]:
    """Return the other fields of a nested document under its name, if it has any. It may be JSON in a string."""
    fields = _in_document(parsed(value) if isinstance(value, str) else value, envelope)
    return {name: fields} if fields else {}


def _without(document: Mapping[str, Any], names: Collection[str]) -> dict[str, Any]:
    return {name: value for name, value in document.items() if name not in names}
