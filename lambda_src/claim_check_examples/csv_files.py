"""Reads CSV files as spreadsheets save them, one row at a time. An error names the line and the cause, but no value."""

from __future__ import annotations

import csv
import re
from collections.abc import Iterator
from typing import Final, TextIO

from claim_check import InvalidPayload

MAX_ROW_CHARACTERS: Final = 1024 * 1024
"""A longer row is refused: a file without line ends would otherwise be held in memory as a whole."""

_SAMPLE_CHARACTERS: Final = 64 * 1024


def read_rows(text: TextIO) -> Iterator[tuple[int, list[str]]]:
    """The line number and the cells of each row. Empty rows, and empty cells at the end of a row, are left out.

    Args:
        text: The result of ``open_text()``. Commas, semicolons, or tabs separate its cells.

    Raises:
        InvalidPayload: It is not valid text, or not valid CSV.
    """
    delimiter = _delimiter_of(text.read(_SAMPLE_CHARACTERS))
    text.seek(0)
    row_line = 1
    row_length = 0

    def lines() -> Iterator[str]:
        nonlocal row_length
        while line := text.readline(MAX_ROW_CHARACTERS + 1):
            row_length += len(line)
            if row_length > MAX_ROW_CHARACTERS:
                raise InvalidPayload(f"line {row_line}: the row has more than {MAX_ROW_CHARACTERS} characters")
            if "\0" in line:
                raise InvalidPayload(f"line {row_line}: has null bytes, as UTF-16 does. Fix: save the file as UTF-8")
            yield line

    reader = csv.reader(lines(), delimiter=delimiter, skipinitialspace=True, strict=True)
    try:
        for row in reader:
            cells = [cell.strip() for cell in row]
            while cells and not cells[-1]:
                cells.pop()
            if cells:
                yield row_line, cells
            row_line = reader.line_num + 1
            row_length = 0
    except csv.Error as error:
        raise InvalidPayload(f"line {row_line}: not valid CSV ({error}). Fix: check the quotes of this row") from error


def _delimiter_of(sample: str) -> str:
    """The one that most lines have outside quotes. The comma is last: in ``tea;2,50`` it is part of the number."""
    lines = re.sub(r'"[^"]*"', "", sample).splitlines()
    return max("\t;,", key=lambda delimiter: sum(delimiter in line for line in lines))
