"""A CSV file as a table: its columns, and which rows fit them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import dropwhile
from typing import Any, Final

from claim_check.errors import InvalidPayload
from claim_check.rows.csv_records import SEPARATOR_HINT, Record, read_records, separator_of
from claim_check.rows.header import header_by_shape, header_for_model, is_value, second_header_error
from claim_check.rows.models import Model
from claim_check.rows.names import column_key, match_key
from claim_check.rows.notations import DECIMAL_COMMA, DECIMAL_POINT
from claim_check.rows.rejects import InvalidRow
from claim_check.rows.text_file import BYTE_ORDER_MARK, TextFile, sample
from claim_check.rows.totals import LABELS, TOTAL, LabeledRow, Totals

_NAME_CHARACTERS_SHOWN: Final = 60
_USUAL_FOR_NUMBERS: Final = {",": DECIMAL_POINT, ";": DECIMAL_COMMA}


class CsvTable:
    """The rows below the header of a CSV file."""

    def __init__(self, file: TextFile, first_lines: list[str], model: Model | None) -> None:
        self._file = file
        self._separator = separator_of(first_lines)
        records = sample(read_records(file.lines(), self._separator), lambda record: len(",".join(record[1])))
        if SEPARATOR_HINT.match(first_lines[0]):
            del records[:1]
        if not records:
            raise InvalidPayload("payload: has only empty rows. Fix: send a file with a header")
        self._header_line, self._header = header_for_model(records, model) if model else header_by_shape(records)
        self._keys = [column_key(name) for name in self._header]
        self._width = len(self._keys)
        while self._keys and not self._keys[-1]:
            self._keys.pop()
        self._require_distinct_columns(model)
        # A model ignores columns that it does not know, such as the index that pandas writes. A value after the last
        # name is different: it shows that the cells of the row have shifted.
        first_checked = len(self._keys) if model else 0
        self._unnamed = [index for index in range(first_checked, self._width) if not column_key(self._header[index])]
        self._has_gaps = "" in self._keys
        self._match_keys = [match_key(key) for key in self._keys]
        self.heading = self.source(self._match_keys) + "\n"
        self._quotes_names = f'"{self._header[-1]}"' in "".join(first_lines)
        self.usual_for_numbers = _USUAL_FOR_NUMBERS.get(self._separator) if self._width > 1 else None

    def records(self) -> Iterator[Record]:
        """The line and the cells of each row."""
        header_line = self._header_line
        records = read_records(self._file.lines(), self._separator, self._require_one_row)
        return dropwhile(lambda record: record[0] <= header_line, records)

    def check(self, reject: Callable[[int, InvalidRow], None]) -> int:
        """Reject each row that does not fit the columns or is not data, and count all rows."""
        totals = Totals(self.records(), lambda line: reject(line, InvalidRow("is a total of the rows above it")))
        names = self._name_spellings()
        width = self._width
        has_unnamed = bool(self._unnamed)
        well_formed = malformed = 0
        above = None
        for record in self.records():
            line, cells = record
            first = (cells[0] or next(filter(None, cells))).lower()
            try:
                # These conditions only spare ordinary rows the slower checks.
                if first in names or BYTE_ORDER_MARK in first or not names.isdisjoint(cells):
                    self._require_no_header(line, cells)
                if len(cells) != width or has_unnamed:
                    self._require_fit(cells)
            except InvalidRow as error:
                reject(line, error)
                malformed += 1
                continue
            if first in LABELS or (TOTAL in first and TOTAL in first.removesuffix(":").split()):
                totals.add(LabeledRow(well_formed, record, above))
            well_formed += 1
            above = record
        totals.finish(well_formed, above)
        return well_formed + malformed

    def values(self, cells: list[str]) -> dict[str, Any]:
        """The cells of a checked row, by the keys of their columns."""
        row = dict(zip(self._keys, cells))  # noqa: B905 - checked already, and a keyword makes the call much slower
        if self._has_gaps:
            del row[""]
        return row

    def source(self, cells: list[str]) -> str:
        """The cells as one string. No cell contains a null character."""
        return "\0".join(cells[: len(self._keys)])

    def _name_spellings(self) -> set[str]:
        spellings = {key.replace("_", gap) for key in self._keys for gap in ("_", " ", "-", "")}
        spellings.update(self._header)
        return {case(name) for name in spellings if name for case in (str, str.lower, str.upper, str.title)}

    def _require_no_header(self, line: int, cells: list[str]) -> None:
        keys = [match_key(cell).strip('"') for cell in cells]  # after a byte order mark, quotes stay in the cell
        while keys and not keys[-1]:
            keys.pop()
        if keys == self._match_keys:
            raise InvalidRow("repeats the header")
        shared_names = set(keys).intersection(self._match_keys) - {""}
        is_wider = len(keys) > len(self._keys)
        if len(shared_names) >= (1 if is_wider else 2) and not any(map(is_value, cells)):
            raise second_header_error(self._header_line, line)
        if cells[0].startswith(BYTE_ORDER_MARK):
            raise InvalidRow("begins with a byte order mark, as if another file starts here")

    def _require_fit(self, cells: list[str]) -> None:
        if not len(self._keys) <= len(cells) <= self._width:
            count = "1 cell" if len(cells) == 1 else f"{len(cells)} cells"
            raise InvalidRow(f"has {count}, but the header on line {self._header_line} has {self._width}")
        for index in self._unnamed:
            if index < len(cells) and cells[index]:
                raise InvalidRow(f"column {index + 1} has a value, but no name in the header")

    def _require_one_row(self, line: int, cells: list[str]) -> None:
        """In a file that is written without quoting, two stray quotes enclose the rows between them."""
        if self._quotes_names or self._width == 1 or line <= self._header_line:
            return
        rows = [text.split(self._separator) for text in self._separator.join(cells).split("\n") if text.strip()]
        if len(rows) <= 1 or not all(len(self._keys) <= len(row) <= self._width for row in rows):
            return
        # Prose and addresses have commas, so other separators need more evidence than a tab.
        if self._separator == "\t" or any(all(map(is_value, column)) for column in zip(*rows, strict=False)):
            raise InvalidPayload(
                f"payload: line {line}: a quote joins {len(rows)} lines that each look like a row. "
                'Fix: quote every cell, including the header, and write a quote inside a cell as ""'
            )

    def _require_distinct_columns(self, model: Model | None) -> None:
        positions: dict[str, int] = {}
        for position, key in enumerate(self._keys, start=1):
            field = model.field_for(key) if model else None
            name = field.name if field else key
            if name and positions.setdefault(name, position) != position:
                raise InvalidPayload(
                    f"payload: line {self._header_line}: columns {positions[name]} and {position} are both named "
                    f"{name[:_NAME_CHARACTERS_SHOWN]!r}. Fix: give each column its own name"
                )
