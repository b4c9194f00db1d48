"""Handles a file's footer: the lines that follow the data rows."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final, TypeVar

from claim_check.errors import InvalidPayload
from claim_check.payloads.file_format import FileFormat
from claim_check.rows.csv_records import Record, follows_empty_row
from claim_check.rows.header import is_value

_Record = TypeVar("_Record")

MAX_GUESSED_FOOTER_ROWS: Final = 10
_MAX_NOTES: Final = 50


def without_footer(
    records: Iterator[tuple[int, _Record]], footer_rows: int | None, footer: list[tuple[int, _Record]]
) -> Iterator[tuple[int, _Record]]:
    """Yield the records that aren't in the last ``footer_rows`` lines, and put the rest in ``footer``."""
    return _held_back(records, footer_rows, footer) if footer_rows else records


def _held_back(
    records: Iterator[tuple[int, _Record]], lines: int, footer: list[tuple[int, _Record]]
) -> Iterator[tuple[int, _Record]]:
    held: deque[tuple[int, _Record]] = deque()
    for record in records:  # yield the record itself, because it may carry a run; see `bypass`
        held.append(record)
        while held[0][0] + lines <= record[0]:
            yield held.popleft()
    footer[:] = held


def footer_from(
    first_line: int, records: Iterator[tuple[int, _Record]], may_be_data: Callable[[int, _Record], bool]
) -> FileFormat | None:
    """Return a `FileFormat` that treats ``first_line`` and all later lines as the footer.

    Return None if ``first_line`` isn't near the end of the file, or if a later line may be data, which would be lost.
    """
    with suppress(InvalidPayload):  # a later syntax error is reported elsewhere
        rows = 0
        for line, record in records:
            rows = line - first_line + 1
            if rows > MAX_GUESSED_FOOTER_ROWS or (line > first_line and may_be_data(line, record)):
                return None
        return FileFormat(footer_rows=rows)
    return None


def without_notes(records: Iterator[Record], header: Record, on_note: Callable[[Record], None]) -> Iterator[Record]:
    """Yield the records that aren't notes, which end the file, follow an empty row, and fill only their first cell.

    A spreadsheet pads a note to the table's width, so it would otherwise pass for a row.
    """
    held: list[Record] = []
    above = header
    for record in records:  # yield the record itself, because it may carry a run; see `bypass`
        cells = record[1]
        is_alone = not cells[-1] and not any(cells[1:])  # an unpadded note is rejected for its width
        if (
            is_alone
            and (held or follows_empty_row(record, above))
            and len(held) < _MAX_NOTES
            and not is_value(cells[0])
        ):
            held.append(record)
        else:
            if held:
                yield from held
                held.clear()
            yield record
        above = record
    for record in held:
        on_note(record)
