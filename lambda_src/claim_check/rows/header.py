"""Finds the header among the first rows of a CSV file."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from claim_check.errors import InvalidPayload
from claim_check.rows.csv_records import Record
from claim_check.rows.models import Model
from claim_check.rows.names import match_key
from claim_check.rows.notations import date_readings, number_readings

_MAX_TITLE_ROWS: Final = 20
_LABEL_AND_VALUE: Final = 2
"""The width of a title such as ``Exported,2026-01-31``."""

_YEAR: Final = re.compile(r"(?:19|20)\d\d")
_PLACEHOLDERS: Final = frozenset({"-", "?", "#n/a", "n/a", "na", "nan", "none", "null", "unknown"})


def header_for_model(records: Sequence[Record], model: Model) -> Record:
    """The row that names the fields of the model."""
    candidates = records[: _MAX_TITLE_ROWS + 1]
    named = [{field.name for field in map(model.field_for, cells) if field} for _, cells in candidates]
    required = [field.name for field in model.fields if field.required]
    index = max(range(len(named)), key=lambda at: (named[at].issuperset(required), len(named[at])))
    line, cells = records[index]
    if not named[index]:
        expected = ", ".join(required or [field.name for field in model.fields])
        raise InvalidPayload(
            f"payload: has no header. Fix: begin the file with a line that names the columns {expected}"
        )
    if missing := [name for name in required if name not in named[index]]:
        raise InvalidPayload(
            f"payload: line {line}: the header lacks the columns {', '.join(missing)}. "
            "Fix: add them to the file, or give these fields a default"
        )
    for above_index, names in enumerate(named[:index]):
        names_the_model = len(names) > 1 or (names and 2 * len(names) >= len(required))
        if names_the_model and _starts_table(records, above_index, index):
            raise second_header_error(records[above_index][0], line)
    if index > 0 and not _follows_empty_row(records, index):
        above_line, above = records[index - 1]
        if _filled(above) >= _filled(cells) and any(map(is_value, above)):
            raise InvalidPayload(
                f"payload: line {above_line} looks like data, but the header is on line {line}. "
                "Fix: move the header to the top, or put an empty row between a title and the header"
            )
    return records[index]


def header_by_shape(records: Sequence[Record]) -> Record:
    """The first row, unless the rows below it show that it is a title."""
    candidates = [index for index in range(len(records[: _MAX_TITLE_ROWS + 1])) if _has_names(records, index)]
    index = max(candidates, key=lambda at: _filled(records[at][1]), default=0)
    if index > 0 and not _is_below_titles(records, index):
        index = 0
    for above_index in range(index):
        if _starts_table(records, above_index, index):
            raise second_header_error(records[above_index][0], records[index][0])
    line, cells = records[index]
    if index not in candidates:
        raise InvalidPayload(
            f"payload: line {line} has numbers or dates where the header should be. "
            "Fix: begin the file with a line that names the columns"
        )
    below = records[index + 1 :]
    wider = [record for record in below if _filled(record[1]) > 1]
    if _filled(cells) == 1 and 2 * len(wider) > len(below):
        raise InvalidPayload(
            f"payload: line {wider[0][0]} has several cells, but line {line} names only one column. "
            "Fix: remove the title, name each column, quote cells that contain the separator, or pass a model"
        )
    if len(below) > 2 and _has_names(records, index + 1) and _heads_values(records, index + 1):  # noqa: PLR2004 - one row below both is no evidence
        raise InvalidPayload(
            f"payload: lines {line} and {below[0][0]} both look like a header. Fix: remove one, or pass a model"
        )
    return records[index]


def second_header_error(first_line: int, second_line: int) -> InvalidPayload:
    """The rows of the second table could fit the first by chance, so they cannot be left to count as rejects."""
    return InvalidPayload(
        f"payload: line {second_line} is a second header, with different columns from line {first_line}. Fix: send "
        "each table as its own file"
    )


def _starts_table(records: Sequence[Record], index: int, header_index: int) -> bool:
    """Whether a row above the header is itself a header with rows, rather than a title or a label with its value."""
    cells = records[index][1]
    width = _filled(cells)
    rows = [record for record in records[index + 1 : header_index] if _filled(record[1]) >= min(width, 2)]
    if not rows or not _has_names(records, index):
        return False
    names = set(map(match_key, filter(None, cells)))
    shared_names = names.intersection(map(match_key, records[header_index][1]))
    if shared_names == names or len(shared_names) > 1:
        return True
    if width == 1 or _follows_empty_row(records, index + 1):
        return False
    has_values = _heads_values([records[index], *rows], 0)
    if width > _LABEL_AND_VALUE:
        return has_values or len(rows) > 1
    kinds_of_rows = {tuple(bool(date_readings(cell)) for cell in row if cell) for _, row in rows}
    return has_values and (bool(shared_names) or (len(rows) > 1 and len(kinds_of_rows) == 1))


def _is_below_titles(records: Sequence[Record], index: int) -> bool:
    cells = records[index][1]
    below = records[index + 1 :]
    fitting = sum(len(row) == len(cells) for _, row in below)
    if 2 * fitting < len(below):
        return False
    widest_title = max(_filled(row) for _, row in records[:index])
    if _follows_empty_row(records, index):
        return widest_title <= max(1, _filled(cells) - 2) or _heads_values(records, index)
    return widest_title < _filled(cells) and _heads_values(records, index)


def _follows_empty_row(records: Sequence[Record], index: int) -> bool:
    line_above, cells_above = records[index - 1]
    return records[index][0] > line_above + "".join(cells_above).count("\n") + 1


def _heads_values(records: Sequence[Record], index: int) -> bool:
    """Whether this row has a name above a column of nothing but numbers or dates."""
    cells = records[index][1]
    rows = [row for _, row in records[index + 1 :] if len(row) == len(cells)]
    for name, *column in zip(cells, *rows, strict=True):
        values = [cell for cell in column if cell]
        is_name = name and name.lower() not in _PLACEHOLDERS and not any(map(str.isdigit, name))
        if is_name and values and all(map(is_value, values)):
            return True
    return False


def _has_names(records: Sequence[Record], index: int) -> bool:
    """Whether a row can be a header. Several years or dates can be names, as in ``region,2023,2024``."""
    values = [cell for cell in records[index][1] if is_value(cell)]
    if not values:
        return True
    periods_below = sum(_is_period(cell) for _, row in records[index + 1 : index + 2] for cell in row)
    return len(values) > max(1, periods_below) and all(map(_is_period, values))


def is_value(cell: str) -> bool:
    """Whether a cell is a number or a date."""
    return bool(number_readings(cell) or date_readings(cell))


def _is_period(cell: str) -> bool:
    return bool(_YEAR.fullmatch(cell) or date_readings(cell))


def _filled(cells: list[str]) -> int:
    return len(cells) - cells.count("")
