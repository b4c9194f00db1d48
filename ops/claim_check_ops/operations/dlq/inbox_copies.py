"""Reads and saves the message copies that inbox rows keep, and explains to operators how to use them."""

from __future__ import annotations

import json
import shlex
from dataclasses import replace
from typing import TYPE_CHECKING

from claim_check.errors import InvalidSetting, LostLease
from claim_check.inbox import SKIPPED, Guard, message_of
from claim_check.inbox.kept_messages import has_message, why_not_kept
from claim_check.inbox.message_copies import copy_in, encode_copy
from claim_check.inbox.rows import is_dead_letter, is_rejection
from claim_check.messages.delivery import Delivery, MessageAttribute, queue_name
from claim_check.messages.rerun import REDRIVE_RERUN
from claim_check.spec.wire_format import (
    ATTRIBUTE_DEAD_LETTERED,
    ATTRIBUTE_EVENT_TYPE,
    ATTRIBUTE_REDRIVE,
    ATTRIBUTE_TENANT_ID,
    DECODED,
)
from claim_check_ops.operations.dlq.export import NotExported
from claim_check_ops.operations.events.lookup import END_OF_TIME, EventIds, find, tenant_of
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.terminal import wrapped_command

if TYPE_CHECKING:
    from claim_check.inbox import InboxRow
    from claim_check.settings import ConsumerSettings
    from claim_check_ops.operations.dlq.queue import DeadLetterQueue
    from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage


def kept_delivery(row: InboxRow, settings: ConsumerSettings) -> Delivery:
    """Return a row's copy of its message, as a dead-letter queue would deliver it. Check `has_message` first."""
    copy = copy_in(row)
    if copy is None:
        texts = {ATTRIBUTE_EVENT_TYPE: row.event_type, ATTRIBUTE_TENANT_ID: row.tenant_id}
        return Delivery(
            sqs_message_id=row.sqs_message_id,
            receipt_handle="",
            body=message_of(row),
            attributes={name: MessageAttribute(data_type="String", value=text or "") for name, text in texts.items()},
            queue=queue_name(settings.queue_url),
            sent_at=row.first_seen_at,
            group_id=row.group_id,
        )
    if copy.decoded is None or settings.foreign is None or settings.foreign.decode is None:
        return copy.delivery
    return _with_note(copy.delivery, ATTRIBUTE_DEAD_LETTERED, {DECODED: {"envelope": copy.decoded}})


def _with_note(delivery: Delivery, name: str, note: object) -> Delivery:
    attribute = MessageAttribute(data_type="String", value=json.dumps(note))
    return replace(delivery, attributes={**delivery.attributes, name: attribute})


def save_skipped_message(dlq: DeadLetterQueue, message: DeadLetteredMessage) -> bool:
    """Save the copy that ``inbox skip`` promised, if SQS moved the message first. Return whether one was saved."""
    row = message.row
    if row is None or row.last_code != SKIPPED or row.message is not None or not dlq.settings.keep_messages:
        return False
    # A row learns the ID of a redriven message only when a consumer starts on it.
    if message.is_conflict or not (row.sqs_message_id == message.id or message.delivery.redriven):
        return False
    as_received = replace(message.delivery, queue=queue_name(dlq.settings.queue_url))
    with_copy = replace(row, message=encode_copy(message.envelope, as_received))
    if dlq.inbox.replace(with_copy, guard=Guard(owner=row.owner, state="COMPLETED")) is not None:
        raise LostLease("the inbox row has just changed")
    return has_message(with_copy)


def messages_to_export(dlq: DeadLetterQueue, identity: str) -> list[DeadLetteredMessage]:
    """Return the inbox's copies of the blocking, skipped, or dead-lettered messages that have this ID.

    Raises:
        InvalidSetting: Several tenants have an event with this ID.
        NotExported: The event exists, but its row has no copy of the message.
    """
    settings = dlq.settings
    blocks = settings.dlq_url is None
    rows = find(dlq.inbox, identity, consumer=settings.consumer, tenant=None)
    if blocks and not any(identity in {row.key, row.sqs_message_id} for row in rows):  # other IDs aren't unique
        completed = dlq.inbox.completed_rows(settings.consumer, after=0, before=END_OF_TIME)
        rows = list({row.key: row for row in (*rows, *filter(EventIds([identity]).of, completed))}.values())
    rows = [row for row in rows if _can_be_exported(row, blocks=blocks)]
    if len(set(map(tenant_of, rows))) > 1:
        choices = ", ".join(sorted(f"{shlex.quote(row.key)} (tenant {tenant_of(row)})" for row in rows))
        raise InvalidSetting(f"{identity} is ambiguous: several tenants use this ID. Fix: name one of these: {choices}")
    if rows and not any(map(has_message, rows)):
        raise NotExported(f"The inbox has no copy of {identity}: {why_no_copy(rows[0], settings)}")
    rows = list(filter(has_message, rows))
    messages = dlq.inspector.read([_as_exported(row, settings) for row in rows], source="inbox")
    return [replace(message, row=row) for message, row in zip(messages, rows, strict=True)]


def _can_be_exported(row: InboxRow, *, blocks: bool) -> bool:
    if is_dead_letter(row) and has_message(row):
        return True
    return row.last_code == SKIPPED or (blocks and row.state != "COMPLETED")


def _as_exported(row: InboxRow, settings: ConsumerSettings) -> Delivery:
    delivery = kept_delivery(row, settings)
    if copy_in(row) is None:  # the short form keeps attributes in the body, which is read only in a rerun
        return _with_note(delivery, ATTRIBUTE_REDRIVE, {REDRIVE_RERUN: True})
    return delivery


def why_no_copy(row: InboxRow, settings: ConsumerSettings) -> str:
    """Return the reason why a row has no copy of its message."""
    if not settings.keep_messages:
        return "the pipeline has keep_messages=False"
    is_retried = row.state != "COMPLETED" and not is_dead_letter(row)
    if row.message is None and is_retried:
        return "the consumer saves one only when an attempt fails"
    return why_not_kept(row)


def export_command(row: InboxRow, settings: ConsumerSettings) -> str:
    """Return the command that exports a row's message. It uses the row key, which avoids a table scan."""
    return suggest("dlq export", row.key, "FOLDER", consumer=settings.service)


def how_to_process(row: InboxRow, settings: ConsumerSettings) -> list[str]:
    """Return the output lines that explain how to process a message after it has been skipped."""
    heading = "To process it once the consumer accepts it:" if is_rejection(row) else "To process it after all:"
    return [heading, *wrapped_command(suggest("inbox rerun", id=row.key, consumer=settings.service), indent=4)]
