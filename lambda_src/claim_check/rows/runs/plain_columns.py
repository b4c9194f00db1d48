"""Converts a whole column at once if all its cells are in a standard form, such as ``42``, ``3.14``, or ``2026-01-31``.

One pattern checks the column, and Python's own parsers convert it. For every cell that a pattern accepts, the result
must be what the field's function from `CellReaders` gives. Tests in ``test_runs.py`` compare the two.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Sequence
from datetime import date, datetime, time
from decimal import Decimal
from functools import lru_cache
from typing import Any, Final, NamedTuple

from claim_check.rows.cell_readers import CACHED_CELLS, CellReaders, Clue
from claim_check.rows.date_formats import ISO_DATE_FORMAT
from claim_check.rows.field_types import ANY, DATE, DATETIME, DECIMAL, FLOAT, INTEGER, STRING
from claim_check.rows.models import Field
from claim_check.rows.notations import DECIMAL_MARKS, NUMBERS, THOUSANDS_MARKS, possible_numbers, read_time


def _column_pattern(cell: str) -> re.Pattern[str]:
    return re.compile(rf"(?:{cell}\n)*+", re.ASCII)


_INTEGERS: Final = _column_pattern(r"-?\d{1,30}+")
_DATES: Final = _column_pattern(r"\d{4}-\d\d-\d\d")
_TIMESTAMPS: Final = _column_pattern(r"\d{4}-\d\d-\d\d[T ](?!24)\d\d:\d\d(?::\d\d(?:\.\d{1,9}+)?)?(?:Z|[-+]\d\d:\d\d)?")
"""Leaves ``24:00`` to the row-by-row code, which records how it was read in a load's digest."""

_CLOCK_FORMS: Final = {
    " 13:14": r"(?:[01]?\d|2[0-3]):[0-5]\d",
    " 13:14:15": r"(?:[01]?\d|2[0-3]):[0-5]\d:[0-5]\d",
    " 01:14 PM": r"(?:0?[1-9]|1[0-2]):[0-5]\d [AP]M",
    " 01:14:15 PM": r"(?:0?[1-9]|1[0-2]):[0-5]\d:[0-5]\d [AP]M",
}
"""A sample of each form of clock, and its pattern."""

_LOCAL_TIMESTAMPS: Final = {
    sample: _column_pattern(rf"(?!\d{{4}}-)\d{{1,4}}[-/.]\w{{1,3}}[-/.]\d{{1,4}} {clock}")
    for sample, clock in _CLOCK_FORMS.items()
}
_CLOCK: Final = re.compile(r" (.*)")
_read_clock: Final = lru_cache(CACHED_CELLS)(read_time)

_NUMBERS: Final = {
    mark: _column_pattern(rf"-?(?:[1-9]\d{{0,2}}+(?:[{other}]\d\d\d){{1,9}}+|\d{{1,30}}+)(?:[{mark}]\d{{1,30}}+)?")
    for mark, other in THOUSANDS_MARKS.items()
}

_LAST_THREE_DIGITS: Final = re.compile(r"[.,]\d\d\d\n")
_AMBIGUOUS_NUMBER: Final = re.compile(r"-?[1-9]\d{0,2}[.,]\d{3}")
"""Matches a number whose mark could also separate thousands, such as ``1.250``, but not ``0.250`` or ``1000.250``."""


class Column(NamedTuple):
    """A converted column. Each sequence has an item for every row, or is empty if no row has one.

    Attributes:
        clues: What each cell reveals about how the column writes numbers or dates. See `CellReaders`.
        resolutions: How each ambiguous cell was read. See `CellReaders`.
        only_proof: The one clue that all of ``clues`` repeat, if they do no more than prove the decimal mark.
    """

    values: Sequence[Any]
    clues: Sequence[Clue | None] = ()
    resolutions: Sequence[str] = ()
    only_proof: Clue | None = None


class PlainColumns:
    """Converts the columns that have only cells in a standard form, during one pass over a file."""

    def __init__(self, readers: CellReaders, *, needs_resolutions: bool) -> None:
        self._readers = readers
        self._allows_iso_dates = readers.format.date_format in {None, ISO_DATE_FORMAT}
        self._needs_clues = readers.collects_clues and not readers.format.decimal
        self._needs_resolutions = needs_resolutions

    def convert(self, field: Field, cells: Sequence[Any], cell_types: set[type]) -> Column | None:
        """Convert a field's nonblank cells, or return None unless they're all in a standard form.

        Raises:
            ValueError: A cell has the standard form but is invalid, as ``2026-02-30`` is.
        """
        if field.type is ANY and field.raw_notation is None:
            return Column(cells)
        if cell_types == {str}:
            return self._from_texts(field, cells)
        if field.type is INTEGER and cell_types == {int} and max(map(abs, cells)) <= sys.maxsize:
            return Column(cells)
        if field.type.notation is NUMBERS and str not in cell_types:
            return Column(list(map(field.type.convert, cells)))
        return None

    def _from_texts(self, field: Field, cells: Sequence[str]) -> Column | None:
        if field.type is STRING:
            return Column(cells)
        if field.type is INTEGER:
            return self._parsed(field, cells, _INTEGERS, int)
        if field.type is DECIMAL or field.type is FLOAT:
            return self._numbers(field, cells)
        if field.type is DATE and self._allows_iso_dates:
            return self._parsed(field, cells, _DATES, date.fromisoformat)
        if field.type is DATETIME and self._allows_iso_dates:
            return self._parsed(field, cells, _TIMESTAMPS, datetime.fromisoformat)
        return None

    def _parsed(
        self, field: Field, cells: Sequence[str], pattern: re.Pattern[str], parse: Callable[[str], object]
    ) -> Column | None:
        is_plain = self._readers.is_all_plain(field) or _matching_text(pattern, cells)
        return Column(list(map(parse, cells))) if is_plain else None

    def _numbers(self, field: Field, cells: Sequence[str]) -> Column | None:
        parse = Decimal if field.type is DECIMAL else float
        mark = self._readers.decimal_mark(field)
        if self._readers.is_all_plain(field):
            return Column(list(map(parse, _without_marks(cells, mark))))
        text = _matching_text(_NUMBERS[mark], cells)
        may_be_ambiguous = _LAST_THREE_DIGITS.search(text)
        if may_be_ambiguous or not text:
            self._readers.irregular_fields.add(field.name)  # so that a later pass checks these numbers too
        if not text:
            mark = THOUSANDS_MARKS[mark]  # unless a cell is ambiguous, the mark that was merely assumed doesn't matter
            text = "" if self._readers.has_convention(field) else _matching_text(_NUMBERS[mark], cells)
            if not text or _LAST_THREE_DIGITS.search(text):
                return None
        other = THOUSANDS_MARKS[mark]
        plain = _without_marks(cells, mark)
        values = list(map(parse, plain))
        proof = Clue(field, NUMBERS, "", {DECIMAL_MARKS[mark]: None})
        has_clues = self._needs_clues and (mark in text or other in text)
        clues = [proof if mark in cell or other in cell else None for cell in cells] if has_clues else []
        if not may_be_ambiguous:
            return Column(values, clues, only_proof=proof)

        matches = map(_AMBIGUOUS_NUMBER.fullmatch, cells)
        if self._needs_clues:
            # The evidence counts ambiguous numbers, but never uses their digits.
            ambiguous = {one: Clue(field, NUMBERS, f"1{one}250", possible_numbers(f"1{one}250")) for one in ".,"}
            clues = [ambiguous[match[0][-4]] if match else clue for match, clue in zip(matches, clues, strict=True)]
        pairs = zip(cells, plain, strict=True) if self._needs_resolutions else ()
        return Column(
            values, clues, [f"{number};" if _AMBIGUOUS_NUMBER.fullmatch(cell) else "" for cell, number in pairs]
        )


def _without_marks(numbers: Sequence[str], decimal_mark: str) -> Sequence[str]:
    """Write numbers as Python does, with a decimal point and without thousands separators."""
    text = "\n".join(numbers)
    plain = text.replace(THOUSANDS_MARKS[decimal_mark], "").replace(",", ".")
    return numbers if plain == text else plain.split("\n")


def split_clocks(cells: Sequence[str]) -> tuple[list[str], list[time], time] | None:
    """Split off the clocks of timestamps such as ``01/31/2026 14:30``, or return None unless all have the same form.

    Each cell gets the same sample clock instead, so that the cells of one day are equal, and are parsed only once.
    """
    for sample, pattern in _LOCAL_TIMESTAMPS.items():
        if text := _matching_text(pattern, cells):
            days = [cell.partition(" ")[0] + sample for cell in cells]
            clocks = _CLOCK.findall(text)
            is_iso = not sample.endswith("M") and len("".join(clocks)) == len(cells) * (len(sample) - 1)
            return days, list(map(time.fromisoformat if is_iso else _read_clock, clocks)), read_time(sample.lstrip())
    return None


def _matching_text(pattern: re.Pattern[str], cells: Sequence[str]) -> str:
    """Return the cells with a line feed after each one, or an empty string unless they all match."""
    text = "\n".join(cells) + "\n"
    has_multiline_cell = text.count("\n") != len(cells)
    return text if not has_multiline_cell and pattern.fullmatch(text) else ""
