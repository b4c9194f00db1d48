"""Converts a run's cells a column at a time."""

import math
import re
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import date, datetime, time
from decimal import Decimal
from functools import lru_cache, partial
from itertools import compress, repeat
from operator import is_, not_
from typing import Any, Final, NamedTuple
from uuid import UUID

from claim_check.rows.cell_readers import CACHED_CELLS, CellReader, CellReaders, Clue
from claim_check.rows.field_types import ANY, DATE, DATETIME, DECIMAL, FLOAT, INTEGER, STRING, UNIQUE_ID
from claim_check.rows.formats import Table
from claim_check.rows.instances import InstancePlanner
from claim_check.rows.models import Field, Model
from claim_check.rows.notations import (
    DECIMAL_MARKS,
    ISO_DATE_FORMAT,
    LONGEST_VALUE,
    NUMBERS,
    SPREADSHEET_EXPONENT,
    THOUSANDS_MARKS,
    possible_numbers,
    read_time,
)
from claim_check.rows.rejects import InvalidRow
from claim_check.rows.runs.stretches import ABSENT, MIN_RUN_ROWS, Attempts, Run, Stretch

_INVALID_CELL: Final = (InvalidRow, ValueError, ArithmeticError, RecursionError)
"""What a cell can raise. Converting neither reads the file nor calls the application, so these have no other cause."""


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
    """Converts a column at once if one pattern shows that all its cells are in a standard form, such as ``3.14``.

    The result must be what the field's function from `CellReaders` gives.
    """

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
        if field.type is DECIMAL and cell_types == {float} and all(map(math.isfinite, cells)):
            return Column(list(map(Decimal, map(repr, cells))))
        if field.type.notation is NUMBERS and str not in cell_types:
            return Column(list(map(field.type.convert, cells)))
        return None

    def _from_texts(self, field: Field, cells: Sequence[str]) -> Column | None:
        if field.type is STRING:
            may_be_shortened = self._readers.collects_clues and SPREADSHEET_EXPONENT in "".join(cells)
            return None if may_be_shortened else Column(cells)
        if field.type is INTEGER:
            return self._parsed(field, cells, _INTEGERS, int)
        if field.type is DECIMAL or field.type is FLOAT:
            return self._numbers(field, cells)
        if field.type is DATE and self._allows_iso_dates:
            return self._parsed(field, cells, _DATES, date.fromisoformat)
        if field.type is DATETIME and self._allows_iso_dates:
            return self._parsed(field, cells, _TIMESTAMPS, datetime.fromisoformat)
        return Column(list(map(UUID, cells))) if field.type is UNIQUE_ID else None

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


class ConvertedRun(NamedTuple):
    """A run whose cells are all valid. The model hasn't seen its rows yet, and may still reject some.

    Attributes:
        arguments: What to pass to ``create`` for each row. It can be iterated only once.
        create: Builds one row's instance, or raises `InvalidRow`.
        columns: The converted columns, in the order in which the row-by-row code reads them.
    """

    run: Run
    arguments: Iterable[Any]
    create: Callable[[Any], Any]
    columns: list[Column]

    def resolutions(self) -> Iterable[str]:
        """Return how the ambiguous cells of each row were read."""
        by_column = [column.resolutions for column in self.columns if column.resolutions]
        return map("".join, zip(*by_column, strict=True)) if by_column else repeat("", len(self.run))


class RunConverter:
    """Converts runs to the values that an `InstancePlanner` would pass to the model. It never calls the model."""

    def __init__(
        self, table: Table, model: Model, planner: InstancePlanner, readers: CellReaders, *, needs_resolutions: bool
    ) -> None:
        self._table = table
        self._model = model
        self._planner = planner
        self._readers = readers
        self._needs_resolutions = needs_resolutions
        self._plain_columns = PlainColumns(readers, needs_resolutions=needs_resolutions)
        self._attempts = Attempts()
        self._cached_readers: dict[str, CellReader] = {}

    def convert(self, rows: Stretch, is_proved: Callable[[Clue], bool] | None = None) -> ConvertedRun | None:
        """Convert a run, or return None if these rows must be read one by one.

        ``is_proved`` tells whether earlier rows have given a proof, so that it doesn't matter where it's repeated.
        """
        if not isinstance(rows, Run) or len(rows) < MIN_RUN_ROWS or not self._attempts.may_continue():
            return None
        try:
            converted = self._convert(rows, is_proved)
        except _INVALID_CELL:
            converted = None  # the row-by-row code will report that cell in its turn
        self._readers.clues.clear()
        self._readers.resolutions.clear()
        self._attempts.record(has_succeeded=converted is not None)
        return converted

    def _convert(self, run: Run, is_proved: Callable[[Clue], bool] | None) -> ConvertedRun | None:
        cells = self._table.cells_of(run)
        steps = self._planner.simple_steps(cells.names)
        positional = self._model.positional
        if not steps or self._model.has_shared_names or any(field.type.calls_application for _, (*_, field) in steps):
            return None
        if not cells.have_one_order and positional is None:
            return None  # such a model can tell in which order it gets its values
        columns = []
        values = {}
        for position, (name, read, blanks, field) in steps:
            column = self._column(field, read, blanks, position, cells.at(position))
            if column is None or (not cells.have_one_order and _depends_on_order(column, is_proved)):
                return None
            columns.append(column)
            values[name] = column.values
        if positional is None:
            return ConvertedRun(run, _as_dicts(values), self._planner.create, columns)
        in_order = [values.get(name) or repeat(default, len(run)) for name, default in positional.defaults.items()]
        return ConvertedRun(run, zip(*in_order, strict=True), positional.create, columns)

    def _column(
        self, field: Field, read: CellReader, possible_blanks: Iterable[object], position: int, cells: Sequence[Any]
    ) -> Column | None:
        """Convert a column's filled cells together, and then put the blank ones back among them."""
        blanks = [blank for blank in possible_blanks if blank in cells]
        if self._table.is_json and ABSENT in cells:
            if field.required:
                return None
            blanks.append(ABSENT)
        if not blanks:
            return self._filled_column(field, read, cells)

        value_of_blank = {}
        resolution_of_blank = {}
        for blank in blanks:
            value_of_blank[blank], resolution_of_blank[blank] = self._read_blank(field, position, blank)
        is_blank = list(map(blanks.__contains__, cells))
        filled_cells = list(compress(cells, map(not_, is_blank)))
        filled = self._filled_column(field, read, filled_cells) if filled_cells else Column(())
        if filled is None:
            return None

        def with_blanks(items: Iterable[Any], item_of_blank: Mapping[Any, Any]) -> list[Any]:
            next_item = iter(items).__next__
            return [item_of_blank[cell] if blank else next_item() for cell, blank in zip(cells, is_blank, strict=True)]

        has_resolutions = self._needs_resolutions and (filled.resolutions or any(resolution_of_blank.values()))
        return Column(
            with_blanks(filled.values, value_of_blank),
            with_blanks(filled.clues, dict.fromkeys(blanks)) if filled.clues else (),
            with_blanks(filled.resolutions or repeat(""), resolution_of_blank) if has_resolutions else (),
            filled.only_proof,
        )

    def _read_blank(self, field: Field, position: int, blank: Any) -> tuple[object, str]:
        """Return a blank cell's value and resolution, or raise `InvalidRow` if the field needs a value."""
        values: dict[str, Any] = {}
        if blank is not ABSENT:
            self._planner.add_blank(values, field, position, blank)
        resolution = self._readers.resolutions.pop() if self._readers.resolutions else ""
        positional = self._model.positional
        return values.get(field.name, positional.defaults[field.name] if positional else ABSENT), resolution

    def _filled_column(self, field: Field, read: CellReader, cells: Sequence[Any]) -> Column | None:
        """Convert cells that aren't blank. A *note* is a clue or a resolution."""
        cell_types: set[type] = set(map(type, cells)) if self._table.is_json else {str}
        if plain := self._plain_columns.convert(field, cells, cell_types):
            return plain
        if field.type is DATETIME and cell_types == {str} and (split := split_clocks(cells)):
            with_sample_clock, clocks, sample_clock = split
            days = self._cell_by_cell(field, read, with_sample_clock, cell_types)
            if days.values[0].timetz() == sample_clock:  # otherwise a stated format gives the digits another meaning
                values = list(map(datetime.combine, days.values, clocks, strict=False))
                resolutions = [of_day and f"{value};" for of_day, value in zip(days.resolutions, values, strict=False)]
                return Column(values, days.clues, resolutions)
        return self._cell_by_cell(field, read, cells, cell_types)

    def _cell_by_cell(self, field: Field, read: CellReader, cells: Sequence[Any], cell_types: set[type]) -> Column:
        can_have_notes = field.type.notation or field.raw_notation
        if can_have_notes:
            read = partial(_read_with_notes, self._readers, read)
        if cell_types == {str} and max(map(len, cells)) <= LONGEST_VALUE:  # as keys, 1, 1.0, and true would be equal
            if field.name not in self._cached_readers:
                self._cached_readers[field.name] = lru_cache(CACHED_CELLS)(read)
            read = self._cached_readers[field.name]
        results = list(map(read, cells))
        if not can_have_notes:
            return Column(results)
        values, clues, resolutions = zip(*results, strict=True)
        has_resolutions = self._needs_resolutions and any(resolutions)
        return Column(values, clues if any(clues) else (), resolutions if has_resolutions else ())


def _read_with_notes(readers: CellReaders, read: CellReader, cell: object) -> tuple[Any, Clue | None, str]:
    value = read(cell)
    clue = readers.clues.pop() if readers.clues else None
    resolution = readers.resolutions.pop() if readers.resolutions else ""
    return value, clue, resolution


def _depends_on_order(column: Column, is_proved: Callable[[Clue], bool] | None) -> bool:
    """Return whether it matters where a column comes in each row, since clues and resolutions are recorded in order."""
    only_repeats_proof = column.only_proof and is_proved and is_proved(column.only_proof)
    return bool(column.resolutions or (column.clues and not only_repeats_proof))


def _as_dicts(values: Mapping[str, Sequence[Any]]) -> Iterable[dict[str, Any]]:
    """Regroup each field's values by row, leaving out those that are `ABSENT`."""
    named_values = map(zip, repeat(list(values)), zip(*values.values(), strict=True))
    if not any(any(map(is_, column, repeat(ABSENT))) for column in values.values()):
        return map(dict, named_values)
    return ({name: value for name, value in row if value is not ABSENT} for row in named_values)
