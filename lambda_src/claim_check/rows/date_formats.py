"""Parses dates with an explicit format, and suggests formats for a cell."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import datetime
from typing import Final

from claim_check.rows.notations import read_iso, read_time

ISO_DATE_FORMAT: Final = "%Y-%m-%d"

_TIME_DIRECTIVE: Final = re.compile(r"%[HIXc]")
_DATE_AND_TIME: Final = re.compile(r"(?!.*\n)(?P<date>.+?)(?:, +|(?<! ) +|T)(?P<time>\d\d?:\d\d.*)")
"""Without the lookarounds, a run of spaces, or many times before a line break, would take quadratic time."""

_FORMATS_SHOWN: Final = 3
_ORDERS: Final = (
    *("%d %m %Y", "%m %d %Y", "%d %m %y", "%m %d %y", "%y %m %d"),
    *("%d %b %Y", "%d %B %Y", "%d %b %y", "%d %B %y"),
)
_SUGGESTED_FORMATS: Final = (
    *(order.replace(" ", mark) for mark in ("/", "-", ".", ". ", " ") for order in _ORDERS),
    *("%d%b%Y", "%d%b%y", "%b %d, %y", "%A, %B %d, %Y", "%a, %d %b %Y"),
)


def read_date(cell: str, date_format: str, *, is_timestamp: bool) -> datetime | None:
    """Parse a cell with ``date_format``, or return None if it doesn't match.

    The same format is used for a file's dates and for its timestamps. A format without a time therefore also accepts a
    cell that has a time after the date.
    """
    with suppress(ValueError):
        return datetime.strptime(cell, date_format)  # noqa: DTZ007 - naive unless the file has offsets
    if _TIME_DIRECTIVE.search(date_format) or not (match := _DATE_AND_TIME.fullmatch(cell)):
        return None
    with suppress(ValueError):
        day = datetime.strptime(match["date"], date_format)  # noqa: DTZ007 - only the date is used
        return datetime.combine(day, read_time(match["time"]))
    return read_iso(cell) if is_timestamp else None


def formats_for(cell: str) -> list[str]:
    """Return a few common formats that can parse a cell, listing day-first formats before month-first ones."""
    formats = [candidate for candidate in _SUGGESTED_FORMATS if read_date(cell, candidate, is_timestamp=False)]
    return formats[:_FORMATS_SHOWN]
