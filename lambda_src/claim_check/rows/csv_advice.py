"""Suggests a `FileFormat` for a CSV file with an invalid row. An empty string means that there's no safe advice."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from itertools import takewhile
from typing import Protocol

from claim_check.errors import InvalidPayload
from claim_check.payloads.file_format import FileFormat
from claim_check.rows.csv_records import Record
from claim_check.rows.footer import footer_from
from claim_check.rows.header import is_value, long_title_advice, single_column_advice
from claim_check.rows.totals import is_total_in_footer


class _Table(Protocol):
    """The parts of `CsvTable` that advice depends on."""

    format: FileFormat
    separator: str
    has_header: bool
    header_line: int
    width: int

    def all_records(self) -> Iterator[Record]: ...
    def first_records(self) -> list[Record]: ...
    def records(self) -> Iterator[Record]: ...
    def compared_records(self) -> Iterator[Record]: ...
    def without_totals(self, records: Iterator[Record], on_total: Callable[[Record], None]) -> Iterator[Record]: ...
    def fits(self, cells: list[str]) -> bool: ...
    def looks_like_data(self, line: int, cells: list[str]) -> bool: ...


def for_row_without_values(table: _Table, line: int, cells: list[str]) -> str:
    """Suggest how to skip a row with no numbers or dates, which may be a footnote or a line of units."""
    if any(map(is_value, cells)) or table.width == 1 or table.looks_like_data(line, cells):
        return ""
    if table.has_header and line == table.header_line + 1:
        skip = f"skip the header and this line with format=FileFormat(title_rows={line}, columns=[...])"
        return f"{skip}, but only if line {line} never holds data"
    skip = _for_footer(table, line)
    return f"{skip}, but only if they never hold data" if skip else ""


def for_total_or_note(table: _Table, line: int) -> str:
    """Suggest how to skip a total or a note, or to read it as data."""
    as_data = f"pass format={FileFormat(footer_rows=0)} to read every row as data"
    if footer := _for_footer(table, line):
        return f"{footer}, or {as_data}"
    return f"{as_data}. If no data follows that line, set footer_rows to the number of lines from there to the end"


def for_wrong_width(table: _Table, line: int, cells: list[str]) -> str:
    """Suggest how to read a file that has a row with too few or too many cells."""
    if len(cells) < table.width:  # a short row that looks like data may be the end of a truncated file
        return "" if table.looks_like_data(line, cells) else _for_footer(table, line)
    is_guessed = table.has_header and table.format.title_rows is None
    if is_guessed and (advice := long_title_advice(table.first_records())):
        return advice
    if table.width > 1 or table.format.separator:
        return _for_trailing_separator(table)
    advice = single_column_advice(table.first_records(), table.separator)
    return f"{advice}, but only if the file has one column" if table.has_header else advice


def _for_trailing_separator(table: _Table) -> str:
    """Suggest how to read rows that all end with the same number of extra cells, if those are empty."""
    try:
        [extra, *others] = {tuple(cells[table.width :]) for _, cells in table.compared_records()}
    except InvalidPayload:  # a later syntax error is reported elsewhere
        return ""
    if others or not extra or any(extra):
        return ""
    advice = "add None to columns for each extra cell, but only if every value is in the right column"
    header = f"replace the header with format=FileFormat(title_rows={table.header_line}, columns=[...]), and "
    return header + advice if table.has_header else advice


def _for_footer(table: _Table, line: int) -> str:
    may_be_data = partial(_may_be_data, table)
    footer = footer_from(line, table.all_records(), may_be_data)
    # Stating a footer turns off the detection of totals, so the footer has to include them.
    if footer and table.format.footer_rows != 0 and (total := _first_total_above(table, line)):
        footer = footer_from(total, table.all_records(), lambda at, row: at < line and may_be_data(at, row))
    return f"pass format={footer} to skip that many lines at the end of every file" if footer else ""


def _first_total_above(table: _Table, line: int) -> int | None:
    above = takewhile(lambda row: row[0] < line, table.records())
    fitting = (row for row in above if table.fits(row[1]))
    totals: list[Record] = []
    for _ in table.without_totals(fitting, totals.append):
        if totals:
            break
    return totals[0][0] if totals else None


def _may_be_data(table: _Table, line: int, cells: list[str]) -> bool:
    is_row = table.fits(cells) and (any(cells[1:]) or table.looks_like_data(line, cells))
    return is_row and not is_total_in_footer((line, cells), takewhile(lambda row: row[0] < line, table.records()))
