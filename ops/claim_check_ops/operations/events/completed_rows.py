"""Scans part of the inbox table for completed rows, which aren't indexed.

Callers use the result only as a hint, so errors are ignored.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from botocore.exceptions import BotoCoreError, ClientError

from claim_check.errors import ClaimCheckError
from claim_check.inbox.rows import is_withdrawn, linked_id
from claim_check_ops.operations.events.lookup import MAX_ROWS, EventIds, tenant_of

if TYPE_CHECKING:
    from claim_check.inbox import InboxRow, InboxStore


class _LimitReached(Exception):
    """Raised to stop the scan once it has read enough rows."""


def some_completed_rows(store: InboxStore, consumer: str, *, after: float, max_rows: int) -> list[InboxRow]:
    """Return a consumer's completed rows among the first ``max_rows`` rows of the table.

    If an error occurs, return the rows that were found so far.
    """
    read = 0

    def count(rows: int) -> None:
        nonlocal read
        read += rows
        if read > max_rows:
            raise _LimitReached

    found = []
    with suppress(_LimitReached, ClaimCheckError, ClientError, BotoCoreError):
        for row in store.changed_rows(after=after, tenants=(), on_skipped=count):
            count(1)
            if row.consumer == consumer and row.state == "COMPLETED" and linked_id(row) is None:
                found.append(row)
    return found


def find_completed(
    store: InboxStore, identity: str, *, consumer: str, tenant: str | None, max_rows: int = MAX_ROWS
) -> list[InboxRow]:
    """Return the completed rows that match an ID, among the first ``max_rows`` rows of the table."""
    ids = EventIds([identity])
    rows = some_completed_rows(store, consumer, after=0.0, max_rows=max_rows)
    return [row for row in rows if ids.of(row) and tenant in {None, tenant_of(row)} and not is_withdrawn(row)]
