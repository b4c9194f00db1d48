"""What commands and pages say about a load: an event whose handler commits in parts, with ``tx.load``."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from claim_check.consume.inbox import is_paused
from claim_check.consume.inbox.rows import SKIPPED, awaits_replacement, is_of_file

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claim_check.consume.inbox import InboxRow

SENT_AGAIN: Final = "Sending or uploading the file again as a new event would load them twice."
"""Follows a sentence about the committed items of a load."""

LOADED_TWICE: Final = (
    f"{SENT_AGAIN} To correct a dead-lettered file and continue its load, use `claim-check dlq replace`."
)
"""`SENT_AGAIN` for an event that is in a dead-letter queue, or can get there."""

UPLOAD_AGAIN: Final = (
    "To continue its load, have a corrected file uploaded under the same name, or use `claim-check dlq replace`. "
    "Another name would load them twice."
)
"""In place of `LOADED_TWICE`, for a file that is loaded once per name."""

OTHER_NAME: Final = "Uploading the file under another name would load them twice."
"""In place of `SENT_AGAIN`, for a file that is loaded once per name."""

_START_OVER: Final = (
    "To start over instead, undo the committed items, and upload the file under another name: under the same name, its "
    "load could resume after them."
)


def shown_state(row: InboxRow) -> str:
    """The state of a row for people.

    A paused load is stored as ``FAILED``, and an event as ``DEAD_LETTERED`` until its replacement is received.
    A skipped event is stored as ``COMPLETED``.
    """
    if row.state == "COMPLETED" and row.last_code == SKIPPED:
        return "SKIPPED"
    if awaits_replacement(row):
        return "REPLACED"
    return "PAUSED" if is_paused(row) else row.state


def committed_items(row: InboxRow | None) -> int | None:
    """Items that an unfinished load has committed; None if there are none."""
    return None if row is None else row.position.items or None


def what_stays(rows: Iterable[InboxRow | None], *, replaceable: bool = True, by_name: bool = False) -> str:
    """A warning for an operator who gives up these events; empty if none of them is partly loaded."""
    loads = [row for row in rows if row is not None and row.position.items]
    items = {row.key: row.position.items for row in loads}
    if not items:
        return ""
    advice = LOADED_TWICE if replaceable else f"{SENT_AGAIN} A new event must contain only the remaining items."
    if replaceable and by_name:
        advice = f"{UPLOAD_AGAIN} Once its message is deleted, another upload is dead-lettered for you to decide."
    if any(map(is_of_file, loads)):
        advice += f" {_START_OVER}"
    if len(items) > 1:
        return f"{len(items):,} events are partly loaded. Their committed items stay in your tables. {advice}"
    (count,) = items.values()
    return f"The event is partly loaded. The committed items ({count:,}) stay in your tables. {advice}"
