"""Reads the headerless sales files that version 0.3 accepted, with lines such as ``tea,250``."""

from __future__ import annotations

import csv
import re
from collections.abc import Iterator
from functools import partial
from typing import Final, TextIO

from claim_check import InvalidPayload, Message

_CENTS: Final = re.compile(r"0*([0-9]{1,9})")
_MAX_LINE_CHARACTERS: Final = 1024 * 1024
_SAMPLE_CHARACTERS: Final = 64 * 1024


def begins_with_a_sale(message: Message) -> bool:
    """Return whether the file's first row is a product name and a price, such as ``tea,250``, rather than a header."""
    try:
        return next(read_sales(message), None) is not None
    except InvalidPayload:
        return False


def read_sales(message: Message) -> Iterator[tuple[int, str, int]]:
    """Yield the line number, product name, and price in cents of each non-empty row.

    Raises:
        InvalidPayload: A row is invalid.
    """
    for line, cells in _rows(message.open_text()):
        match cells:
            case [article, price] if cents := _CENTS.fullmatch(price):
                yield line, article, int(cents[1])
            case _:
                raise InvalidPayload(f"line {line}: needs an article and a whole number of cents, such as tea,250")


def _rows(text: TextIO) -> Iterator[tuple[int, list[str]]]:
    delimiter = _delimiter_of(text.read(_SAMPLE_CHARACTERS))
    text.seek(0)
    lines = iter(partial(text.readline, _MAX_LINE_CHARACTERS + 1), "")
    reader = csv.reader(map(_complete, lines), delimiter=delimiter, skipinitialspace=True, strict=True)
    line = 1
    try:
        for row in reader:
            cells = [cell.strip() for cell in row]
            while cells and not cells[-1]:
                cells.pop()
            if cells:
                yield line, cells
            line = reader.line_num + 1
    except csv.Error as error:
        raise InvalidPayload(f"line {line}: is not valid CSV ({error})") from error


def _complete(line: str) -> str:
    if len(line) > _MAX_LINE_CHARACTERS:
        raise csv.Error(f"it has more than {_MAX_LINE_CHARACTERS} characters")
    return line


def _delimiter_of(sample: str) -> str:
    """Guess the delimiter: tab, semicolon, or comma, whichever appears outside quotes on the most lines.

    A comma loses a tie, because it may be a decimal separator, as in ``tea;2,50``.
    """
    lines = re.sub(r'"[^"]*"', "", sample).splitlines()
    return max("\t;,", key=lambda delimiter: sum(delimiter in line for line in lines))
