"""Names in the messages: the versions of the envelope, and the message attributes beside it."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final, Literal

ENVELOPE_VERSION: Final = 1

COMPRESSED_ENVELOPE_VERSION: Final = 2
"""Version of an envelope whose payload is compressed, so that a consumer that cannot read it rejects it."""

Compression = Literal["gzip"]
"""How a payload is compressed in S3."""

GZIP: Final = "gzip"

TEST_PREFIX: Final = "claim-check:test:"
"""How the idempotency keys of `claim-check verify` begin: consumers do all but call the handler for them."""

FILE_DROPPED: Final = "FileDropped"
"""Event type of the files of ``load_from``, unless it names another."""

ATTRIBUTE_EVENT_TYPE: Final = "eventType"

ATTRIBUTE_TENANT_ID: Final = "tenantId"

EVENT_SOURCE: Final = "claim-check"
"""Source of the events on an event bus, whose details are envelopes."""

ATTRIBUTE_DEAD_LETTERED: Final = "deadLettered"
"""One JSON value on the copy in a DLQ: errorCode, at, sourceQueue, originalMessageId, attempts."""

FORMER_ATTRIBUTE_DEAD_LETTERED: Final = "parked"
"""What version 0.1 had for `ATTRIBUTE_DEAD_LETTERED`. It is not reserved: see `messages.delivery.reason_attributes`."""

ATTRIBUTE_REDRIVE: Final = "redrive"
"""Set by the redrive command, to distinguish replayed work from new work."""

ORIGINAL_MESSAGE_ID: Final = "originalMessageId"
"""Field of `ATTRIBUTE_DEAD_LETTERED`: SQS's ID of the message that was dead-lettered."""

FIRST_MESSAGE_ID: Final = "firstMessageId"
"""Field of `ATTRIBUTE_DEAD_LETTERED`, from the second dead-lettering on: SQS's ID of the first delivery."""

DECODED: Final = "decoded"
"""Field of `ATTRIBUTE_DEAD_LETTERED`: what the consumer's decoder made of the message. See `foreign.records`."""

REDRIVE_ROUND: Final = "round"
"""Field of `ATTRIBUTE_REDRIVE`: how often the message was redriven, this time included."""

REDRIVE_RUN: Final = "run"
"""Field of `ATTRIBUTE_REDRIVE`: which redrive sent it, for logs."""

ATTRIBUTE_CLAIM_CHECK: Final = "claimCheck"
"""In the Extended Client's format: the envelope of an inline payload, as one JSON value, without the payload itself."""

ATTRIBUTE_TRACEPARENT: Final = "traceparent"
"""W3C trace context of the span that created the message."""

RESERVED_ATTRIBUTES: Final = frozenset(
    {ATTRIBUTE_EVENT_TYPE, ATTRIBUTE_TENANT_ID, ATTRIBUTE_DEAD_LETTERED, ATTRIBUTE_REDRIVE, ATTRIBUTE_CLAIM_CHECK}
)

ATTRIBUTE_PAYLOAD_SIZE: Final = "ExtendedPayloadSize"

ATTRIBUTE_LEGACY_PAYLOAD_SIZE: Final = "SQSLargePayloadSize"

FOREIGN_ATTRIBUTES: Final = frozenset({ATTRIBUTE_PAYLOAD_SIZE, ATTRIBUTE_LEGACY_PAYLOAD_SIZE})
"""Amazon's Extended Client Libraries read them as the mark of a pointer; the value is the payload's size, bytes."""

ATTRIBUTE_NODE_POINTER: Final = "S3MessageBodyKey"
"""The pointer of sqs-extended-client for Node.js: ``(bucket)key``."""

ENDPOINT: Final = "webhook.endpoint"
"""Domain reference of a message for which `is_webhook_delivery` holds: the ID of its endpoint."""

STORED: Final = "webhook.stored"
"""Domain reference of such a message if its payload is the claim of a payload in S3."""

FOR_ALL_ENDPOINTS: Final = "forAllEndpoints"
"""Field of an envelope that has the fields of such a message by coincidence."""

_DELIVERY_ID: Final = re.compile("[0-9a-f]{64}")


class OrdinaryDomainRef(dict[str, str | int]):
    """The domain reference of an envelope with `FOR_ALL_ENDPOINTS`: all of its names are data of the publisher."""


def is_webhook_delivery(message_id: str | None, idempotency_key: str | None, domain_ref: Mapping[str, object]) -> bool:
    """Whether these fields mark a message for one endpoint of webhooks.

    In every other message, `ENDPOINT` and `STORED` are data of the publisher.
    """
    if ENDPOINT not in domain_ref or message_id is None or isinstance(domain_ref, OrdinaryDomainRef):
        return False
    return idempotency_key in {None, message_id} and _DELIVERY_ID.fullmatch(message_id) is not None
