"""Tells an operator what happens to an event next, based on its inbox row."""

from __future__ import annotations

from typing import Final

from claim_check.errors import WAITING
from claim_check.inbox import InboxRow, Status
from claim_check.settings import ConsumerSettings, IngestSettings
from claim_check.spec.backoff import DEFAULT_BACKOFF
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.text import iso

MAY_BE_MOVED: Final = "SQS may have moved an unfinished event's message to the DLQ, where it isn't retried"
"""Only the DLQ can tell, because such a move doesn't change the event's row."""


def blocks_its_group(failed: InboxRow, settings: ConsumerSettings | IngestSettings) -> bool:
    """Return whether a failed message was rejected or has used up its attempts, and has no DLQ to move to."""
    return not settings.dlq_url and (failed.attempts >= settings.max_attempts or failed.is_rejection)


def after_skip(row: InboxRow) -> str:
    """Say when a skipped event's message stops blocking its group. ``row`` is from before the skip."""
    if row.was_dead_lettered:
        return "Its dead letter was already deleted. If the event arrives again, it is dropped as a duplicate."
    when = f"within {DEFAULT_BACKOFF.cap / 60:.0f} minutes"
    if row.failure.code == WAITING:
        when = "when the handler's wait ends"
    elif row.awaits_retry:
        latest = iso(row.updated_at + DEFAULT_BACKOFF.cap)
        when += f" of the last one (by {latest}), unless the handler asked for a longer delay"
    return f"The message is deleted and its group continues at the next attempt, {when}."


def next_step(row: InboxRow, settings: ConsumerSettings, *, now: float, then: str) -> str:
    """Describe an unfinished event's state, and say how to follow it. ``then`` ends the advice."""
    if row.status is Status.DEAD_LETTERING:
        state = "is being dead-lettered"
    elif row.status is Status.PAUSED:
        state = "is waiting to resume its load"
    elif row.status is Status.RUNNING and not row.is_overdue(now):
        state = f"is being processed by an attempt whose lease ends at {iso(row.lease_until)}"
    else:
        state = f"is waiting for a retry ({row.failure.code})"
    show = suggest("inbox show", row.key, consumer=settings.service)
    return f"The event {state}. Fix: follow it with `{show}`, and {then}"
