"""Forwards S3 events from EventBridge to a FIFO queue, with one message group for each object.

S3 cannot notify a FIFO queue, and an EventBridge rule has one fixed message group for everything it sends. A
function therefore forwards the events, and derives the group from the object's bucket and key.
"""

import json
from collections.abc import Mapping
from typing import Any

from claim_check.errors import InvalidNotification, PublishError
from claim_check.messages.delivery import MessageQueue, OutgoingMessage
from claim_check.spec.object_keys import ingest_group


def forward(event: Mapping[str, Any], queue: MessageQueue, *, queue_url: str) -> str:
    """Send an event to the queue unchanged, and return its SQS message ID. After an error, Lambda retries it."""
    (result,) = queue.send_batch(queue_url, [to_message(event)])
    if result.sqs_message_id is None:
        raise PublishError(f"SQS did not accept an S3 event: {result.error_code}")
    return result.sqs_message_id


def to_message(event: Mapping[str, Any]) -> OutgoingMessage:
    match event:
        case {"id": str(event_id), "detail": {"bucket": {"name": str(bucket)}, "object": {"key": str(key)}}}:
            return OutgoingMessage(
                body=json.dumps(event, ensure_ascii=True, separators=(",", ":")),
                attributes={},
                group_id=ingest_group(bucket=bucket, key=key),
                deduplication_id=event_id,
            )
    raise InvalidNotification("no id, detail.bucket.name or detail.object.key: not an S3 object event")
