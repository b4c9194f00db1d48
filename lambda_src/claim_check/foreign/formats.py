"""Converts the common formats to envelope fields: hand-written claims, CloudEvents, and EventBridge events.

A hand-written claim is a JSON object with an ID and a payload's bucket, key, size, and SHA-256. Either kind of event
can contain one. An invalid field raises a `PermanentError` that names it.
"""

import base64
import json
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from claim_check.errors import InvalidEnvelope, UnsupportedVersion, UnverifiedPayload
from claim_check.foreign import spellings
from claim_check.foreign.envelopes import QUOTED_TENANT
from claim_check.foreign.extended_client import POINTER_FIELDS, is_envelope, is_pointer, parsed, unwrapped
from claim_check.foreign.spellings import BYTE_ORDER_MARK, Fields, member_text
from claim_check.messages.delivery import Delivery, MessageAttribute
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import QUOTED_SHA256, payload_document, unknown_fields
from claim_check.messages.json_fields import TEXT_MAX_LENGTH
from claim_check.messages.payload_kinds import UNCOMPRESSED_LENGTH, Claim, Inline, PinnedClaim, inline_of
from claim_check.settings import ForeignMessages
from claim_check.spec.wire_format import ATTRIBUTE_CLAIM_CHECK, GZIP

_REFERENCES: Final = ("payloadRef", "claim")
_MARKS: Final = ("bucket", "key", "sha256")
EVENT_IDS: Final = ("messageId", "eventId", "idempotencyKey")
SIZES: Final = ("contentLength", "size", "sizeBytes")
PARTS: Final = (*_REFERENCES, "payloadSummary")
"""The names of the nested objects in which a message can have its claim's fields."""

_COMPRESSIONS: Final = ("compression", "contentEncoding")
_CLAIM_FIELDS: Final = (*_MARKS, *SIZES, *_COMPRESSIONS, UNCOMPRESSED_LENGTH, "contentType", "versionId")

_BASE64_SHA256: Final = re.compile("[A-Za-z0-9+/]{43}=")
"""A SHA-256 in Base64, as S3 returns it in ``ChecksumSHA256``."""

_DIGITS: Final = re.compile("[0-9]{1,19}")
"""A size as a string of digits, which is how Protocol Buffers writes 64-bit integers in JSON."""

_FIX: Final = "Fix: send it, or read the message with ForeignMessages(decode=…)"


def reference_in(message: Fields) -> Fields | None:
    """Return the part of a message that points to S3, even if it's incomplete, or None if there is no claim."""
    for name in _REFERENCES:
        reference = Fields(message.first(name))
        if _count_marks(reference) >= len(_MARKS) - 1:
            return reference
    return message if _count_marks(message) == len(_MARKS) else None


def _count_marks(fields: Fields) -> int:
    return sum(fields.first(name) is not None for name in _MARKS)


def _event_id_in(message: Fields) -> Any:
    """Return the event's ID. A field named just ``id`` is ignored, because it may identify a business object."""
    return message.identifier(*EVENT_IDS)


def read_claim(message: Fields, reference: Fields, foreign: ForeignMessages) -> dict[str, Any]:
    message_id = _event_id_in(message) or message.identifier("id")
    if message_id is None:
        raise InvalidEnvelope(f"{', '.join(EVENT_IDS)} or id: the claim has no id. {_FIX}")
    return {
        "messageId": message_id,
        "idempotencyKey": message.identifier("idempotencyKey"),
        "eventType": spellings.event_type(message.unambiguous("eventType", "type")),
        "eventVersion": spellings.version(message.first("eventVersion")),
        "tenantId": message.identifier("tenantId"),
        "correlationId": message.identifier("correlationId"),
        "occurredAt": spellings.time(message.first("occurredAt")),
        "publishedAt": spellings.time(message.first("publishedAt")),
        "domainRef": message.first("domainRef"),
        "payloadRef": _read_reference(message, reference, foreign),
    }


def _read_reference(message: Fields, reference: Fields, foreign: ForeignMessages) -> dict[str, Any]:
    """Build a ``payloadRef``. Its size, type, and hash can also come from ``payloadSummary`` or the top level."""
    parts = (reference, Fields(message.first("payloadSummary")), message)

    def stated(*names: str) -> Any:
        values = (part.first(*names) for part in parts)
        return next((value for value in values if value is not None), None)

    sha256 = stated("sha256")
    if sha256 is None:
        raise UnverifiedPayload("sha256: the claim has none. Fix: send the SHA-256 of the payload")
    compression = reference.first("compression")
    if str(stated(*_COMPRESSIONS)).lower() in {GZIP, "gz", "x-gzip"}:
        compression = GZIP
    size = stated(*SIZES)
    size_field = UNCOMPRESSED_LENGTH if compression == GZIP else "contentLength"
    if size is None and compression is not None:  # as `Claim.to_json` writes it
        size = reference.first(UNCOMPRESSED_LENGTH)
        size_field = UNCOMPRESSED_LENGTH
    if size is None:
        raise InvalidEnvelope(f"contentLength or size: the claim has no size. {_FIX}")
    if isinstance(sha256, str):
        sha256 = sha256.removeprefix("sha256:")
    if isinstance(sha256, str) and _BASE64_SHA256.fullmatch(sha256):
        sha256 = base64.b64decode(sha256).hex()
    if isinstance(size, str) and _DIGITS.fullmatch(size):
        size = int(size)
    return {
        "bucket": reference.first("bucket"),
        "key": reference.first("key"),
        "versionId": reference.first("versionId"),
        "contentType": stated("contentType") or foreign.content_type,
        "compression": compression,
        size_field: size,
        "sha256": sha256,
    }


def _without_claim(document: Mapping[str, Any]) -> dict[str, Any]:
    """Return a copy of a message without the fields that `_read_reference` reads."""
    message = Fields(document)
    if _count_marks(message) == len(_MARKS):
        return _without_claim_fields(document)
    rest = dict(document)
    for name in filter(None, map(message.spelling, PARTS)):
        if isinstance(document[name], dict):
            rest[name] = _without_claim_fields(document[name])
            if not rest[name]:
                del rest[name]
    return rest


def _without_claim_fields(part: Mapping[str, Any]) -> dict[str, Any]:
    read = set(map(Fields(part).spelling, _CLAIM_FIELDS))
    return {name: value for name, value in part.items() if name not in read}


def read_plain_json(document: object, text: str, id_field: str) -> dict[str, Any]:
    """Convert a JSON object that is its own payload, and has its ID in ``id_field``."""
    if not isinstance(document, dict):
        raise InvalidEnvelope(f"id_field: the body must be a JSON object with the field {id_field}. {_FIX}")
    value = document.get(id_field)
    if type(value) not in {str, int} or not str(value).strip() or len(str(value)) > TEXT_MAX_LENGTH:
        problem = "is missing or null" if value is None else "is not an ID"
        raise InvalidEnvelope(
            f"id_field: {id_field} {problem}; expected an integer, or a string of 1 to {TEXT_MAX_LENGTH} characters. "
            "Fix: send it, or correct id_field in ForeignMessages and redrive the message"
        )
    message = Fields(document)
    return {
        "messageId": str(value),
        "eventType": spellings.event_type(message.unambiguous("eventType")),
        "tenantId": message.identifier("tenantId"),
        "correlationId": message.identifier("correlationId"),
        **payload_document(Inline(content_type=_JSON, body=text)),
    }


# --- CloudEvents and EventBridge events ------------------------------------------------------------------------------

_JSON: Final = "application/json"


def is_cloud_event(document: object) -> bool:
    """Return whether a document looks like a CloudEvent, even an invalid one."""
    return isinstance(document, dict) and "specversion" in document


def is_eventbridge_event(document: object) -> bool:
    """Return whether a document looks like an event delivered by an EventBridge rule, even an invalid one."""
    return isinstance(document, dict) and {"detail-type", "detail"} <= document.keys()


def read_cloud_event(document: dict[str, Any], text: str, foreign: ForeignMessages) -> dict[str, Any]:
    """Convert a CloudEvent in the structured JSON format. ``text`` is the raw JSON of ``document``."""
    event = Fields(document)
    if not str(event.first("specversion")).startswith("1."):
        raise UnsupportedVersion("specversion: this consumer reads CloudEvents 1.0. Fix: send that version")
    event_id = _required(event, "id")
    source = _required(event, "source")
    data = _data(document, text)
    escaped_source = source.replace("%", "%25").replace("#", "%23")
    fields = {
        **_content(data, foreign),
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


def read_eventbridge_event(document: dict[str, Any], text: str, foreign: ForeignMessages) -> dict[str, Any]:
    """Convert an EventBridge event. Each put gets a new ID, so that of a nested CloudEvent or claim wins."""
    event = Fields(document)
    detail_text = member_text(text, "detail")
    if is_cloud_event(document["detail"]):
        return read_cloud_event(document["detail"], detail_text, foreign)
    fields = {
        "messageId": _required(event, "id"),
        "eventType": spellings.type_of_standard_event(_required(event, "detail-type")),
        "occurredAt": spellings.time(event.first("time")),
        "domainRef": {"source": _required(event, "source")},
    }
    detail = Fields(document["detail"])
    reference = reference_in(detail)
    if reference is None or _event_id_in(detail) is None:
        return fields | _content(Inline(content_type=_JSON, body=detail_text), foreign)
    event_type = spellings.event_type(detail.first("eventType"))  # a field named `type` doesn't override detail-type
    claim = read_claim(detail, reference, foreign) | {"eventType": event_type}
    return fields | {name: value for name, value in claim.items() if value is not None}


def _required(event: Fields, name: str) -> str:
    value = event.identifier(name)
    if not isinstance(value, str):
        raise InvalidEnvelope(f"{name}: expected a string. Fix: send it with each event")
    return value


def _data(document: dict[str, Any], text: str) -> Inline:
    event = Fields(document)
    content_type = event.first("datacontenttype")
    data = document.get("data")
    encoded = document.get("data_base64")
    if encoded and data is not None:
        raise InvalidEnvelope("data, data_base64: a CloudEvent can have only one of the two. Fix: leave one out")
    if not encoded and data is None and event.first("dataref") is not None:
        raise UnverifiedPayload("dataref: has no size and no SHA-256. Fix: send a claim as data")
    if encoded is not None and data is None:
        return inline_of(_from_base64(encoded), content_type or "application/octet-stream")
    if content_type is None or _is_json(str(content_type)) or not isinstance(data, str | None):
        return Inline(content_type=content_type or _JSON, body=member_text(text, "data"))
    return Inline(content_type=content_type, body=data or "")


def _from_base64(encoded: object) -> bytes:
    if isinstance(encoded, str):
        with suppress(ValueError):
            return base64.b64decode("".join(encoded.split()), validate=True)
    raise InvalidEnvelope("data_base64: expected Base64. Fix: use the standard alphabet, with padding")


def _is_json(content_type: str) -> bool:
    return content_type.partition(";")[0].strip().lower().endswith(("/json", "+json"))


def _content(data: Inline, foreign: ForeignMessages) -> dict[str, Any]:
    """Return the payload and tenant fields for an event's data, which may be a claim."""
    if quoted := _quoted_claim(data, foreign):
        return quoted
    document = parsed(data.body)
    if is_pointer(document):
        raise UnverifiedPayload("the event contains an Extended Client pointer. Fix: send a claim with a SHA-256")
    fields = Fields(document)
    tenant = {"tenantId": fields.identifier("tenantId")}
    reference = reference_in(fields)
    if reference is None:
        return tenant | payload_document(data)
    return tenant | {"payloadRef": _read_reference(fields, reference, foreign)}


def _quoted_claim(data: Inline, foreign: ForeignMessages) -> dict[str, Any] | None:
    """Read a claim that is double-encoded as a JSON string, as AWS's messaging library for .NET encodes all data."""
    if not data.body.startswith('"'):
        return None
    try:
        fields = Fields(parsed(json.loads(data.body)))
    except ValueError:  # plain text that happens to begin with a quotation mark
        return None
    reference = reference_in(fields)
    if reference is None:
        return None
    claim = _read_reference(fields, reference, foreign) | {QUOTED_SHA256: data.sha256}
    return {"payloadRef": claim, QUOTED_TENANT: fields.identifier("tenantId")}


# --- The other fields, such as a CloudEvent's source -----------------------------------------------------------------

_SUBJECT: Final = "Subject"


def beside_payload(delivery: Delivery, envelope: Envelope) -> tuple[dict[str, Any], Mapping[str, MessageAttribute]]:
    """Return the body's fields that are neither payload nor claim, and the attributes, from inside any SNS wrapper."""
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
            return _without_claim(unknown_fields(document, envelope))
        case dict() if isinstance(envelope.payload, Claim):
            return _without_claim(document)
        case _:  # a decoder extracted the payload from this document
            return {}


def _in_event(event: Mapping[str, Any], envelope: Envelope, *, content: tuple[str, ...]) -> dict[str, Any]:
    """Return an event's fields. Of those in ``content``, only what lies beside a claim or a nested payload is kept."""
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
        return parsed(_from_base64(value).decode(errors="replace"))
    return parsed(value)
