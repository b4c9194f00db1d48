"""Records a decoder's result on a dead-lettered message, because the CLI can't run the decoder's code.

A consumer never reads this record. It decodes a redriven message again, so a corrected decoder takes effect.
"""

from __future__ import annotations

import json
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from claim_check.errors import InvalidEnvelope, PermanentError
from claim_check.foreign.reading import for_decoder
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import from_document, to_document
from claim_check.spec.wire_format import ATTRIBUTE_DEAD_LETTERED, DECODED

if TYPE_CHECKING:
    from claim_check.foreign.decoder import Translate
    from claim_check.messages.delivery import Delivery


def record_of(delivery: Delivery, translate: Translate) -> dict[str, Any] | None:
    """Run the user's custom message decoder, ``translate``, and return its result or error as a JSON document.

    Return None if a consumer wouldn't call the decoder for this message. For example, a message in this library's own
    format needs no decoder.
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
    """Return a stand-in for the custom decoder, which replays the result recorded on a dead-lettered message.

    Return None if no result was recorded. That happens if SQS itself moved the message to the dead-letter queue, or if
    adding the result would have made the message too large to send.
    """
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
    """Return a copy of a dead-lettered message for display, without the output of the user's custom message decoder.

    The consumer saves that output in the ``deadLettered`` message attribute. The output is removed because it can
    contain an object key or a payload.
    """
    reason = dict(delivery.noted(ATTRIBUTE_DEAD_LETTERED))
    if reason.pop(DECODED, None) is None:
        return delivery
    attribute = replace(delivery.attributes[ATTRIBUTE_DEAD_LETTERED], value=json.dumps(reason, separators=(",", ":")))
    return replace(delivery, attributes={**delivery.attributes, ATTRIBUTE_DEAD_LETTERED: attribute})
