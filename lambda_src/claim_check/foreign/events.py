"""Reads the two standard events. Each has a header, and data that is either the payload or a hand-written claim.

::

    CloudEvents:  {"specversion": "1.0", "id": "e-1", "source": "shop", "type": "OrderPlaced", "data": {…}}
    EventBridge:  {"id": "e-1", "source": "shop", "detail-type": "Order Placed", "detail": {…}}

A reader takes both the parsed ``document`` and its raw ``text``, from which it cuts the payload byte for byte.
"""

import base64
import json
from contextlib import suppress
from typing import Any, cast

from claim_check.errors import InvalidEnvelope, UnsupportedVersion, UnverifiedPayload
from claim_check.foreign import spellings
from claim_check.foreign.claims import EVENT_IDS, read_claim, read_reference, reference_in
from claim_check.foreign.envelopes import JSON, QUOTED_TENANT, EnvelopeFields, inline_field
from claim_check.foreign.extended_client import is_pointer, parsed
from claim_check.foreign.spellings import Fields, member_text
from claim_check.messages.envelope_codec import QUOTED_SHA256
from claim_check.messages.payload_kinds import Inline, inline_of
from claim_check.settings import ForeignMessages

# --- CloudEvents ------------------------------------------------------------------------------------------------------


def is_cloud_event(document: object) -> bool:
    """Return whether a document looks like a CloudEvent in the structured JSON format, even an invalid one."""
    return isinstance(document, dict) and "specversion" in document


def read_cloud_event(document: dict[str, Any], text: str, foreign: ForeignMessages) -> EnvelopeFields:
    event = Fields(document)
    if not str(event.first("specversion")).startswith("1."):
        raise UnsupportedVersion("specversion: this consumer reads CloudEvents 1.0. Fix: send that version")
    event_id = _required(event, "id")
    source = _required(event, "source")
    escaped_source = source.replace("%", "%25").replace("#", "%23")
    fields: EnvelopeFields = {
        **_read_data(_data_of_cloud_event(event, document, text), foreign),
        "messageId": event_id,
        "idempotencyKey": f"{escaped_source}#{event_id}",  # an ID is unique only within its source
        "eventType": spellings.type_of_standard_event(_required(event, "type")),
        "correlationId": event.identifier("correlationid"),
        "occurredAt": spellings.time(event.first("time")),
        "domainRef": {"source": source},
    }
    if tenant_id := event.identifier("tenantid"):
        fields["tenantId"] = tenant_id
    return fields


def _data_of_cloud_event(event: Fields, document: dict[str, Any], text: str) -> Inline:
    content_type = event.first("datacontenttype")
    data = document.get("data")  # not through `event`, for which an empty string is missing
    encoded = document.get("data_base64")
    if encoded and data is not None:
        raise InvalidEnvelope("data, data_base64: a CloudEvent can have only one of the two. Fix: leave one out")
    if not encoded and data is None and event.first("dataref") is not None:
        raise UnverifiedPayload("dataref: has no size and no SHA-256. Fix: send a claim as data")

    if encoded is not None and data is None:
        return inline_of(from_base64(encoded), content_type or "application/octet-stream")
    if content_type is not None and not _is_json(str(content_type)) and isinstance(data, str | None):
        return Inline(content_type=content_type, body=data or "")  # text, such as CSV or XML
    return Inline(content_type=content_type or JSON, body=member_text(text, "data"))


def from_base64(encoded: object) -> bytes:
    if isinstance(encoded, str):
        with suppress(ValueError):
            return base64.b64decode("".join(encoded.split()), validate=True)
    raise InvalidEnvelope("data_base64: expected Base64. Fix: use the standard alphabet, with padding")


def _is_json(content_type: str) -> bool:
    return content_type.partition(";")[0].strip().lower().endswith(("/json", "+json"))


# --- EventBridge ------------------------------------------------------------------------------------------------------


def is_eventbridge_event(document: object) -> bool:
    """Return whether a document looks like an event delivered by an EventBridge rule, even an invalid one."""
    return isinstance(document, dict) and {"detail-type", "detail"} <= document.keys()


def read_eventbridge_event(document: dict[str, Any], text: str, foreign: ForeignMessages) -> EnvelopeFields:
    """EventBridge gives each put a new ID, so the ID of a CloudEvent or a claim in ``detail`` wins."""
    detail_text = member_text(text, "detail")
    if is_cloud_event(document["detail"]):
        return read_cloud_event(document["detail"], detail_text, foreign)

    event = Fields(document)
    header: EnvelopeFields = {
        "messageId": _required(event, "id"),
        "eventType": spellings.type_of_standard_event(_required(event, "detail-type")),
        "occurredAt": spellings.time(event.first("time")),
        "domainRef": {"source": _required(event, "source")},
    }
    detail = Fields(document["detail"])
    reference = reference_in(detail)
    if reference is None or detail.identifier(*EVENT_IDS) is None:
        return header | _read_data(Inline(content_type=JSON, body=detail_text), foreign)

    claim = read_claim(detail, reference, foreign)
    claim["eventType"] = spellings.event_type(detail.first("eventType"))  # `type` doesn't override detail-type
    stated = {name: value for name, value in claim.items() if value is not None}
    return header | cast("EnvelopeFields", stated)


# --- Both -------------------------------------------------------------------------------------------------------------


def _required(event: Fields, name: str) -> str:
    value = event.identifier(name)
    if not isinstance(value, str):
        raise InvalidEnvelope(f"{name}: expected a string. Fix: send it with each event")
    return value


def _read_data(data: Inline, foreign: ForeignMessages) -> EnvelopeFields:
    """Return the payload and the tenant of an event's data, which is a quoted claim, a claim, or the payload."""
    if (quoted := _quoted_object(data.body)) and (reference := reference_in(quoted)):
        claim = read_reference(quoted, reference, foreign) | {QUOTED_SHA256: data.sha256}
        return {"payloadRef": claim, QUOTED_TENANT: quoted.identifier("tenantId")}

    document = parsed(data.body)
    if is_pointer(document):
        raise UnverifiedPayload("the event contains an Extended Client pointer. Fix: send a claim with a SHA-256")
    message = Fields(document)
    tenant_id = message.identifier("tenantId")
    if reference := reference_in(message):
        return {"tenantId": tenant_id, "payloadRef": read_reference(message, reference, foreign)}
    return {"tenantId": tenant_id, "inline": inline_field(data)}


def _quoted_object(body: str) -> Fields | None:
    """Parse JSON that is encoded again as a JSON string, as AWS's messaging library for .NET encodes all data."""
    if body.startswith('"'):
        with suppress(ValueError):  # plain text that happens to begin with a quotation mark
            return Fields(parsed(json.loads(body)))
    return None
