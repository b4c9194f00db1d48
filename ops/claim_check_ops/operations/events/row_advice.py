"""Tells an operator what happens to an event next, based on its inbox row."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from claim_check.errors import WAITING
from claim_check.inbox.rows import DELETED, ERASED, SKIPPED, is_overdue, is_paused, is_rejection, last_reason
from claim_check.spec.backoff import DEFAULT_BACKOFF
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.terminal import iso

if TYPE_CHECKING:
    from claim_check.inbox import InboxRow
    from claim_check.settings import ConsumerSettings, IngestSettings

MAY_BE_MOVED: Final = "SQS may have moved an unfinished event's message to the DLQ, where it isn't retried"
"""Only the DLQ can tell, because such a move doesn't change the event's row."""

_DECISIONS: Final = {
    ("COMPLETED", SKIPPED): "SKIPPED",
    ("COMPLETED", ERASED): "ERASED",
    ("DEAD_LETTERED", DELETED): "DELETED",
}


def operator_decision(row: InboxRow) -> str | None:
    """Return the state to display if an operator has skipped, erased, or deleted a row's event."""
    return _DECISIONS.get((row.state, row.last_code or ""))


def blocks_its_group(failed: InboxRow, settings: ConsumerSettings | IngestSettings) -> bool:
    """Return whether a failed message was rejected or has used up its attempts, and has no DLQ to move to."""
    return not settings.dlq_url and (failed.attempts >= settings.max_attempts or is_rejection(failed))


def after_skip(row: InboxRow) -> str:
    """Tell the operator when a skipped event's message will be deleted, which unblocks its FIFO group.

    ``row`` is the event's inbox row as it was before ``inbox skip`` changed it.
    """
    if row.state == "DEAD_LETTERED":
        return "Its dead letter was already deleted. If the event arrives again, it is dropped as a duplicate."
    when = f"within {DEFAULT_BACKOFF.cap / 60:.0f} minutes"
    if last_reason(row)[0] == WAITING:
        when = "when the handler's wait ends"
    elif row.state == "FAILED":
        latest = iso(row.updated_at + DEFAULT_BACKOFF.cap)
        when += f" of the last one (by {latest}), unless the handler asked for a longer delay"
    return f"The message is deleted and its group continues at the next attempt, {when}."


def next_step(row: InboxRow, settings: ConsumerSettings, *, now: float, then: str) -> str:
    """Describe an unfinished event's state, and say how to follow it. ``then`` ends the advice."""
    code, _ = last_reason(row)
    if row.state == "DEAD_LETTERING":
        state = "is being dead-lettered"
    elif is_paused(row):
        state = "is waiting to resume its load"
    elif row.state == "IN_PROGRESS" and not is_overdue(row, now):
        state = f"is being processed by an attempt whose lease ends at {iso(row.lease_until)}"
    else:
        state = f"is waiting for a retry ({code})"
    show = suggest("inbox show", row.key, consumer=settings.service)
    return f"The event {state}. Fix: follow it with `{show}`, and {then}"
