"""Reads a consumer's inbox rows for ``inbox show`` and ``inbox list``."""

import heapq
import time
from itertools import islice
from typing import Any, NamedTuple

from claim_check import inbox_stores
from claim_check.inbox import InboxRow
from claim_check.settings import ConsumerSettings
from claim_check.spec.tables import InboxState
from claim_check_ops.operations.events.lookup import find, find_completed
from claim_check_ops.operations.events.row_views import row_document
from claim_check_ops.operations.events.selection import Selection


def rows_with_id(settings: ConsumerSettings, identity: str, *, tenant: str | None, max_rows: int) -> list[InboxRow]:
    store = inbox_stores.inbox_table(settings.inbox_table)
    consumer, blocks = settings.consumer, settings.dlq_url is None
    rows = find(store, identity, consumer=consumer, tenant=tenant, max_rows=max_rows, with_rejections=blocks)
    return rows or find_completed(store, identity, consumer=consumer, tenant=tenant, max_rows=max_rows)


class UnfinishedRows(NamedTuple):
    """The longest idle of the ``matching`` rows. The count is ``complete`` if every unfinished row was read."""

    rows: list[InboxRow]
    matching: int
    complete: bool
    now: float

    def document(self) -> dict[str, Any]:
        rows = [row_document(row, now=self.now) for row in self.rows]
        return {"matching": self.matching, "complete": self.complete, "rows": rows}


def unfinished_rows(
    settings: ConsumerSettings,
    selection: Selection,
    *,
    state: InboxState | None,
    stuck_after: float | None,
    limit: int,
    max_rows: int,
) -> UnfinishedRows:
    now = time.time()
    open_rows = inbox_stores.inbox_table(settings.inbox_table).open_rows(settings.consumer, state=state)
    read = list(islice(open_rows, max_rows + 1))
    matching = [row for row in read[:max_rows] if selection.has_row(row)]
    if stuck_after is not None:
        matching = [row for row in matching if row.is_stuck(now, after_seconds=stuck_after)]
    oldest = heapq.nsmallest(limit, matching, key=lambda row: (row.updated_at, row.key))
    return UnfinishedRows(oldest, len(matching), len(read) <= max_rows, now)
