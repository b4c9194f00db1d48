"""Decides which of a restored inbox's missing events to leave to the relay of the outbox in front of the consumer.

Repairing the upstream consumer stages its events again. Those with the same ID and content can be sent by either
``inbox rerun --from`` or the relay, because the inbox drops the second copy. Only the relay can send the others, so on
a FIFO queue, the rest of their groups must wait for it.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Final, NamedTuple

from claim_check.errors import ReadRefused, Unavailable
from claim_check.inbox.kept_messages import has_message
from claim_check.inbox.rows import unknown_state_of
from claim_check.messages.delivery import is_fifo
from claim_check_ops.discovery.inventory import DeploymentNotFound
from claim_check_ops.operations.inbox.restore.former import ID_REUSED, was_processed
from claim_check_ops.operations.inbox.restore.outbox_routes import routes_to
from claim_check_ops.operations.inbox.restore.unstaged import UnstagedEvents, find_unstaged

if TYPE_CHECKING:
    from claim_check.inbox import InboxRow
    from claim_check.outbox.rows import OutboxRow
    from claim_check_ops.operations.inbox.rerun import KeptMessages
    from claim_check_ops.operations.inbox.restore.former import MissingEvents
    from claim_check_ops.operations.inbox.restore.outbox_routes import Route

_RENAMED: Final = "the outbox sends its content under the new ID {}. If that's another event, name this one with --id"
_RENAMED_UNPROCESSED: Final = (
    "it was never processed, but the outbox sends its content under the new ID {}. Fix: delete or skip its old message "
    "instead of redriving it. If you had given up on it, undo the new event's effects"
)
_WAITS: Final = "it must wait for the relay, which sends an earlier event of its FIFO group"
_SENT_BY_RELAY: Final = f"{_WAITS}, and then this one"
_SEND_LATER: Final = (
    f"{_WAITS}. Any later ones in the outbox will overtake it. Fix: start the relay, and then run this command again"
)


class OutboxComparison(NamedTuple):
    """The result of comparing the missing events with the outboxes.

    Attributes:
        missing: The missing events, with those that depend on the relay moved to ``left_out``.
        read_error: Why the outboxes couldn't be read in full.
        failed_count: How many of the consumer's outbox rows have failed, or 0 if no event depends on the relay.
    """

    missing: MissingEvents
    read_error: Exception | None = None
    failed_count: int = 0


def compare_with_outboxes(
    missing: MissingEvents, events: KeptMessages, *, is_named: bool, on_progress: Callable[[str], object]
) -> OutboxComparison:
    """Read the outboxes that send to the consumer, and decide which events to leave to their relays."""
    if not (missing.rows or missing.left_out or missing.other_records):
        return OutboxComparison(missing)
    fifo = is_fifo(events.settings.queue_url)
    sought = [*missing.rows, *_unprocessed(missing)]
    unstaged = UnstagedEvents({}, set(), set())
    try:
        routes = routes_to(events.settings)
        unstaged = find_unstaged(sought, missing.undone, routes, fifo=fifo, is_named=is_named, on_progress=on_progress)
        unsent = _still_to_send(routes, events)
    except (DeploymentNotFound, ReadRefused, Unavailable) as error:
        # If the functions can't be listed, there may be no outbox.
        if sought and not (is_named or isinstance(error, DeploymentNotFound)):
            missing = replace(missing, risks_loss_or_repeat=True)
        return _decide(missing, unstaged, unsent={}, fifo=fifo)._replace(read_error=error)
    return _decide(missing, unstaged, unsent, fifo=fifo)


def _decide(
    missing: MissingEvents, unstaged: UnstagedEvents, unsent: Mapping[str, OutboxRow], *, fifo: bool
) -> OutboxComparison:
    """Leave out the events that the relay sends in another form or that must wait for it, and note absent ones."""
    reasons = _restaged_differently(unstaged)
    held_back = _waiting_for_relay(missing, set(reasons), unsent) if fifo else set()
    to_send_later = held_back - unsent.keys()
    reasons |= {key: _SEND_LATER if key in to_send_later else _SENT_BY_RELAY for key in held_back}
    to_send = [row for row in missing.rows if row.key not in reasons]
    left_to_relay = [row for row in missing.rows if row.key in reasons]

    renamed = {unstaged.renamed[row.key]: row for row in left_to_relay if row.key in unstaged.renamed}
    waiting = [row for row in left_to_relay if row.key in held_back or row.key in unsent]
    waiting += [renamed[row.message_id] for row in unsent.values() if row.message_id in renamed]

    failed_count = sum(row.state == "FAILED" for row in unsent.values()) if left_to_relay else 0
    may_be_lost = any(row.key in unstaged.changed or row.key in to_send_later for row in left_to_relay)
    may_be_revived = any(row.key in unstaged.renamed for row, _ in missing.left_out)
    decided = replace(
        missing,
        rows=to_send,
        left_out=_already_left_out(missing, unstaged.renamed) + [(row, reasons[row.key]) for row in left_to_relay],
        # Without its record, the relay would revive an event that the filters exclude.
        records=missing.records + [row for row in missing.other_records if row.key in unsent],
        unstaged=[row for row in to_send if row.key in unstaged.absent],
        waiting=waiting,
        renamed=renamed,
        risks_loss_or_repeat=missing.risks_loss_or_repeat or may_be_lost or may_be_revived or failed_count > 0,
    )
    return OutboxComparison(decided, failed_count=failed_count)


def _unprocessed(missing: MissingEvents) -> list[InboxRow]:
    return [row for row, _ in missing.left_out if not was_processed(row) and not unknown_state_of(row)]


def _restaged_differently(unstaged: UnstagedEvents) -> dict[str, str]:
    """Return the reason, by key, for each event that the outbox has with another ID or other content."""
    renamed = {key: _RENAMED.format(new_id) for key, new_id in unstaged.renamed.items()}
    return renamed | dict.fromkeys(unstaged.changed, ID_REUSED)


def _still_to_send(routes: Collection[Route], events: KeptMessages) -> dict[str, OutboxRow]:
    """Return the unsent outbox rows of the events that the live inbox hasn't completed, by their inbox keys."""
    unsent = {key: row for route in routes for key, row in route.unsent_rows(events.settings.consumer)}
    received = events.inbox.rows([*unsent]) if unsent else {}
    return {key: row for key, row in unsent.items() if key not in received or received[key].state != "COMPLETED"}


def _already_left_out(missing: MissingEvents, new_ids: Mapping[str, str]) -> list[tuple[InboxRow, str]]:
    """Return ``left_out``, with a new reason for each event that the outbox sends under a new ID."""
    return [
        (row, _RENAMED_UNPROCESSED.format(new_ids[row.key]) if row.key in new_ids else reason)
        for row, reason in missing.left_out
    ]


def _waiting_for_relay(missing: MissingEvents, restaged: Collection[str], unsent: Mapping[str, OutboxRow]) -> set[str]:
    """Return the keys of the missing events that would overtake an event that only the relay sends."""
    to_send = {row.key for row in missing.rows if row.key not in restaged and has_message(row)}
    first_staged_at: dict[str | None, float] = {}
    for key, staged in unsent.items():
        if key not in to_send:
            first_staged_at[staged.group_id] = min(staged.staged_at, first_staged_at.get(staged.group_id, math.inf))
    waiting_groups = set()
    held_back = set()
    for row in missing.rows:
        if row.group_id not in first_staged_at:
            continue
        if row.key in unsent:
            is_later = unsent[row.key].staged_at >= first_staged_at[row.group_id]
        else:  # an earlier event that isn't selected may be the one that the relay sends
            is_later = missing.first_excluded.get(row.group_id, row).updated_at < row.updated_at
        if is_later or row.key in restaged:
            waiting_groups.add(row.group_id)
        if row.group_id in waiting_groups and row.key in to_send:
            held_back.add(row.key)
    return held_back
