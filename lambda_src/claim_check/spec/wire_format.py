"""Constants of the message format: envelope versions, message attribute names, and reserved values."""

import re
from collections.abc import Mapping
from typing import Final, Literal

ENVELOPE_VERSION: Final = 1

COMPRESSED_ENVELOPE_VERSION: Final = 2
"""The envelope version for compressed payloads, so that consumers that can't decompress them reject the message."""

Compression = Literal["gzip"]
"""How a payload is compressed in S3."""

GZIP: Final = "gzip"

TEST_PREFIX: Final = "claim-check:test:"
"""The idempotency key prefix of ``claim-check verify`` events. Consumers process them without calling the handler."""

FILE_DROPPED: Final = "FileDropped"
"""The default event type for files that arrive through ``load_from``."""

ATTRIBUTE_EVENT_TYPE: Final = "eventType"

ATTRIBUTE_TENANT_ID: Final = "tenantId"

EVENT_SOURCE: Final = "claim-check"
"""The ``Source`` of events published to EventBridge. Each event's ``Detail`` is an envelope."""

ATTRIBUTE_DEAD_LETTERED: Final = "deadLettered"
"""The JSON attribute added to a dead-lettered message: errorCode, at, sourceQueue, originalMessageId, and attempts."""

ATTRIBUTE_REDRIVE: Final = "redrive"
"""The attribute that ``claim-check dlq redrive`` sets, to distinguish redriven messages from new ones."""

ORIGINAL_MESSAGE_ID: Final = "originalMessageId"
"""The field of `ATTRIBUTE_DEAD_LETTERED` that holds the SQS ID of the message that was dead-lettered."""

FIRST_MESSAGE_ID: Final = "firstMessageId"
"""The field of `ATTRIBUTE_DEAD_LETTERED` that holds the first SQS ID of a message dead-lettered more than once."""

DECODED: Final = "decoded"
"""The field of `ATTRIBUTE_DEAD_LETTERED` that holds the output of the consumer's decoder. See `foreign.reading`."""

DROPPED_VALUES: Final = "droppedValues"
"""The field of `ATTRIBUTE_DEAD_LETTERED` or `ATTRIBUTE_REDRIVE` that holds the attributes that made room for it."""

REDRIVE_ROUND: Final = "round"
"""The field of `ATTRIBUTE_REDRIVE` that counts how often the message has been redriven, including this time."""

REDRIVE_RUN: Final = "run"
"""The field of `ATTRIBUTE_REDRIVE` that identifies the redrive run in logs."""

REDRIVE_RERUN: Final = "rerun"
"""The field of `ATTRIBUTE_REDRIVE` that is true in a message from ``claim-check inbox rerun``, and in its copies."""

REDRIVE_SKIPPED: Final = "skipped"
"""The field of `ATTRIBUTE_REDRIVE` that is true in the rerun of a skipped event, which no handler has completed."""

REPLACEMENT: Final = "claimCheckReplacement"
"""The envelope field that ``dlq replace`` adds. It's `{}`, or holds `ORIGINAL` or a dropped file's ``payloadRef``."""

ORIGINAL: Final = "original"
"""The field for the bucket and key of a replaced payload in another producer's bucket. Only operator tools read it."""

ATTRIBUTE_CLAIM_CHECK: Final = "claimCheck"
"""In the Extended Client format, the attribute that holds an inline payload's envelope as JSON, minus the payload."""

ATTRIBUTE_TRACEPARENT: Final = "traceparent"
"""The attribute that holds the W3C trace context of the span that created the message."""

RESERVED_ATTRIBUTES: Final = frozenset(
    {ATTRIBUTE_EVENT_TYPE, ATTRIBUTE_TENANT_ID, ATTRIBUTE_DEAD_LETTERED, ATTRIBUTE_REDRIVE, ATTRIBUTE_CLAIM_CHECK}
)

ATTRIBUTE_PAYLOAD_SIZE: Final = "ExtendedPayloadSize"

ATTRIBUTE_LEGACY_PAYLOAD_SIZE: Final = "SQSLargePayloadSize"

FOREIGN_ATTRIBUTES: Final = frozenset({ATTRIBUTE_PAYLOAD_SIZE, ATTRIBUTE_LEGACY_PAYLOAD_SIZE})
"""The attributes that mark a message as an S3 pointer for Amazon's Extended Clients. They hold the size in bytes."""

ATTRIBUTE_NODE_POINTER: Final = "S3MessageBodyKey"
"""The attribute in which the Node.js sqs-extended-client stores its S3 pointer, as ``(bucket)key``."""

ENDPOINT: Final = "webhook.endpoint"
"""The ``domain_ref`` key that holds the endpoint's ID in a webhook delivery. See `is_webhook_delivery`."""

STORED: Final = "webhook.stored"
"""The ``domain_ref`` key that marks a webhook delivery whose inline body is a claim for a payload in S3."""

FOR_ALL_ENDPOINTS: Final = "forAllEndpoints"
"""The envelope field that marks an ordinary event whose fields happen to look like those of a webhook delivery."""

_DELIVERY_ID: Final = re.compile("[0-9a-f]{64}")


class OrdinaryDomainRef(dict[str, str | int]):
    """A ``domain_ref`` whose ``webhook.*`` keys are the publisher's data, even if its event looks like a delivery.

    Its envelope is marked with `FOR_ALL_ENDPOINTS`.
    """


def is_webhook_delivery(message_id: str | None, idempotency_key: str | None, domain_ref: Mapping[str, object]) -> bool:
    """Return whether a message is a delivery to one endpoint. If not, any ``webhook.*`` keys are the publisher's."""
    if ENDPOINT not in domain_ref or message_id is None or isinstance(domain_ref, OrdinaryDomainRef):
        return False
    return idempotency_key in {None, message_id} and _DELIVERY_ID.fullmatch(message_id) is not None


def ordinary_domain_ref(
    message_id: str | None, idempotency_key: str | None, domain_ref: Mapping[str, str | int]
) -> dict[str, str | int]:
    """Copy a publisher's ``domain_ref`` for its envelope, so that the event can't pass for a webhook delivery."""
    looks_like_delivery = is_webhook_delivery(message_id, idempotency_key, domain_ref)
    return OrdinaryDomainRef(domain_ref) if looks_like_delivery else dict(domain_ref)
