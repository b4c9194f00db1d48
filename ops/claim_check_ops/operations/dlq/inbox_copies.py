"""Reads and saves the message copies that inbox rows keep."""

import json
from collections.abc import Sequence
from dataclasses import replace

from claim_check.errors import LostLease
from claim_check.inbox import Guard, InboxRow, Status
from claim_check.messages.delivery import Delivery, MessageAttribute, queue_name
from claim_check.settings import ConsumerSettings
from claim_check.spec.wire_format import ATTRIBUTE_DEAD_LETTERED, ATTRIBUTE_EVENT_TYPE, ATTRIBUTE_TENANT_ID, DECODED
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
from claim_check_ops.shell.suggestions import suggest


def kept_delivery(row: InboxRow, settings: ConsumerSettings) -> Delivery:
    """Return a row's copy of its message, as a dead-letter queue would deliver it. Check `has_message` first."""
    copy = row.kept_message.copy
    if copy is None:
        texts = {ATTRIBUTE_EVENT_TYPE: row.event_type, ATTRIBUTE_TENANT_ID: row.tenant_id}
        return Delivery(
            sqs_message_id=row.sqs_message_id,
            receipt_handle="",
            body=row.kept_message.rebuilt_body,
            attributes={name: MessageAttribute(data_type="String", value=text or "") for name, text in texts.items()},
            queue=queue_name(settings.queue_url),
            sent_at=row.first_seen_at,
            group_id=row.group_id,
        )
    if copy.decoded is None or settings.foreign is None or settings.foreign.decode is None:
        return copy.delivery
    return with_note(copy.delivery, ATTRIBUTE_DEAD_LETTERED, {DECODED: {"envelope": copy.decoded}})


def with_note(delivery: Delivery, name: str, note: object) -> Delivery:
    attribute = MessageAttribute(data_type="String", value=json.dumps(note))
    return replace(delivery, attributes={**delivery.attributes, name: attribute})


def kept_messages(
    dlq: DeadLetterQueue, rows: Sequence[InboxRow], deliveries: Sequence[Delivery]
) -> list[DeadLetteredMessage]:
    """Decode the messages that rows keep. Each gets the row that it came from, even if that is a rejection's."""
    messages = dlq.inspector.read(deliveries, source="inbox")
    return [replace(message, row=row) for message, row in zip(messages, rows, strict=True)]


def save_skipped_message(dlq: DeadLetterQueue, message: DeadLetteredMessage) -> bool:
    """Save the copy that ``inbox skip`` promised, if SQS moved the message first. Return whether one was saved."""
    row = message.row
    if not (dlq.settings.keep_messages and row and row.status is Status.SKIPPED and row.kept_message.is_missing):
        return False
    # A row learns the ID of a redriven message only when a consumer starts on it.
    if message.is_conflict or not (row.sqs_message_id == message.id or message.delivery.redriven):
        return False
    as_received = replace(message.delivery, queue=queue_name(dlq.settings.queue_url))
    with_copy = row.with_copy(message.envelope, as_received)
    if dlq.inbox.replace(with_copy, guard=Guard.of(row)) is not None:
        raise LostLease("the inbox row has just changed")
    return with_copy.kept_message.is_readable


def why_no_copy(row: InboxRow, settings: ConsumerSettings) -> str:
    if not settings.keep_messages:
        return "the pipeline has keep_messages=False"
    is_retried = not row.is_completed and not row.is_dead_letter
    if row.kept_message.is_missing and is_retried:
        return "the consumer saves one only when an attempt fails"
    return row.kept_message.why_unreadable


def export_command(row: InboxRow, settings: ConsumerSettings) -> str:
    """Return the command that exports a row's message. It uses the row key, which avoids a table scan."""
    return suggest("dlq export", row.key, "FOLDER", consumer=settings.service)
