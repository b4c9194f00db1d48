"""Describes a file as a series of *stretches*. Each is either a run, or some rows to read one by one."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from itertools import compress
from typing import Any, Final, NamedTuple

MIN_RUN_ROWS: Final = 64
"""Fewer rows than this are read faster one by one."""

_FAILURES_AT_FIRST: Final = 3
_FAILURES_AT_MOST: Final = 8

ABSENT: Final = object()
"""Stands for a key that a JSON object lacks, or for a value that is left out so that the field's default applies."""


@dataclass(frozen=True, slots=True)
class Run:
    """The rows from about one block of text, in file order.

    Attributes:
        lines: The line number of each row.
        records: Each row's list of cells, or its line of JSON.
    """

    lines: Sequence[int]
    records: Sequence[Any]

    def __len__(self) -> int:
        return len(self.lines)

    def __iter__(self) -> Iterator[tuple[int, Any]]:
        """Yield each row's line number and record."""
        return zip(self.lines, self.records, strict=True)

    def __getitem__(self, positions: slice) -> Run:
        return Run(self.lines[positions], self.records[positions])


type Stretch = Iterable[tuple[int, Any]]
"""The line numbers and records of some rows: either a `Run`, or rows that have to be read one by one.

The latter are read lazily, because reading a row can reject it or fail the file. Finish one stretch before the next.
"""


class RunCells(NamedTuple):
    """A run's cells, by column.

    Attributes:
        names: The names of the columns. An ignored column has an empty name.
        at: Returns the cells of the column at a position in ``names``.
        have_one_order: Whether every row has all of these columns, in this order. JSON objects may not.
    """

    names: Sequence[str]
    at: Callable[[int], Sequence[Any]]
    have_one_order: bool = True


def without_lines(stretches: Iterable[Stretch], lines: AbstractSet[int]) -> Iterator[Stretch]:
    """Yield the same stretches, without the rows on these lines."""
    for rows in stretches:
        if not lines or (isinstance(rows, Run) and lines.isdisjoint(rows.lines)):
            yield rows
        elif isinstance(rows, Run):
            is_kept = [line not in lines for line in rows.lines]
            yield Run(list(compress(rows.lines, is_kept)), list(compress(rows.records, is_kept)))
        else:
            yield (row for row in rows if row[0] not in lines)


class Attempts:
    """Gives up on a shortcut after a few failures, so that a file that doesn't suit it wastes little time.

    Each success allows one more failure, up to a limit, so that occasional odd rows don't slow down the whole file.
    """

    def __init__(self) -> None:
        self._failures_left = _FAILURES_AT_FIRST

    def may_continue(self) -> bool:
        return self._failures_left > 0

    def record(self, *, has_succeeded: bool) -> None:
        change = 1 if has_succeeded else -1
        self._failures_left = min(self._failures_left + change, _FAILURES_AT_MOST)
