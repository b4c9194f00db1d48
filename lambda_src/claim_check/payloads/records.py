"""Finds the envelope in an SQS record, for a function or a polling loop that isn't a pipeline's consumer."""

from typing import Any, Final

from claim_check.errors import InvalidEnvelope, UnverifiedPayload
from claim_check.foreign import extended_client
from claim_check.messages.delivery import Delivery, from_api, from_lambda
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import from_document
from claim_check.settings import ForeignMessages

_NOT_OURS: Final = (
    "body: not a message from a Producer. Fix: open a bare claim with open(Claim.from_json(body)). If the producer "
    "uses the extended-client format, receive its messages with MessageAttributeNames=['All']"
)

# A record that was written by hand for a test may have only a body.
_API_DEFAULTS: Final = {"MessageId": "-", "ReceiptHandle": "-"}
_LAMBDA_DEFAULTS: Final = {"eventSource": "aws:sqs", "messageId": "-", "receiptHandle": "-"}


def envelope_in(record: Any) -> Envelope:
    """Decode a record from a Lambda event, Powertools, or ``receive_message``, in any format that a producer writes."""
    received = extended_client.unwrapped(_delivery(record))
    if extended_client.is_marked(received):
        try:
            return extended_client.read(received, ForeignMessages()).envelope
        except UnverifiedPayload:
            raise InvalidEnvelope(
                "body: a pointer from an Extended Client, which has no checksum. Fix: read it with that client"
            ) from None
    match received.document:
        case {"detail-type": _, "detail": document} | document if extended_client.is_envelope(document):
            return from_document(document)
    raise InvalidEnvelope(_NOT_OURS)


def _delivery(record: Any) -> Delivery:
    match getattr(record, "raw_event", record):  # Powertools' SQSRecord wraps Lambda's dict
        case {"Body": str()} as message:
            return from_api({**_API_DEFAULTS, **message}, queue="")
        case {"body": str()} as fields if delivery := from_lambda({**_LAMBDA_DEFAULTS, **fields}):
            return delivery
    raise TypeError(
        f"record: a {type(record).__name__} that isn't one SQS message. Fix: pass an item of Lambda's "
        "event['Records'], an SQSRecord from Powertools, or an item of receive_message()['Messages']"
    )
