"""Prepares inbox rows for the console's templates."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claim_check.errors import WAITING
from claim_check.inbox.rows import RERUN
from claim_check_ops.operations.events.loads import shown_state
from claim_check_ops.operations.events.row_advice import blocks_its_group, operator_decision
from claim_check_ops.operations.events.row_views import row_document

if TYPE_CHECKING:
    from claim_check.inbox import InboxRow
    from claim_check.settings import ConsumerSettings


def row_values(row: InboxRow, settings: ConsumerSettings, *, now: float) -> dict[str, Any]:
    """Return an inbox row's fields as in ``inbox show --json``, with the ``state`` field adjusted for display.

    ``state`` is ``OVERDUE`` if the row's lease expired before its work was done. It is ``BLOCKS_ITS_GROUP`` if the
    message was rejected or has failed its last attempt, and the consumer has no dead-letter queue.
    """
    values = row_document(row, now=now)
    state = operator_decision(row) or shown_state(row)
    if values["overdue"]:
        state = "OVERDUE"
    elif state == "FAILED" and blocks_its_group(row, settings):
        state = "BLOCKS_ITS_GROUP"
    return values | {"state": state_or_waiting(state, row.last_code)}


def state_or_waiting(state: str, code: str | None) -> str:
    """Return ``WAITING`` for a handler's wait or a queued rerun, which are stored as ``FAILED``."""
    return "WAITING" if state == "FAILED" and code in {WAITING, RERUN} else state
