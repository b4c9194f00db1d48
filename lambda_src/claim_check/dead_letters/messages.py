"""Reads the reason that a message was dead-lettered, and builds the copy that a redrive sends.

The copy's deduplication ID is derived from the message ID that SQS assigned, because anyone who can send to the DLQ can
forge everything else about a message. If a copy had another message's deduplication ID, SQS would acknowledge the copy
without delivering it, and the redrive would then delete the original.
"""

import hashlib
import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final

from claim_check.consume.dead_lettering import attribute_choices
from claim_check.messages.delivery import Delivery, OutgoingMessage, is_sqs_id, reason_attributes
from claim_check.messages.json_fields import format_time
from claim_check.spec.limits import SQS_MAX_MESSAGE_BYTES
from claim_check.spec.wire_format import (
    ATTRIBUTE_REDRIVE,
    FIRST_MESSAGE_ID,
    ORIGINAL_MESSAGE_ID,
    REDRIVE_RERUN,
    REDRIVE_ROUND,
    REDRIVE_RUN,
    REDRIVE_SKIPPED,
)

_QUEUE_NAME: Final = re.compile(r"[\w-]{1,75}(\.fifo)?|[\w-]{76,80}|", re.ASCII)
"""Matches a valid SQS queue name, or the empty string that's recorded when the source queue isn't known."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadLetterReason:
    """The content of the `deadLettered` attribute, which the consumer adds when it dead-letters a message."""

    error_code: str
    source_queue: str
    original_message_id: str
    attempts: int


def dead_letter_reason(delivery: Delivery) -> DeadLetterReason | None:
    """Return why a message was dead-lettered, or None if SQS moved it or its attribute is malformed."""
    noted = _noted_reason(delivery)
    code, queue, identity = (noted.get(name) for name in ("errorCode", "sourceQueue", ORIGINAL_MESSAGE_ID))
    if not (isinstance(code, str) and isinstance(queue, str) and _QUEUE_NAME.fullmatch(queue) and is_sqs_id(identity)):
        return None
    attempts = noted.get("attempts")
    return DeadLetterReason(
        error_code=code,
        source_queue=queue,
        original_message_id=identity,
        attempts=attempts if isinstance(attempts, int) else 0,
    )


def original_message_id(delivery: Delivery) -> str:
    """Return the SQS message ID that a dead-lettered message had in its source queue."""
    noted = _noted_reason(delivery).get(ORIGINAL_MESSAGE_ID)
    return noted if is_sqs_id(noted) else delivery.sqs_message_id


def _noted_reason(delivery: Delivery) -> Mapping[str, Any]:
    names = reason_attributes(delivery.attributes)
    return delivery.noted(names[0]) if names else {}


def redriven_copy(
    delivery: Delivery,
    *,
    reason: str,
    run: str,
    now: float,
    fifo: bool,
    rerun: bool = False,
    skipped: bool = False,
    max_bytes: int = SQS_MAX_MESSAGE_BYTES,
) -> OutgoingMessage:
    """Build the copy of a dead-lettered message that a redrive sends.

    The body, attributes, trace header, and group come from the original. The `redrive` attribute replaces
    `deadLettered`, so the copy stays within SQS's limit on attributes. The new attribute is shortened or left out if
    the copy would exceed ``max_bytes``, the destination queue's size limit.
    """
    number = delivery.redrive_round + 1
    redrive = {
        REDRIVE_ROUND: number,
        REDRIVE_RUN: run,
        "at": format_time(datetime.fromtimestamp(now, UTC)),
        "reason": reason,
        ORIGINAL_MESSAGE_ID: original_message_id(delivery),
        FIRST_MESSAGE_ID: delivery.first_message_id,
    }
    if rerun or delivery.is_rerun:
        redrive[REDRIVE_RERUN] = True
    if (rerun and skipped) or (delivery.is_rerun and not delivery.was_completed):
        redrive[REDRIVE_SKIPPED] = True
    return OutgoingMessage(
        body=delivery.body,
        attributes=attribute_choices(delivery, ATTRIBUTE_REDRIVE, redrive, max_bytes=max_bytes)[0],
        group_id=delivery.group_id,
        deduplication_id=redrive_deduplication_id(delivery.sqs_message_id, number) if fifo else None,
        trace_header=delivery.trace_header,
    )


def redrive_deduplication_id(sqs_message_id: str, number: int) -> str:
    """Return the deduplication ID for a redriven copy of a message.

    The ID differs from those of the original and of earlier copies, but stays the same if the send is retried. It's
    based on the SQS message ID, which no sender can choose, so a sender can't make SQS discard a different message.
    """
    wanted = f"{sqs_message_id}#{number}"
    return wanted if is_sqs_id(wanted) else hashlib.sha256(wanted.encode()).hexdigest()
