"""Skips a failed event, by marking it as completed without running its handler."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import TYPE_CHECKING

from claim_check.aws import wiring
from claim_check.errors import InvalidSetting
from claim_check.inbox import Inbox, last_reason
from claim_check.inbox.rows import PAUSED, SKIPPED, is_deleted, is_overdue
from claim_check_ops.operations.events.completed_rows import find_completed
from claim_check_ops.operations.events.lookup import find
from claim_check_ops.operations.events.row_advice import next_step
from claim_check_ops.shell import terminal
from claim_check_ops.shell.suggestions import suggest

if TYPE_CHECKING:
    from claim_check.inbox import InboxRow
    from claim_check.settings import ConsumerSettings


def skip_event(
    settings: ConsumerSettings, identity: str, *, tenant: str | None = None, note: str, dry_run: bool = False
) -> InboxRow:
    """Mark a failed event as completed without running its handler, and return its row from before the change."""
    store = wiring.inbox_table(settings.inbox_table)
    now = time.time()
    named = find(store, identity, consumer=settings.consumer, tenant=tenant, with_rejections=settings.dlq_url is None)
    rows = [row for row in named if can_be_skipped(row, now)]
    if not rows and any(map(is_deleted, named)):  # unlike a deletion, a skip also drops the event if it's sent again
        rows = [row for row in named if row.state != "COMPLETED"]
    if not rows:
        _reject_skipped(identity, named or find_completed(store, identity, consumer=settings.consumer, tenant=tenant))
        raise InvalidSetting(_why_not_skippable(identity, named, settings, now))
    _reject_ambiguous(identity, rows + [row for row in named if row not in rows and _is_being_retried(row)])
    if not dry_run:
        text = f"{last_reason(rows[0])[0]}, skipped by {terminal.operator()}: {terminal.printable(note) or 'no note'}"
        Inbox(store, consumer=settings.consumer, ttl_seconds=settings.inbox_ttl_seconds).skip(rows[0], note=text)
    return rows[0]


def _reject_skipped(identity: str, known: Sequence[InboxRow]) -> None:
    if known and all(row.state == "COMPLETED" and row.last_code == SKIPPED for row in known):
        when = terminal.iso(known[0].updated_at)
        raise InvalidSetting(f"{identity} was already skipped at {when} ({known[0].last_message})")


def _why_not_skippable(identity: str, named: Sequence[InboxRow], settings: ConsumerSettings, now: float) -> str:
    if running := [row for row in named if row.state == "IN_PROGRESS"]:
        advice = next_step(running[0], settings, now=now, then="run this command again if that attempt fails")
        return f"{identity} can't be skipped right now. {advice}"
    if any(row.state == "DEAD_LETTERED" for row in named):
        message_id = named[0].sqs_message_id if identity == named[0].key else identity  # `dlq delete` takes no row key
        command = suggest("dlq delete", id=message_id, consumer=settings.service)
        return f"{identity} is already dead-lettered. Fix: to discard it, run `{command}`"
    command = suggest("inbox list", consumer=settings.service)
    hint = "" if named else ". In a large backlog, an event ID also needs --tenant"
    return f"{identity}: no event with this ID is waiting for a retry. Fix: see `{command}`{hint}"


def _reject_ambiguous(identity: str, failing: Sequence[InboxRow]) -> None:
    if len(failing) > 1:
        keys = ", ".join(sorted(row.key for row in failing))
        raise InvalidSetting(
            f"{identity}: {len(failing)} failed events. Fix: add --tenant, or name one by its key: {keys}"
        )


def _is_being_retried(row: InboxRow) -> bool:
    """Return whether a failed event is being processed again.

    Such an event can't be skipped right now. It still counts when ``inbox skip`` checks whether its ID argument matches
    several failed events, because otherwise the command could skip the wrong event.
    """
    return row.state == "IN_PROGRESS" and row.last_code not in {None, PAUSED}


def can_be_skipped(row: InboxRow, now: float) -> bool:
    """Return whether an event is waiting for its next attempt, because it failed or its lease has expired."""
    return row.state == "FAILED" or is_overdue(row, now)
