"""Finds the S3 files that dead-lettered messages refer to. Callers must show the object keys only on request."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claim_check_ops.operations.dlq.ingests import DeadLetteredNotification
from claim_check_ops.operations.events.originals import address_of, object_of_message

if TYPE_CHECKING:
    from claim_check.settings import ConsumerSettings
    from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage


def files_of(settings: ConsumerSettings, message: DeadLetteredMessage) -> list[str]:
    """Return the ``s3://bucket/key`` of each file that a message refers to. An S3 notification can have several."""
    if isinstance(message, DeadLetteredNotification):
        return [f"s3://{event.bucket}/{event.key.text}" for event in message.events]
    address = address_of(settings, *object_of_message(message))
    return [] if address is None else [address]
