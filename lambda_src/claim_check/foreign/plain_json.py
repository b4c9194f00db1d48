"""Reads a JSON object that is its own payload, for a consumer with ``ForeignMessages(id_field="orderId")``.

::

    {"orderId": 17, "total": 4200}
"""

from claim_check.errors import InvalidEnvelope
from claim_check.foreign import spellings
from claim_check.foreign.envelopes import JSON, SEND_OR_DECODE, EnvelopeFields, inline_field
from claim_check.foreign.spellings import Fields
from claim_check.messages.json_fields import TEXT_MAX_LENGTH
from claim_check.messages.payload_kinds import Inline


def read_plain_json(document: object, text: str, id_field: str) -> EnvelopeFields:
    """Convert a message that has its ID in ``id_field``. ``text`` is the raw JSON of ``document``."""
    if not isinstance(document, dict):
        raise InvalidEnvelope(f"id_field: the body must be a JSON object with the field {id_field}. {SEND_OR_DECODE}")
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
        "inline": inline_field(Inline(content_type=JSON, body=text)),
    }
