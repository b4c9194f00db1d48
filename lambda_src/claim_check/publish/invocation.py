"""The JSON request and response of the producer function.

A request looks like this. Only ``tenantId``, ``eventType``, and one payload field are required::

    {"tenantId": "t-1", "eventType": "DocumentUploaded", "payload": {"any": "JSON"},
     "contentType": "application/json", "messageId": "…", "idempotencyKey": "…", "correlationId": "…",
     "eventVersion": 1, "occurredAt": "2026-07-06T10:15:30Z", "domainRef": {"documentId": "doc-789"},
     "attributes": {"priority": "high"}, "groupId": "doc-789", "sensitive": false}

Instead of ``payload``, a request can have ``payloadText`` (any string, sent as UTF-8) or ``payloadBase64``.
"""

import base64
import codecs
from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import datetime
from typing import Any, Final

from claim_check.errors import EventTooLarge, InvalidEvent
from claim_check.messages.event import ID_FIELDS, Event, shown
from claim_check.messages.json_fields import parse_time
from claim_check.messages.payload_kinds import Claim
from claim_check.payloads.source import is_json_type
from claim_check.payloads.text import declared_decoding
from claim_check.publish.sender import Published
from claim_check.serialization.json_encoding import encode_json
from claim_check.spec.limits import KIB, LAMBDA_MAX_REQUEST_BYTES

FIELDS_BYTES: Final = 64 * KIB
"""The space reserved in a request for the fields other than the payload."""

MAX_PAYLOAD_BYTES: Final = (LAMBDA_MAX_REQUEST_BYTES - FIELDS_BYTES) * 3 // 4
"""The largest payload that fits in a Lambda request as Base64, about 4.5 MB."""

FIELDS: Final = {
    "tenantId": "tenant_id",
    "eventType": "event_type",
    "contentType": "content_type",
    "messageId": "message_id",
    "eventVersion": "event_version",
    "correlationId": "correlation_id",
    "idempotencyKey": "idempotency_key",
    "domainRef": "domain_ref",
    "attributes": "attributes",
    "groupId": "group_id",
    "occurredAt": "occurred_at",
}
"""The JSON name of each `Event` field, mapped to its Python name."""

_PAYLOADS: Final = {
    "payload": "application/json",
    "payloadText": "text/plain; charset=utf-8",
    "payloadBase64": "application/octet-stream",
}
"""Fields that may hold the payload, with their default content types."""


def to_event(invocation: object, *, message_id: str) -> Event:
    """Convert the producer function's request to an event.

    ``message_id`` is the default event ID. Pass Lambda's request ID, which stays the same when an asynchronous
    invocation is retried.
    """
    document = read_object(invocation, known=(*FIELDS, *_PAYLOADS, "sensitive"))
    sensitive = document.get("sensitive") or False
    if not isinstance(sensitive, bool):
        raise InvalidEvent("sensitive", shown(sensitive), limit="true or false", fix="leave it out or set it")
    kind, content = _payload(document)
    if len(content) > MAX_PAYLOAD_BYTES:
        raise EventTooLarge(
            kind,
            f"{len(content)} bytes",
            limit=f"up to {MAX_PAYLOAD_BYTES} bytes, the most that fits in Lambda's 6 MiB request as base64",
            fix="publish it in your own process with claim_check.Producer, which streams files of any size",
        )
    defaults = {"tenant_id": "", "event_type": "", "content_type": _PAYLOADS[kind], "message_id": message_id}
    arguments: dict[str, Any] = defaults | event_fields(document)
    event = Event(**arguments, payload=content, sensitive=sensitive)
    if kind == "payload" and isinstance(document[kind], str) and not is_json_type(event.content_type):
        raise InvalidEvent(
            kind,
            f"a string, which would be stored with JSON's quotes and escapes, but contentType is {event.content_type}",
            limit="a JSON value",
            fix="send CSV or other text as payloadText",
        )
    if kind != "payloadBase64":
        _check_charset(content, event.content_type)
    return event


def _check_charset(content: bytes, content_type: str) -> None:
    """Raise `InvalidEvent` if consumers would misread ``content``, which is UTF-8."""
    encoding = declared_decoding(content_type).encoding
    if not content.startswith(codecs.BOM_UTF8) and content.decode(encoding, "replace") != content.decode():
        raise InvalidEvent(
            "contentType",
            f"{shown(content_type)} would make consumers misread the text, which is stored as UTF-8",
            limit="charset=utf-8, or no charset",
            fix="set charset=utf-8, or send the encoded bytes as payloadBase64",
        )


def to_answer(published: Published) -> dict[str, Any]:
    return {
        "messageId": published.message_id,
        "idempotencyKey": published.idempotency_key,
        "sqsMessageId": published.sqs_message_id,
        "delivery": "claim" if isinstance(published.payload, Claim) else "inline",
        "contentLength": published.content_length,
        "sha256": published.sha256,
    }


def read_object(document: object, *, known: Iterable[str]) -> Mapping[str, Any]:
    """Check that a document is a JSON object without unknown fields, so that a misspelled field isn't ignored."""
    if not isinstance(document, Mapping):
        problem = f"of type {type(document).__name__}"
        raise InvalidEvent("body", problem, limit="a JSON object", fix="send the event as one object")
    names = tuple(known)
    if unknown := document.keys() - set(names):
        first = min(str(name) for name in unknown)
        raise InvalidEvent(shown(first), "unknown field", limit=", ".join(names), fix="correct or remove it")
    return document


def event_fields(document: Mapping[str, Any]) -> dict[str, Any]:
    fields = {name: document[given] for given, name in FIELDS.items() if document.get(given) is not None}
    for name in ID_FIELDS:
        if isinstance(fields.get(name), int):  # the client's JSON library may have rounded it
            raise InvalidEvent(name, f"{shown(fields[name])} is not valid", limit="text", fix="send it as a string")
    if "occurred_at" in fields:
        fields["occurred_at"] = _to_time(fields["occurred_at"])
    return fields


def _payload(document: Mapping[str, Any]) -> tuple[str, bytes]:
    given = [name for name in _PAYLOADS if name in document]
    if len(given) > 1:  # many clients write their unset fields as null
        given = [name for name in given if document[name] is not None]
    if len(given) != 1:
        problem = f"{' and '.join(given)} are set" if given else "missing"
        raise InvalidEvent("payload", problem, limit=f"one of {', '.join(_PAYLOADS)}", fix="set exactly one of them")
    (kind,) = given
    value = document[kind]
    if kind == "payload":
        return kind, encode_json(value)
    limit = "well-formed text" if kind == "payloadText" else "base64 with padding, without line breaks"
    if not isinstance(value, str):
        raise InvalidEvent(kind, f"of type {type(value).__name__}", limit=limit, fix="use payload for JSON")
    try:
        if kind == "payloadText":
            return kind, value.encode()
        return kind, base64.b64decode(value, validate=True)
    except ValueError:
        raise InvalidEvent(kind, "cannot be decoded", limit=limit, fix="encode the bytes as payloadBase64") from None


def _to_time(value: object) -> datetime:
    if isinstance(value, str):
        with suppress(ValueError):
            moment = parse_time(value)
            if moment.tzinfo is not None:
                return moment
    raise InvalidEvent(
        "occurredAt",
        f"{shown(value)} is not a timestamp with a time zone",
        limit="RFC 3339, such as 2026-07-06T10:15:30Z",
        fix="add Z or an offset",
    )
