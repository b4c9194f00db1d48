"""Sends a copy of a message to the dead-letter queue, with the reason in a message attribute.

For the inbox row's part in that, see `claim_check.consume.giving_up`.
"""

import binascii
import json
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final

from claim_check.consume.outcomes import Outcome
from claim_check.errors import ErrorCode, PublishError, Unavailable
from claim_check.messages.delivery import (
    Delivery,
    MessageAttribute,
    MessageQueue,
    OutgoingMessage,
    is_fifo,
    json_attributes,
    reason_attributes,
)
from claim_check.messages.json_fields import format_time
from claim_check.metrics import Metric
from claim_check.spec.limits import KIB, SQS_MAX_ATTRIBUTES, SQS_MAX_MESSAGE_BYTES
from claim_check.spec.wire_format import (
    ATTRIBUTE_DEAD_LETTERED,
    ATTRIBUTE_NODE_POINTER,
    ATTRIBUTE_REDRIVE,
    DECODED,
    FIRST_MESSAGE_ID,
    FOREIGN_ATTRIBUTES,
    ORIGINAL_MESSAGE_ID,
    REDRIVE_RERUN,
    REDRIVE_ROUND,
    REDRIVE_SKIPPED,
    RESERVED_ATTRIBUTES,
)

_NEVER_DROPPED: Final = RESERVED_ATTRIBUTES | FOREIGN_ATTRIBUTES | {ATTRIBUTE_NODE_POINTER}
"""Attributes that a consumer needs to decode a redriven copy."""

_ALWAYS_FITS_BYTES: Final = 1 * KIB
"""The smallest ``MaximumMessageSize`` that a queue can have."""

_DROPPED: Final = "droppedAttributes"
_DROPPED_VALUES: Final = "droppedValues"
_IDS: Final = frozenset(
    {ORIGINAL_MESSAGE_ID, FIRST_MESSAGE_ID, REDRIVE_ROUND, REDRIVE_RERUN, REDRIVE_SKIPPED, _DROPPED}
)


def dropped_attributes(delivery: Delivery) -> dict[str, MessageAttribute]:
    """Recover the message attributes that were removed to stay within the SQS limit of ten attributes.

    Their values are stored as JSON inside the library's dead-letter or redrive attribute.
    """
    dropped: dict[str, MessageAttribute] = {}
    for name in (ATTRIBUTE_DEAD_LETTERED, ATTRIBUTE_REDRIVE):
        if name in delivery.attributes:
            dropped |= json_attributes(delivery.noted(name).get(_DROPPED_VALUES), "type", "value", "value")
    return dropped


def _as_json(attribute: MessageAttribute) -> dict[str, str]:
    value = attribute.value
    if isinstance(value, bytes):
        value = binascii.b2a_base64(value, newline=False).decode()
    return {"type": attribute.data_type, "value": value}


def attribute_choices(
    delivery: Delivery, added: str, content: Mapping[str, Any], *, max_bytes: int = SQS_MAX_MESSAGE_BYTES
) -> list[dict[str, MessageAttribute]]:
    """Return possible sets of attributes for a copy of a message, from the most complete to the smallest.

    The copy keeps the message's attributes, except for an earlier dead-letter reason. The copy also gains a new
    attribute, which is named by ``added`` and holds ``content`` as JSON.

    SQS allows only ten attributes. If the message already has ten, the attribute whose name sorts last moves into the
    JSON to make room. Attributes that are needed to decode the message never move.

    A caller that doesn't know the destination queue's size limit tries the choices in order:

    1. The new attribute holds all of ``content``.
    2. The new attribute omits the output of the consumer's custom message decoder, if ``content`` has that output.
    3. The new attribute holds only the earlier SQS message IDs, the fields that track redrives, and the names of the
       moved attributes.
    4. The new attribute is left out.

    Choices that exceed ``max_bytes`` are skipped, but the smallest choice is always included.
    """
    replaced = {added, *reason_attributes(delivery.attributes)}
    kept = {name: value for name, value in delivery.attributes.items() if name not in replaced}
    excess = max(0, len(kept) - SQS_MAX_ATTRIBUTES + 1)
    dropped = sorted(kept.keys() - _NEVER_DROPPED)[::-1][:excess]
    if dropped:
        content = {**content, _DROPPED: dropped}
    if values := dropped_attributes(delivery) | {name: kept[name] for name in dropped}:
        content = {**content, _DROPPED_VALUES: {name: _as_json(attribute) for name, attribute in values.items()}}
    copied = {name: value for name, value in kept.items() if name not in dropped}
    contents = [content]
    if DECODED in content:
        contents.append({name: value for name, value in content.items() if name != DECODED})
    contents.append({name: value for name, value in content.items() if name in _IDS})
    choices = []
    for fields in contents:
        text = json.dumps(fields, separators=(",", ":"))
        attributes = {**copied, added: MessageAttribute(data_type="String", value=text)}
        if OutgoingMessage(body=delivery.body, attributes=attributes).size <= max_bytes:
            choices.append(attributes)
    return [*choices, kept]


def _dead_letter_copies(
    delivery: Delivery, *, code: str, attempts: int, now: float, fifo: bool, decoded: Mapping[str, Any] | None = None
) -> list[OutgoingMessage]:
    """Build alternative copies of a message for the dead-letter queue, from the largest to the smallest.

    If SQS rejects one copy as too large, the sender tries the next. All copies take their body, attributes, trace
    header, and group from the original. They differ in an added attribute, which says why the message failed. Smaller
    copies shorten or omit that attribute. The log and the inbox row still record the failure.

    On a FIFO queue, the deduplication ID is the original's SQS message ID. The event ID wouldn't work, because an event
    can be dead-lettered twice, and SQS would discard the second copy.
    """
    reason: dict[str, Any] = {
        "errorCode": code,
        "at": format_time(datetime.fromtimestamp(now, UTC)),
        "sourceQueue": delivery.queue,
        ORIGINAL_MESSAGE_ID: delivery.sqs_message_id,
        "attempts": attempts,
    }
    if delivery.first_message_id != delivery.sqs_message_id:
        reason[FIRST_MESSAGE_ID] = delivery.first_message_id
    if decoded is not None:
        reason[DECODED] = decoded
    copy = OutgoingMessage(
        body=delivery.body,
        attributes={},
        group_id=delivery.group_id,
        deduplication_id=delivery.sqs_message_id if fifo else None,
        trace_header=delivery.trace_header,
    )
    choices = attribute_choices(delivery, ATTRIBUTE_DEAD_LETTERED, reason)
    return [replace(copy, attributes=attributes) for attributes in choices]


class DeadLetterSender:
    """Sends copies of failed messages to one dead-letter queue, with the failure reason in a message attribute."""

    def __init__(self, queue: MessageQueue, dlq_url: str) -> None:
        self._queue = queue
        self._dlq_url = dlq_url

    def send(
        self, delivery: Delivery, *, code: str, attempts: int, now: float, decoded: Mapping[str, Any] | None = None
    ) -> None:
        """Send a copy of a failed message to the dead-letter queue. When this returns, SQS has accepted the copy.

        ``decoded`` is the result of the consumer's custom message decoder. The copy includes that result if it fits.

        Raises:
            Unavailable: SQS may or may not have accepted the copy. The next delivery finishes the dead-lettering.
            PublishError: SQS rejected the copy.
        """
        fifo = is_fifo(self._dlq_url)
        *larger, smallest = _dead_letter_copies(
            delivery, code=code, attempts=attempts, now=now, fifo=fifo, decoded=decoded
        )
        for copy in larger:
            try:
                self._send(copy)
            except PublishError:  # SQS has no specific error code for "too large"
                if copy.size <= _ALWAYS_FITS_BYTES:
                    raise
            else:
                return
        self._send(smallest)

    def _send(self, copy: OutgoingMessage) -> None:
        (result,) = self._queue.send_batch(self._dlq_url, [copy])
        if result.sender_fault:
            raise PublishError(f"the dead-letter queue refused the copy: {result.error_code}")
        if result.sqs_message_id is None:
            raise Unavailable(f"the dead-letter queue did not accept the copy: {result.error_code}")


def not_dead_lettered(error: Unavailable | PublishError, *, delay: int) -> tuple[str, Outcome]:
    """Return the error code and the outcome for a message whose dead-lettering failed.

    If SQS rejected the copy, as it does when a permission is missing, the later messages in the FIFO group don't wait,
    because that kind of problem can last for hours.
    """
    if isinstance(error, Unavailable):
        return ErrorCode.UNAVAILABLE, Outcome(Metric.RETRIED, hide_seconds=delay, infrastructure=True)
    return ErrorCode.ACCESS_DENIED, Outcome(Metric.RETRIED, hide_seconds=delay, group_continues=True)
