"""Finds the scheduled rows that are due in DynamoDB, and adds those for FIFO queues to their groups.

A group's rows share a partition of the index, so they're read in order. Whenever a row can't be released, its group is
*held* for the rest of that read. Two sweeps therefore can't reorder a group: each passes a row only once it has left
the ``SCHEDULED`` state.
"""

import math
from collections.abc import Iterator, Sequence
from typing import Final, Protocol

from claim_check.errors import OutboxFull, Unavailable
from claim_check.outbox.rows import PORTION, DueRows, OutboxRow, Run, report_if_unknown
from claim_check.runtime import Runtime

_READ_SECONDS: Final = 1.0
"""How long to search for a full portion among rows that must wait."""

_INDEX_SECONDS: Final = 2.0
"""A row staged this shortly before a read holds its group, because an earlier one may not be in the index yet."""

_ROWS_AT_ONCE: Final = 9
"""The number of a group's rows that one transaction releases. Ten items of the largest size would exceed its 4 MB."""


class DueItemStore(Protocol):
    def due_rows(self, now: float) -> Iterator[OutboxRow]:
        """Yield the scheduled rows that are due. See `claim_check.outbox.rows.OutboxStore`."""

    def join_group(self, rows: Sequence[OutboxRow], runtime: Runtime) -> None:
        """Release one group's scheduled rows. See `claim_check.outbox.items.OutboxItems`."""


class DueItems:
    """One pass over the scheduled rows that were due when it began.

    If a sweep spends most of its time on the rows of held groups or paused destinations, the next one continues its
    read. Otherwise, enough such rows would keep every sweep from reaching the others.

    Attributes:
        has_more: Whether any rows may be left to read.
        oldest: The earliest due time among the rows seen, or infinity.
    """

    def __init__(self, store: DueItemStore, run: Run) -> None:
        self.has_more = True
        self.oldest = math.inf
        self._store = store
        self._run = run
        self._read = DueRows(iter(()), began=0.0)
        self._has_begun = False
        self._is_continued = False
        self._skipped = 0
        self._taken = 0

    def read(self) -> list[OutboxRow]:
        """Return the next portion of rows, without those that must wait."""
        if not self.has_more:
            return []
        runtime = self._run.runtime
        if not self._has_begun:
            self._begin()
        ends = runtime.monotonic() + _READ_SECONDS
        portion = []
        for row in self._read.rows:
            if self._can_release(row):
                portion.append(row)
            if len(portion) == PORTION or runtime.monotonic() >= ends:
                self._run.unread_due[:] = [self._read] if self._skipped > self._taken else []
                return portion
        self._run.unread_due.clear()
        self._has_begun = False
        self.has_more = self._is_continued  # start again, for the held groups and the rows that fell due since
        return portion

    def join_groups(self, portion: Sequence[OutboxRow]) -> list[OutboxRow]:
        """Release a portion's FIFO rows. Return what there is to lease: one row of each group, and the other rows."""
        by_name: dict[str, list[OutboxRow]] = {}
        for row in portion:
            by_name.setdefault(row.group_key or row.key, []).append(row)
        self._run.calls.map(self._join, [rows for rows in by_name.values() if rows[0].group_key])
        return [rows[0] for rows in by_name.values()]

    def _begin(self) -> None:
        unread = self._run.unread_due
        now = self._run.runtime.now()
        self._has_begun = True
        self._is_continued = bool(unread)
        self._read = unread[0] if unread else DueRows(self._store.due_rows(now), began=now)
        self.oldest = min(self.oldest, self._read.held_since)

    def _can_release(self, row: OutboxRow) -> bool:
        self.oldest = min(self.oldest, row.due_at)
        report_if_unknown(row, self._run.runtime.telemetry)
        is_fresh = row.ordered and self._read.began < row.staged_at + _INDEX_SECONDS
        must_wait = is_fresh or row.group_key in self._read.held or self._run.pauses.skip(row.destination)
        if row.state != "SCHEDULED" or must_wait:
            self._hold(row)
            self._skipped += 1
            return False
        self._taken += 1
        return True

    def _join(self, rows: Sequence[OutboxRow]) -> None:
        runtime = self._run.runtime
        try:
            while rows and self._run.has_time():
                self._store.join_group(rows[:_ROWS_AT_ONCE], runtime)
                rows = rows[_ROWS_AT_ONCE:]
        except OutboxFull as error:
            runtime.telemetry.log("warning", str(error), errorCode=error.code, **rows[0].log_fields)
        except Unavailable as error:
            runtime.telemetry.count(error.code)
            runtime.telemetry.log("warning", str(error), errorCode=error.code, call="outbox")
        if rows:
            self._hold(rows[0])

    def _hold(self, row: OutboxRow) -> None:
        self._read.held_since = min(self._read.held_since, row.due_at)
        if row.group_key is not None:
            self._read.held.add(row.group_key)
