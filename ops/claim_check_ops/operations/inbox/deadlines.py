"""Works out how long a skipped event can still be exported and rerun."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from claim_check.errors import ClaimCheckError, ErrorCode
from claim_check.inbox.kept_messages import has_message
from claim_check.inbox.message_copies import COPY_BYTES, TOO_LARGE
from claim_check.inbox.rows import is_rejection
from claim_check.spec.limits import KIB
from claim_check_ops.operations.dlq.inbox_copies import kept_delivery, why_no_copy
from claim_check_ops.operations.events.republishing import how_to_republish
from claim_check_ops.operations.inbox.rerun import KeptMessages, RerunPlanner
from claim_check_ops.shell.terminal import iso

if TYPE_CHECKING:
    from claim_check.inbox import InboxRow
    from claim_check.settings import ConsumerSettings

_LOST: Final = "its payload is missing or has changed"


@dataclass(frozen=True, slots=True, kw_only=True)
class Deadlines:
    """The deadlines for recovering an event after an operator skips it, in epoch seconds.

    Attributes:
        copy: When the inbox's copy of the SQS message expires, or when the payload expires if that is earlier.
        rerun: The last moment at which ``inbox rerun`` will send the message, or None if it's unknown.
        no_rerun: The reason why the event can't be rerun, if a rerun is impossible.
    """

    copy: float
    rerun: float | None = None
    no_rerun: str | None = None


def deadlines_of(row: InboxRow, settings: ConsumerSettings, *, now: float) -> Deadlines | None:
    """Return the deadlines for exporting and rerunning an event, assuming that an operator skips the event now.

    Returns None if the event's inbox row doesn't store a copy of the SQS message, because exports and reruns need that
    copy.
    """
    if not has_message(row):
        return None
    delivery = kept_delivery(row, settings)
    in_s3 = row.payload_key is not None and row.payload_bucket == settings.bucket
    copy = (delivery.sent_at if in_s3 else now) + settings.inbox_ttl_seconds
    if is_rejection(row) and row.last_code in {ErrorCode.CONFLICT, ErrorCode.STALE}:
        return Deadlines(copy=copy, no_rerun=f"the consumer rejects it as {row.last_code}")
    with suppress(ClaimCheckError):  # skipping needs neither SQS nor S3, and must work without them
        events = KeptMessages.of(settings, url=settings.dlq_url or settings.queue_url)
        (message,) = events.inspector.read([delivery], source="inbox")
        (payload,) = events.inspector.check_payloads([message])
        if payload.state in {"missing", "size differs", "hash differs"}:
            return Deadlines(copy=copy, no_rerun=_LOST)
        if in_s3:
            ttl = settings.inbox_ttl_seconds
            copy = min(filter(None, (copy, payload.gone_at(ttl), message.expires_at(ttl))))
        if payload.state in {"readable", "archived"}:
            rerun = RerunPlanner(events).last_chance(message, payload)
            if rerun is not None and rerun < now:
                return Deadlines(copy=copy, no_rerun=f"its deadline was {iso(rerun)}")
            return Deadlines(copy=copy, rerun=rerun)
    return Deadlines(copy=copy)


def copy_notice(row: InboxRow, settings: ConsumerSettings, deadlines: Deadlines | None) -> str:
    """Describe how long a skipped event can be exported and rerun, or warn that there is no copy of it."""
    if deadlines is not None:
        return (
            f"The inbox row keeps a copy of the message until {iso(deadlines.copy)}. "
            f"{_payload_notice(row, settings, deadlines)}{_rerun_notice(row, deadlines)}"
        )
    if not settings.keep_messages or row.message == TOO_LARGE:
        why = why_no_copy(row, settings)
        return f"Warning: No copy can be kept, because {why}. Skipping deletes the message for good."
    if settings.dlq_url is not None:
        return (
            "The consumer saves a copy in the inbox row before it deletes the message. If SQS has already moved the "
            "message to the dead-letter queue, there is no next attempt, and no copy until you run a redrive. "
            f"A message that exceeds {COPY_BYTES // KIB} KiB even when compressed is deleted without a copy."
        )
    return f"Warning: There is no copy yet, because {why_no_copy(row, settings)}. To be safe, wait for one."


def _payload_notice(row: InboxRow, settings: ConsumerSettings, deadlines: Deadlines) -> str:
    if is_rejection(row):
        return "A payload in S3 is not part of the copy, and may expire sooner. "
    if row.payload_key is None:
        return "It includes the payload. "
    if deadlines.no_rerun == _LOST:
        return ""
    if row.payload_bucket == settings.bucket:
        return "Its payload stays in S3 until then. "
    return f"Its payload stays in {row.payload_bucket} for as long as that bucket keeps it. "


def _rerun_notice(row: InboxRow, deadlines: Deadlines) -> str:
    if deadlines.no_rerun is not None:
        return f"Warning: A rerun will not work, because {deadlines.no_rerun}. To process it, {how_to_republish(row)}."
    if deadlines.rerun is None:
        return "The deadline for a rerun could not be determined, and may be earlier."
    condition = " if the consumer accepts the message" if is_rejection(row) else ""
    return f"You can rerun it until {iso(deadlines.rerun)}{condition}."
