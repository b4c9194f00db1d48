"""A JSON Lines file as a table: one object on each line."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from typing import Any, NoReturn

from claim_check.payloads.parsing import exact_number
from claim_check.rows.notations import DECIMAL_POINT
from claim_check.rows.rejects import InvalidRow
from claim_check.rows.text_file import BYTE_ORDER_MARK, TextFile


class JsonLinesTable:
    """The objects of a JSON Lines file. With ``exact``, a fraction that no float can hold is a `Decimal`."""

    def __init__(self, file: TextFile, *, exact: bool) -> None:
        self.usual_for_numbers: str | None = DECIMAL_POINT
        self.heading = ""
        self._file = file
        self._decoder = json.JSONDecoder(
            parse_float=exact_number if exact else None, parse_constant=_reject_constant, object_pairs_hook=_object
        )

    def records(self) -> Iterator[tuple[int, str]]:
        """The number and the text of each line that is not empty."""
        for number, line in enumerate(self._file.lines(), start=1):
            if stripped := line.removeprefix(BYTE_ORDER_MARK).strip():
                yield number, stripped

    def check(self, reject: Callable[[int, InvalidRow], None]) -> int:
        """Reject each line that is not a JSON object, and count all lines that are not empty."""
        count = 0
        for line, text in self.records():
            count += 1
            try:
                self.values(text)
            except InvalidRow as error:
                reject(line, error)
        return count

    def values(self, text: str) -> dict[str, Any]:
        """The object on a line."""
        try:
            row = self._decoder.decode(text)
        except json.JSONDecodeError as error:
            raise InvalidRow(f"is not valid JSON at character {error.colno}: {error.msg.removesuffix(' at')}") from None
        except RecursionError:
            raise InvalidRow("is nested too deeply") from None
        except (ValueError, ArithmeticError):
            raise InvalidRow("has a number that is too large") from None
        if not isinstance(row, dict):
            raise InvalidRow("is not a JSON object")
        return row

    def source(self, text: str) -> str:
        """The line itself."""
        return text


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) < len(pairs):
        raise InvalidRow("has the same key twice")
    return members


def _reject_constant(_: str) -> NoReturn:
    raise InvalidRow("has NaN or Infinity, which JSON does not allow")
