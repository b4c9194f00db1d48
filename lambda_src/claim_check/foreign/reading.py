"""Detects a message's format, and reads it.

The formats are tried in this order:

1. This library's envelope, or a pointer with an Extended Client attribute.
2. The consumer's own decoder.
3. A CloudEvent or an EventBridge event (`events`), or a hand-written claim (`claims`), if the consumer detects them.
4. `plain_json`, if the consumer has an ``id_field``, or else a plain body, unless it's a known kind of pointer.

Whatever the format, `claim_check.consume.acceptance` then checks the tenant, event type, bucket, and key.
"""

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

from claim_check.errors import InvalidEnvelope, PermanentError
from claim_check.foreign import extended_client
from claim_check.foreign.claims import EVENT_IDS, PARTS, SIZES, read_claim, reference_in
from claim_check.foreign.envelopes import envelope_of
from claim_check.foreign.events import is_cloud_event, is_eventbridge_event, read_cloud_event, read_eventbridge_event
from claim_check.foreign.extended_client import Found, Received, is_envelope, is_marked, is_pointer, parsed, unwrapped
from claim_check.foreign.spellings import BYTE_ORDER_MARK, Fields
from claim_check.messages.delivery import Delivery
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import from_document, to_document
from claim_check.settings import ForeignMessages
from claim_check.spec.wire_format import ATTRIBUTE_DEAD_LETTERED, ATTRIBUTE_NODE_POINTER, DECODED, ENVELOPE_VERSION
lazy from claim_check.foreign.decoder import Translate
lazy from claim_check.foreign.plain_json import read_plain_json


def read(delivery: Delivery, foreign: ForeignMessages, translate: Translate | None = None) -> Found:
    """Read a message of any format, raw or wrapped by SNS. A `PermanentError` names a field, but never quotes it."""
    received = unwrapped(delivery)
    if is_marked(received):
        return extended_client.read(received, foreign)
    envelope = _own_envelope(received.document)
    if envelope is None and translate is not None:
        envelope = translate(received)
    if envelope is None:
        try:
            envelope = _common_format(received, foreign)
        except RecursionError:
            raise InvalidEnvelope("body: nested too deeply") from None
    if envelope is None:
        return extended_client.read(received, foreign)
    return Found(envelope)


def for_decoder(delivery: Delivery) -> Received | None:
    """Return the message that `read` would pass to a decoder, or None if it wouldn't call the decoder."""
    try:
        received = unwrapped(delivery)
    except PermanentError:
        return None
    if is_marked(received) or _own_envelope(received.document) is not None:
        return None
    return received


def _own_envelope(document: object) -> Envelope | None:
    """Return the document as an envelope, or None if it isn't a valid one.

    This doesn't raise, because other producers use the same field names. The caller reports an invalid envelope only
    after it has tried every other format.
    """
    if is_envelope(document):
        with suppress(PermanentError):
            return from_document(document, binary=True)
    return None


def _is_later_envelope(document: Any) -> bool:
    return is_envelope(document) and "messageId" in document and document.get("v") not in (None, ENVELOPE_VERSION)


def _common_format(received: Received, foreign: ForeignMessages) -> Envelope | None:
    if received.body.startswith(BYTE_ORDER_MARK):
        body = received.body.removeprefix(BYTE_ORDER_MARK)
        received = replace(received, body=body, document=parsed(body))
    _refuse_node_pointer(received, foreign)
    if received.document is None and not foreign.takes_plain_bodies:
        _refuse_malformed_json(received.body)
    fields = _event(received, foreign) if foreign.detects_formats else None
    if fields is None:
        fields = _claim(received.document, foreign)
    if fields is None and foreign.id_field and not (is_envelope(received.document) or is_pointer(received.document)):
        fields = read_plain_json(received.document, received.body, foreign.id_field)
        foreign = replace(foreign, tenant_id=foreign.default_tenant, event_type=foreign.event_type or "Message")
    return None if fields is None else envelope_of(fields, received, foreign)


def _event(received: Received, foreign: ForeignMessages) -> Mapping[str, Any] | None:
    document = received.document
    if is_cloud_event(document):
        return read_cloud_event(document, received.body, foreign)
    if not is_eventbridge_event(document):
        return None
    if _own_envelope(document["detail"]) is not None:  # our own envelope, sent through a rule without an input path
        return dict(document["detail"])
    if _is_later_envelope(document["detail"]):
        from_document(document["detail"])  # raises UnsupportedVersion
    return read_eventbridge_event(document, received.body, foreign)


def _claim(document: Any, foreign: ForeignMessages) -> Mapping[str, Any] | None:
    message = Fields(document)
    reference = reference_in(message)
    if reference is None:
        return None
    in_senders_bucket = str(reference.first("bucket")) in foreign.bucket_names
    if is_envelope(document):
        # This shape is never accepted as a plain body, so it's read as a claim even without `detect_formats=True`.
        is_ours = _is_later_envelope(document) or ("messageId" in document and not in_senders_bucket)
        if is_ours or foreign.detect_formats is False:
            return None
    elif not foreign.detects_formats:
        if in_senders_bucket:
            raise InvalidEnvelope(
                "body: a claim for a payload in one of the foreign buckets, which is never treated as a plain body. "
                "Fix: set detect_formats=True in ForeignMessages, or read it with decode"
            )
        return None
    return read_claim(message, reference, foreign)


def _refuse_malformed_json(body: str) -> None:
    if not body.lstrip().startswith("{"):
        return
    try:
        json.loads(body)
    except json.JSONDecodeError as error:
        raise InvalidEnvelope(f"body: not JSON, at line {error.lineno}, column {error.colno}") from None
    except ValueError:
        raise InvalidEnvelope("body: has a number with too many digits") from None


def _refuse_node_pointer(received: Received, foreign: ForeignMessages) -> None:
    attribute = received.attributes.get(ATTRIBUTE_NODE_POINTER)
    if attribute is None:
        return
    bucket = str(attribute.value).removeprefix("(").partition(")")[0]
    if foreign.detects_formats or bucket in foreign.bucket_names:
        raise InvalidEnvelope(
            f"attribute {ATTRIBUTE_NODE_POINTER}: a pointer from sqs-extended-client for Node.js, which has no size "
            "and no SHA-256. Fix: send a claim that has both"
        )


# --- A decoder's result on a dead letter -----------------------------------------------------------------------------


def record_of(delivery: Delivery, translate: Translate) -> dict[str, Any] | None:
    """Return a decoder's result or error as JSON, or None if a consumer wouldn't call it for this message.

    A dead letter carries this record, because the CLI can't run the decoder's code. A consumer never reads it: it
    decodes a redriven message again, so a corrected decoder takes effect.
    """
    received = for_decoder(delivery)
    if received is None:
        return None
    try:
        envelope = translate(received)
    except PermanentError as error:
        return {"error": str(error)}
    return {"envelope": None if envelope is None else to_document(envelope)}


def recorded_translator(delivery: Delivery) -> Translate | None:
    """Return a replay of `record_of`, or None if SQS itself moved the message, or the record didn't fit."""
    record = delivery.noted(ATTRIBUTE_DEAD_LETTERED).get(DECODED)
    if not isinstance(record, dict):
        return None

    def translate(_: object) -> Envelope | None:
        if "error" in record:
            raise InvalidEnvelope(str(record["error"]))
        document = record.get("envelope")
        return None if document is None else from_document(document, binary=True)

    return translate


def without_record(delivery: Delivery) -> Delivery:
    """Return a dead letter for display, without its record, which can contain an object key or a payload."""
    reason = dict(delivery.noted(ATTRIBUTE_DEAD_LETTERED))
    if reason.pop(DECODED, None) is None:
        return delivery
    attribute = replace(delivery.attributes[ATTRIBUTE_DEAD_LETTERED], value=json.dumps(reason, separators=(",", ":")))
    return replace(delivery, attributes={**delivery.attributes, ATTRIBUTE_DEAD_LETTERED: attribute})


# --- Errors in the producer's own words ------------------------------------------------------------------------------

_IN_CLAIM: Final = {
    "bucket": ("bucket",),
    "key": ("key",),
    "versionId": ("versionId",),
    "sha256": ("sha256",),
    "contentType": ("contentType",),
    "contentLength": SIZES,
    "uncompressedLength": ("uncompressedLength", *SIZES),
    "compression": ("compression",),
}
_BESIDE_CLAIM: Final = {
    "messageId": (*EVENT_IDS, "id"),
    "eventType": ("eventType", "type"),
    **{
        name: (name,)
        for name in ("idempotencyKey", "eventVersion", "tenantId", "correlationId", "occurredAt", "publishedAt")
    },
    "domainRef": ("domainRef",),
}
_IN_CLOUD_EVENT: Final = {
    "messageId": ("id",),
    "idempotencyKey": ("source",),
    "eventType": ("type",),
    "occurredAt": ("time",),
    "correlationId": ("correlationid",),
    "tenantId": ("tenantid",),
    "contentType": ("datacontenttype",),
    "body": ("data",),
}
_IN_EVENTBRIDGE: Final = {"messageId": ("id",), "eventType": ("detail-type",), "occurredAt": ("time",)}

_FIX: Final = "Fix: correct it in the producer, or read the message with ForeignMessages(decode=…)"


def as_spelled(error: PermanentError, delivery: Delivery) -> PermanentError:
    """Return an error about an envelope field, with the name that the field has in the message, and a fix."""
    field, _, problem = str(error).partition(": ")
    try:
        body = unwrapped(delivery).body
    except PermanentError:
        return error
    document = parsed(body.removeprefix(BYTE_ORDER_MARK))
    path = next(_paths(document, field.removeprefix("payloadRef."), ""), None)
    if path is None or not problem:
        return error
    if isinstance(error, InvalidEnvelope) and "Fix:" not in problem:
        problem += f". {_FIX}"
    return type(error)(f"{path}: {problem}")


def _paths(document: object, field: str, prefix: str) -> Iterator[str]:
    """Yield the paths in the message that could have supplied an envelope field, in order of precedence."""
    if not isinstance(document, dict):
        return
    if is_cloud_event(document):
        yield from _spelled(document, _IN_CLOUD_EVENT.get(field, ()), prefix)
        yield from _in_claim(document.get("data"), field, f"{prefix}data.")
    elif is_eventbridge_event(document):
        detail = document["detail"]
        if is_cloud_event(detail):
            yield from _paths(detail, field, "detail.")
            return
        if Fields(detail).first(*EVENT_IDS) is None or (field == "eventType" and Fields(detail).first(field) is None):
            yield from _spelled(document, _IN_EVENTBRIDGE.get(field, ()), prefix)
        yield from _in_claim(detail, field, "detail.")
        yield from _spelled(document, _IN_EVENTBRIDGE.get(field, ()), prefix)
    else:
        yield from _in_claim(document, field, prefix)


def _in_claim(document: object, field: str, prefix: str) -> Iterator[str]:
    if isinstance(document, str):
        document = parsed(document)
    if field in _IN_CLAIM:
        fields = Fields(document)
        for part in PARTS:
            yield from _spelled(fields.first(part), _IN_CLAIM[field], f"{prefix}{fields.spelling(part)}.")
    yield from _spelled(document, (_IN_CLAIM | _BESIDE_CLAIM).get(field, ()), prefix)


def _spelled(document: object, names: tuple[str, ...], prefix: str) -> Iterator[str]:
    if name := Fields(document).spelling(*names):
        yield prefix + name
