"""Detects a message's format, and reads it.

The formats are tried in this order:

1. This library's envelope, or a pointer with an Extended Client attribute.
2. The consumer's own decoder.
3. A CloudEvent, an EventBridge event, or a hand-written claim, if the consumer detects these formats.
4. A plain body, unless it's a known kind of pointer.

Whatever the format, `claim_check.consume.acceptance` then checks the tenant, event type, bucket, and key.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from claim_check.errors import InvalidEnvelope, PermanentError
from claim_check.foreign import events, extended_client
from claim_check.foreign.claims import read_claim, reference_in
from claim_check.foreign.envelopes import envelope_of
from claim_check.foreign.extended_client import Found, Received, is_envelope, is_marked, parsed, unwrapped
from claim_check.foreign.json_text import BYTE_ORDER_MARK, Fields
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import from_document
from claim_check.spec.wire_format import ATTRIBUTE_NODE_POINTER, ENVELOPE_VERSION

if TYPE_CHECKING:
    from claim_check.foreign.decoder import Translate
    from claim_check.messages.delivery import Delivery
    from claim_check.settings import ForeignMessages


def read(delivery: Delivery, foreign: ForeignMessages, translate: Translate | None = None) -> Found:
    """Read a message of any format, raw or wrapped by SNS.

    Raises:
        PermanentError: The message can't be read. The error names the field but never quotes its content.
    """
    received = unwrapped(delivery)
    if is_marked(received):
        return extended_client.read_received(received, foreign)
    envelope = _own_envelope(received.document)
    if envelope is None and translate is not None:
        envelope = translate(received)
    if envelope is None:
        try:
            envelope = _common_format(received, foreign)
        except RecursionError:
            raise InvalidEnvelope("body: nested too deeply") from None
    if envelope is None:
        return extended_client.read_received(received, foreign)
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
    return None if fields is None else envelope_of(fields, received, foreign)


def _event(received: Received, foreign: ForeignMessages) -> Mapping[str, Any] | None:
    document = received.document
    if events.is_cloud_event(document):
        return events.read_cloud_event(document, received.body, foreign)
    if not events.is_eventbridge_event(document):
        return None
    if _own_envelope(document["detail"]) is not None:  # our own envelope, sent through a rule without an input path
        return dict(document["detail"])
    if _is_later_envelope(document["detail"]):
        from_document(document["detail"])  # raises UnsupportedVersion
    return events.read_eventbridge_event(document, received.body, foreign)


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
