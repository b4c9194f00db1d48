"""Counts what a load's ``apply`` sends to PostgreSQL, to find out whether a caught error has cost it good items.

A batch in which something failed or was undone is normally split. That would be slow for an ``apply`` that isolates its
own bad rows, so the batch is kept if each affected statement accounts for every item.
"""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from typing import Final, NamedTuple

from claim_check.sql.statements import changes_rows, target_of

_OF_SCHEMA: Final = "42"
"""The class of errors that no row's values can cause, such as a missing table."""

_MIN_ITEMS: Final = 10
"""In a smaller batch, the numbers could add up by coincidence, and splitting costs little."""

_NO_STATEMENT: Final = ""
"""Stands for the SQL of a savepoint that was undone before it ran any, as after an error in Python."""


class _Run(NamedTuple):
    text: str
    savepoint: int | None
    rows: int = 0
    is_undone: bool = False


class _Savepoint(NamedTuple):
    name: object
    number: int
    first_run: int


class BatchTally:
    """The statements and savepoints of one batch.

    Attributes:
        items: The number of items in the batch, or 0 if the transaction isn't a batch's, so that nothing is kept.
        sent_rows: The number of rows that ``apply`` tried to write, whatever became of them.
        sent_by_target: Those rows for each command and table, including all that a failed pipeline sent.
        read_rows: The number of rows about which it may have learned something, from a result or an error.
    """

    def __init__(self) -> None:
        self.items = 0
        self.sent_rows = 0
        self.sent_by_target = Counter[str]()
        self.read_rows = 0
        self._runs: list[_Run] = []
        self._open: list[_Savepoint] = []
        self._numbers = count()
        self._failures = 0
        self._probes: set[str] = set()
        self._has_failed = False
        self._has_undone_unseen = False

    def note_statement(self, text: str, rows: int = 0) -> None:
        """Record that a statement has begun, or has written ``rows``."""
        if self.items:
            self._runs.append(_Run(text, self._open[-1].number if self._open else None, rows))

    def note_sent(self, text: str, rows: int) -> None:
        self.sent_rows += rows
        self.sent_by_target[target_of(text)] += rows

    def note_read(self, rows: int) -> None:
        self.read_rows += rows

    def note_outcome_read(self) -> None:
        """Record that ``apply`` has looked at a write's outcome, which may concern any row that it has sent."""
        self.read_rows = max(self.read_rows, self.sent_rows)

    def note_failure(self, text: str, sqlstate: str | None) -> None:
        self._failures += 1
        self._has_failed = True
        self.read_rows += 1  # such as that the row exists
        if sqlstate is not None and sqlstate.startswith(_OF_SCHEMA) and not changes_rows(text):
            self._probes.add(text)

    @contextmanager
    def pipelined(self) -> Iterator[None]:
        """Count a failed pipeline as one row, because the number that it sends before the error arrives varies."""
        failures, sent_rows = self._failures, self.sent_rows
        try:
            yield
        finally:
            if self._failures > failures:
                self.sent_rows = min(self.sent_rows, sent_rows + 1)

    def note_savepoint(self, name: object) -> None:
        self._has_undone_unseen |= self._has_failed  # only a rollback can have ended that failure
        if self.items:
            self._open.append(_Savepoint(name, next(self._numbers), len(self._runs)))

    def note_release(self, name: object) -> None:
        if (depth := self._depth_of(name)) is not None:
            del self._open[depth:]

    def note_rollback(self, name: object) -> None:
        """Record a rollback to a savepoint. Each statement since then counts as undone once, however often it ran."""
        self._has_failed = False
        depth = self._depth_of(name)
        if depth is None:
            self._has_undone_unseen = True
            return
        savepoint = self._open[depth]
        texts = {run.text for run in self._runs[savepoint.first_run :]} or {_NO_STATEMENT}
        self._runs[savepoint.first_run :] = [_Run(text, savepoint.number, is_undone=True) for text in texts]
        del self._open[depth + 1 :]

    def _depth_of(self, name: object) -> int | None:
        return next((depth for depth in reversed(range(len(self._open))) if self._open[depth].name == name), None)

    def may_lack_items(self) -> bool:
        """Return whether a failure or a rollback may have affected more than one item.

        An undone statement accounts for every item in either of two ways. It ran in a savepoint for each item, or it
        wrote a row for all items but a few, and was undone at least once for each of those. A failed
        probe of the schema doesn't count if the items were written anyway.
        """
        if self._has_failed or self._has_undone_unseen:
            return True
        probes = self._probes if self.sent_rows >= self.items else set()
        undone = Counter(run.text for run in self._runs if run.is_undone and run.text not in probes)
        if not undone:
            return False
        savepoints = Counter(text for text, number in {run[:2] for run in self._runs} if number is not None)
        rows: Counter[str] = Counter()
        for run in self._runs:
            rows[run.text] += run.rows
        reached = self.items - undone.pop(_NO_STATEMENT, 0)
        del savepoints[_NO_STATEMENT]
        if self.items < _MIN_ITEMS or reached not in {0, self.items, *savepoints.values()}:
            return True
        return not all(
            savepoints[text] >= reached or rows[text] < self.items <= rows[text] + times
            for text, times in undone.items()
        )
