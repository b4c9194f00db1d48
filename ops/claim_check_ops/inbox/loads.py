"""What commands and pages say about a load: an event whose handler commits in parts, with ``tx.load``."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from claim_check.consume.inbox import is_paused
from claim_check.consume.inbox.rows import awaits_replacement

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claim_check.consume.inbox import InboxRow

LOADED_TWICE: Final = (
    "Sending or dropping the file again as a new event would load them twice. "
    "To correct a dead-lettered file and continue its load, use `claim-check dlq replace`."
)
"""Follows a sentence about the committed items of a load."""


def shown_state(row: InboxRow) -> str:
    """The state of a row for people.

    A paused load is stored as ``FAILED``, and an event as ``DEAD_LETTERED`` until its replacement is received.
    """
    if awaits_replacement(row):
        return "REPLACED"
    return "PAUSED" if is_paused(row) else row.state


def committed_items(row: InboxRow | None) -> int | None:
    """Items that an unfinished load has committed; None if there are none."""
    return None if row is None else row.position.items or None


def what_stays(rows: Iterable[InboxRow | None]) -> str:
    """A warning for an operator who gives up these events; empty if none of them is partly loaded."""
    items = {row.key: row.position.items for row in rows if row is not None and row.position.items}
    if not items:
        return ""
    if len(items) > 1:
        return f"{len(items)} events are partly loaded. Their committed items stay in your tables. {LOADED_TWICE}"
    (count,) = items.values()
    return f"The event is partly loaded. The committed items ({count}) stay in your tables. {LOADED_TWICE}"
