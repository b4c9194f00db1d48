"""The messages that inbox rows keep, and what an operator is told about them."""

from __future__ import annotations

import json
import shlex
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from claim_check.consume.inbox import KEPT_MESSAGE_BYTES, SKIPPED, message_of
from claim_check.consume.inbox.kept_messages import why_not_kept
from claim_check.consume.inbox.message_copies import TOO_LARGE, copy_in
from claim_check.consume.inbox.rows import is_rejection
from claim_check.consume.rerun import REDRIVE_RERUN
from claim_check.errors import ErrorCode
from claim_check.limits import KIB
from claim_check.messages.delivery import Delivery, MessageAttribute, queue_name
from claim_check.wire_format import (
    ATTRIBUTE_DEAD_LETTERED,
    ATTRIBUTE_EVENT_TYPE,
    ATTRIBUTE_REDRIVE,
    ATTRIBUTE_TENANT_ID,
    DECODED,
)
from claim_check_ops.deployments import for_consumer
from claim_check_ops.dlq.export import NotExported
from claim_check_ops.inbox.lookup import END_OF_TIME, EventIds, find
from claim_check_ops.terminal import iso, wrapped_command

if TYPE_CHECKING:
    from claim_check.consume.inbox import InboxRow
    from claim_check.settings import ConsumerSettings
    from claim_check_ops.dlq.messages import DeadLetteredMessage
    from claim_check_ops.dlq.queue import DeadLetterQueue

_NOT_YET: Final = (
    "the consumer has not saved one. Consumers up to version 0.3 never do; later ones do when an attempt fails"
)


def has_message(row: InboxRow) -> bool:
    """Whether a row keeps its message, in either form."""
    return copy_in(row) is not None or bool(message_of(row))


def kept_delivery(row: InboxRow, settings: ConsumerSettings) -> Delivery:
    """The message of a row that `has_message`, in the form that a dead-letter queue would have it."""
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


def messages_to_export(dlq: DeadLetterQueue, identity: str) -> list[DeadLetteredMessage]:
    """The messages of the blocking or skipped events with an ID. Only the inbox is read, never the queue.

    Raises:
        NotExported: There is such an event, but its row has no message.
    """
    settings = dlq.settings
    blocks = settings.dlq_url is None
    rows = find(dlq.inbox, identity, consumer=settings.consumer, tenant=None)
    if blocks and not rows:
        completed = dlq.inbox.completed_rows(settings.consumer, after=0, before=END_OF_TIME)
        rows = list(filter(EventIds([identity]).of, completed))
    rows = [row for row in rows if row.last_code == SKIPPED or (blocks and row.state != "COMPLETED")]
    if rows and not any(map(has_message, rows)):
        raise NotExported(f"The inbox has no copy of {identity}: {_why_none(rows[0], settings)}")
    rows = list(filter(has_message, rows))
    messages = dlq.inspector.read([_as_exported(row, settings) for row in rows], source="inbox")
    return [replace(message, row=row) for message, row in zip(messages, rows, strict=True)]


def _as_exported(row: InboxRow, settings: ConsumerSettings) -> Delivery:
    delivery = kept_delivery(row, settings)
    if copy_in(row) is None:  # the short form has its attributes in the body, where only a rerun looks for them
        return _with_note(delivery, ATTRIBUTE_REDRIVE, {REDRIVE_RERUN: True})
    return delivery


def _why_none(row: InboxRow, settings: ConsumerSettings) -> str:
    if not settings.keep_messages:
        return "the pipeline has keep_messages=False"
    return _NOT_YET if row.message is None and row.state != "COMPLETED" else why_not_kept(row)


def kept_until(row: InboxRow, settings: ConsumerSettings, *, now: float) -> float | None:
    """When the copy of an event that is skipped now expires, or its payload if that is earlier; None without one."""
    if not has_message(row):
        return None
    in_s3 = row.payload_key is not None and row.payload_bucket == settings.bucket
    return (kept_delivery(row, settings).sent_at if in_s3 else now) + settings.inbox_ttl_seconds


def copy_notice(row: InboxRow, settings: ConsumerSettings, *, now: float) -> str:
    """Where the copy of an event is once it is skipped, and until when; or a warning that there is none."""
    until = kept_until(row, settings, now=now)
    if until is not None:
        text = f"The inbox row keeps a copy of the message until {iso(until)}."
        if is_rejection(row):
            return f"{text} A payload in S3 is not part of the copy, and may expire sooner."
        if row.payload_key is None:
            return f"{text} It includes the payload."
        if row.payload_bucket == settings.bucket:
            return f"{text} Its payload stays in S3 until then."
        return f"{text} Its payload stays in {row.payload_bucket} for as long as that bucket keeps it."
    if not settings.keep_messages or row.message == TOO_LARGE:
        return (
            f"Warning: No copy can be kept, because {_why_none(row, settings)}. Skipping deletes the message for good."
        )
    if settings.dlq_url is not None:
        text = "The consumer saves a copy in the inbox row before it deletes the message."
    else:
        text = f"Warning: There is no copy yet, because {_NOT_YET}. To be safe, deploy this version and wait for one."
    return (
        f"{text} A 0.3 consumer keeps a skipped message only if it is verified and at most "
        f"{KEPT_MESSAGE_BYTES // KIB} KiB; anything else is deleted for good."
    )


def export_command(row: InboxRow, settings: ConsumerSettings) -> str:
    """The command that exports the message of a row. The row's key finds it without a scan."""
    return for_consumer(f"dlq export {shlex.quote(row.key)} FOLDER", settings)


def how_to_process(row: InboxRow, settings: ConsumerSettings) -> list[str]:
    """The lines that say how to process a failed message after it is skipped."""
    if is_rejection(row) and row.last_code in {ErrorCode.CONFLICT, ErrorCode.STALE}:
        return ["To process its content, publish it as a new event with a new ID."]
    heading = "To process it once the consumer accepts it:" if is_rejection(row) else "To process it after all:"
    return [heading, *wrapped_command(for_consumer(f"inbox rerun --id {shlex.quote(row.key)}", settings), indent=4)]
