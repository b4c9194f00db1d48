"""What the CLI and the console say about the items that a handler's ``tx.load`` has committed."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from claim_check.handler.progress import START_FILE_OVER, START_OVER
from claim_check.inbox import InboxRow
from claim_check_ops.operations.events.republishing import ITEMS_ARE_NOT_ROWS, ONLY_HERE

SENT_AGAIN: Final = "Sending or uploading the file again as a new event would load them twice."
"""A warning that follows a sentence about a load's committed items, to which "them" refers."""

LOADED_TWICE: Final = (
    f"{SENT_AGAIN} To correct a dead-lettered file and continue its load, use `claim-check dlq replace`."
)
"""`SENT_AGAIN` plus the remedy, for an event that is dead-lettered or can be."""

UPLOAD_AGAIN: Final = (
    "To continue its load, have a corrected file uploaded under the same name, or use `claim-check dlq replace`. "
    "Another name would load them twice."
)
"""Replaces `LOADED_TWICE` for a file that is loaded once per name."""

OTHER_NAME: Final = "Uploading the file under another name would load them twice."
"""Replaces `SENT_AGAIN` for a file that is loaded once per name."""

_ONLY_THE_REST: Final = f"A new event must contain only the remaining items, and go {ONLY_HERE}. {ITEMS_ARE_NOT_ROWS}."


def committed_items(row: InboxRow | None) -> int | None:
    """Return the number of items that an unfinished load has committed, or None if there are none."""
    return None if row is None else row.position.items or None


def what_stays(
    rows: Iterable[InboxRow | None], *, replaceable: bool = True, by_name: bool = False, deleted: bool = False
) -> str:
    """Return a warning that skipping or deleting events doesn't undo their committed items, if they have any."""
    loads = [row for row in rows if row is not None and row.position.items]
    items = {row.key: row.position.items for row in loads}
    if not items:
        return ""
    advice = LOADED_TWICE if replaceable else f"{SENT_AGAIN} {_ONLY_THE_REST}"
    if replaceable and by_name:
        advice = f"{UPLOAD_AGAIN} Once its message is deleted, another upload is dead-lettered for you to decide."
    has_file = any(row.is_of_file for row in loads)
    if deleted:
        steps = START_FILE_OVER if has_file else START_OVER
        advice = f"{OTHER_NAME if by_name else SENT_AGAIN} To start over, {steps}."
    elif has_file:
        advice += f" To start over instead, {START_FILE_OVER}."
    if len(items) > 1:
        return f"{len(items):,} events are partly loaded. Their committed items stay in your tables. {advice}"
    (count,) = items.values()
    return f"The event is partly loaded. The committed items ({count:,}) stay in your tables. {advice}"
