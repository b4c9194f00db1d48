"""Checks whether a dead-lettered event's file can be replaced. A failed check raises `InvalidSetting`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from claim_check.consume.acceptance import read
from claim_check.consume.payload_reader import check_content_type
from claim_check.errors import InvalidSetting, Stale, UnsupportedContentType
from claim_check.inbox.rows import SKIPPED, is_erased, is_stuck, unknown_state_of
from claim_check.messages.payload_kinds import Claim
from claim_check.spec.limits import SQS_MAX_VISIBILITY_SECONDS
from claim_check.spec.stored_formats import is_of_load
from claim_check.spec.wire_format import is_webhook_delivery
from claim_check_ops.operations.dlq.replacement_message import dropped_original
from claim_check_ops.operations.events.republishing import ITEMS_ARE_NOT_ROWS, ONLY_HERE, how_to_finish
from claim_check_ops.shell.suggestions import suggest

if TYPE_CHECKING:
    from pathlib import Path

    from claim_check.inbox import InboxRow
    from claim_check.messages.delivery import Delivery
    from claim_check.messages.envelope import Envelope
    from claim_check_ops.operations.dlq.queue import DeadLetterQueue
    from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage

_CANNOT: Final = "The file cannot be replaced"


def cannot(problem: str, fix: str) -> InvalidSetting:
    """Return an error that tells the operator why the file can't be replaced, and what to do about it."""
    return InvalidSetting(f"{_CANNOT}: {problem}. Fix: {fix}")


def messages_of_one_event(named: Sequence[DeadLetteredMessage]) -> list[DeadLetteredMessage]:
    """Return the dead-lettered messages that ``dlq replace`` will replace. The first one supplies the metadata.

    A message that was rejected with `Conflict` is left out, because it may be a different event with the same ID.
    """
    if len({message.inbox_key or message.id for message in named}) > 1:
        choices = ", ".join(f"{message.id} (tenant {message.tenant_id}, {message.reason})" for message in named)
        raise cannot(f"{len(named)} messages of different events have this ID", f"name one of these: {choices}")
    own = [message for message in named if message.origin == "own"]
    if not own:
        raise cannot(
            "the message may not be from this consumer's queue",
            "choose its consumer with --consumer, or redrive it with --to, and replace the file if it fails again",
        )
    accepted = [message for message in own if message.replaced or not message.is_conflict]
    if not accepted:
        raise cannot(
            "the message was rejected because the inbox already has other content under its ID",
            "name the event's own dead-lettered message. If that was deleted, the original event must be sent again: "
            f"{how_to_finish(own[0].row)}. If it is dead-lettered, run this command again",
        )
    return sorted(accepted, key=lambda message: (message.replaced, -message.dead_lettered_at))


def checked_event(dlq: DeadLetterQueue, message: DeadLetteredMessage) -> Envelope:
    """Return a dead-lettered message's event, or raise `InvalidSetting` if replacing the event's file can't help.

    For example, a new file can't help if the consumer rejects the message for a reason other than its payload.
    """
    if dlq.ingest is not None:
        raise cannot("an ingest has notifications, not payloads", "upload the corrected object to its bucket")
    refusal = message.refusal
    if isinstance(refusal, Stale) and message.row is None:
        raise cannot(
            "the event is so old that the inbox no longer knows whether it was processed",
            f"check which of its data is in your tables, and send the rest as a new event, {ONLY_HERE}",
        )
    if refusal is not None and not isinstance(refusal, Stale):
        raise cannot(
            f"the consumer rejects the message whatever its file is ({refusal.code}: {refusal})",
            "change the consumer's settings and redrive it, or correct the producer",
        )
    event = message.envelope
    if event is None:
        raise cannot(
            "SQS moved the message before the consumer recorded which event it is",
            "redrive it, and replace the file if it is dead-lettered again",
        )
    if is_webhook_delivery(event.message_id, event.idempotency_key, event.domain_ref):
        raise cannot(
            "it is the delivery to one webhook endpoint, and the others have received the original",
            "publish a new event with the correction, which every endpoint will receive",
        )
    if dlq.settings.payload_access == "none" and dropped_original(message.delivery, event, dlq.settings):
        raise cannot(
            "this consumer opens no payloads, so its handler would still read the dropped file",
            "drop the corrected file as a new event, and delete this message. Any other consumer of those files "
            "will load it too",
        )
    return event


def is_in_the_queue(row: InboxRow, now: float) -> bool:
    """Return whether an inbox row's message is still in the consumer's queue.

    If the row has been idle for longer than the maximum visibility timeout, SQS must have dead-lettered the message.
    """
    return row.state != "DEAD_LETTERED" and not is_stuck(row, now, after_seconds=SQS_MAX_VISIBILITY_SECONDS)


def check_row(row: InboxRow, message: DeadLetteredMessage, new: Envelope, *, now: float) -> None:
    """Raise an error unless the event's file can be replaced.

    The event must be unfinished, and no consumer may be processing it. If it's partly loaded, the load must be able to
    compare the new file with the items that it has committed.
    """
    if error := unknown_state_of(row):
        raise error
    if is_erased(row):
        raise cannot("the event was erased", f"delete the message with `{suggest('dlq delete', id=message.id)}`")
    if row.state == "COMPLETED" and row.last_code == SKIPPED:
        raise cannot(
            "the event was skipped",
            f"reopen it with `{suggest('inbox rerun --id ID')}`, and replace the file once it is dead-lettered",
        )
    if row.state == "COMPLETED":
        raise cannot(
            "the event is already completed",
            f"remove the message with `{suggest('dlq redrive', id=message.id)}`. Sending the file as a new event "
            "would process it again",
        )
    if row.lease_until > now or (message.replaced and is_in_the_queue(row, now)):
        raise cannot("the event is being processed", "wait until it is completed or dead-lettered again")
    position = row.position
    is_same_type = message.envelope is not None and message.envelope.payload.content_type == new.payload.content_type
    if position.loops and not is_of_load(position) and not (is_same_type and new.fingerprint == row.event_fingerprint):
        raise cannot(
            f"its committed items ({position.items:,}) were loaded with tx.resumable(), which can only continue with "
            "the same content type and the SHA-256 that was published",
            "deploy the previous handler with claim-check-sqs 0.21 and redrive, or send only the items after the "
            f"first {position.items:,} as a new event, {ONLY_HERE}; the whole file would load these twice. "
            f"{ITEMS_ARE_NOT_ROWS}",
        )


def check_file(dlq: DeadLetterQueue, file: Path, old: Envelope) -> None:
    """Check the new file's type and size before reading it."""
    if not file.is_file():
        raise cannot("the new one is a pipe or a device, which can be read only once", "save it to a file first")
    size = file.stat().st_size
    if not size and old.payload.content_length:
        raise cannot(
            "the new one is empty, and would complete the event without its data",
            "pass the whole corrected file, or discard the event with `claim-check dlq delete`",
        )
    limit = dlq.settings.max_payload_bytes
    if size > limit:
        raise cannot(
            f"the new one has {size:,} bytes, and the consumer accepts up to {limit:,}",
            "raise max_payload and deploy. Don't split the file, because its first part would complete the event",
        )


def check_accepted(dlq: DeadLetterQueue, delivery: Delivery, new: Envelope) -> None:
    """Check that the consumer would accept the new message, and has IAM permission to read its payload."""
    try:
        check_content_type(new.payload.content_type, dlq.settings)
    except UnsupportedContentType as error:
        raise cannot(f"its type is {new.payload.content_type} ({error})", "pass --content-type") from None
    if refusal := read(delivery, dlq.settings, dlq.runtime).error:
        raise cannot(f"the consumer would reject the new message ({refusal})", "change its settings, and deploy")
    if isinstance(new.payload, Claim) and dlq.role.may_read(new.payload) is False:
        raise cannot(
            f"the consumer's role may not read this event's payloads in {new.payload.bucket}",
            "allow it s3:GetObject there, for example with the bucket's grant_read",
        )
