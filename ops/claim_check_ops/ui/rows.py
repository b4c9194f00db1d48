"""Prepares inbox rows for the console's templates."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claim_check_ops.inbox.loads import shown_state
from claim_check_ops.inbox.views import row_document

if TYPE_CHECKING:
    from claim_check.consume.inbox import InboxRow
    from claim_check.settings import ConsumerSettings


def row_values(row: InboxRow, settings: ConsumerSettings, *, now: float) -> dict[str, Any]:
    """Return a row's fields as in ``inbox show --json``.

    The state is more specific if the row is overdue or is blocking its FIFO group.
    """
    values = row_document(row, now=now)
    state = shown_state(row)
    if values["overdue"]:
        state = "OVERDUE"
    elif state == "FAILED" and not settings.dlq_url and row.attempts >= settings.max_attempts:
        state = "BLOCKS_ITS_GROUP"
    return values | {"state": state}
