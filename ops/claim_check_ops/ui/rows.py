"""Prepares inbox rows for the console's templates."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claim_check_ops.events.loads import shown_state
from claim_check_ops.events.row_views import row_document

if TYPE_CHECKING:
    from claim_check.consume.inbox import InboxRow
    from claim_check.settings import ConsumerSettings


def row_values(row: InboxRow, settings: ConsumerSettings, *, now: float) -> dict[str, Any]:
    """Return an inbox row's fields as in ``inbox show --json``, with the ``state`` field adjusted for display.

    ``state`` is ``OVERDUE`` if the row's lease expired before its work was done. It is ``BLOCKS_ITS_GROUP`` if the
    event has failed its last attempt and the consumer has no dead-letter queue, because the event then blocks its FIFO
    group.
    """
    values = row_document(row, now=now)
    state = shown_state(row)
    if values["overdue"]:
        state = "OVERDUE"
    elif state == "FAILED" and not settings.dlq_url and row.attempts >= settings.max_attempts:
        state = "BLOCKS_ITS_GROUP"
    return values | {"state": state}
