"""Finds the missing events of a restored inbox that the outbox in front of the consumer has lost too.

The restore undid the transactions that staged these events. Either an upstream handler stages them again, or they no
longer happened. An event that was published directly has no outbox row either, and nothing tells it from those.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from claim_check.inbox import InboxRow
    from claim_check.outbox.rows import OutboxRow
    from claim_check_ops.operations.inbox.restore.outbox_routes import Route

_GENERATED_ID: Final = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


class UnstagedEvents(NamedTuple):
    """The events that the live outbox doesn't have as the former inbox recorded them, by their inbox keys.

    Attributes:
        renamed: The new ID of each event whose content has been staged again without an ID.
        changed: The events whose IDs have been staged again with other content.
        absent: The others.
    """

    renamed: dict[str, str]
    changed: set[str]
    absent: set[str]


def find_unstaged(
    missing: Sequence[InboxRow],
    known: Sequence[InboxRow],
    routes: Collection[Route],
    *,
    fifo: bool,
    is_named: bool,
    on_progress: Callable[[str], object],
) -> UnstagedEvents:
    """Look for the ``missing`` events in the outboxes that send to a consumer.

    ``known`` has the former inbox's rows of all events that the restore has undone, whose IDs therefore aren't new.
    If the operator has named the events, they're known to be events of their own, so only a reused ID matters.
    """
    unstaged = UnstagedEvents({}, set(), set())
    if not (missing and routes):
        return unstaged
    known = [*known, *missing]
    last_used_at = max(row.updated_at for row in known)
    if not is_named:
        unstaged.absent.update(row.key for row in missing)
    for route in routes:
        for row, staged in route.counterparts(missing):
            if staged.state == "DISCARDED":
                continue
            unstaged.absent.discard(row.key)
            if staged.staged_at > last_used_at and staged.fingerprint != row.event_fingerprint:
                unstaged.changed.add(row.key)
    without_id = [row for row in missing if row.key in unstaged.absent and _has_generated_id(row)]
    if without_id:
        new_rows = [
            row for route in routes for row in route.new_rows(known, since=last_used_at, on_progress=on_progress)
        ]
        unstaged.renamed.update(_new_ids(without_id, new_rows, fifo=fifo))
        unstaged.absent.difference_update(unstaged.renamed)
    return unstaged


def _new_ids(rows: Sequence[InboxRow], new_rows: Sequence[OutboxRow], *, fifo: bool) -> Iterator[tuple[str, str]]:
    """Pair the keys of inbox rows with the IDs of outbox rows that have the same content, using each only once."""
    ids = defaultdict[tuple[str | None, ...], list[str]](list)
    for new in sorted(filter(_has_generated_id, new_rows), key=lambda new: new.staged_at, reverse=True):
        ids[new.tenant_id, new.fingerprint, new.group_id if fifo else None].append(new.message_id)
    for row in rows:
        if matching := ids[row.tenant_id, row.event_fingerprint, row.group_id if fifo else None]:
            yield row.key, matching.pop()


def _has_generated_id(row: InboxRow | OutboxRow) -> bool:
    return _GENERATED_ID.fullmatch(row.message_id or "") is not None
