"""Detects lines that look like data rows. Skipping such a line, or using it as the header, would lose data."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from claim_check.rows.header import is_value
from claim_check.rows.notations import PLACEHOLDERS

_NUMBER: Final = re.compile(r"\d+(?:[.,' \u00a0\u202f]\d+)*")
_NUMBERED_NAME: Final = re.compile(r"[^\W\d][\w ]*")


def resembles(cells: Sequence[str], rows: Sequence[Sequence[str]]) -> bool:
    """Return whether any of ``cells`` looks like another cell in the same column of ``rows``."""
    is_alone = sum(map(bool, cells)) == 1
    pairs = (pair for row in rows for pair in zip(cells, row, strict=False))
    return any(_is_like(cell, other, is_alone=is_alone) for cell, other in pairs if cell)


def is_unlikely_header(cells: Sequence[str], rows: Sequence[Sequence[str]]) -> bool:
    """Return whether a supposed header looks like a data row.

    That is the case if one of its cells, such as ``$14.00``, has the same shape as a cell below it, and no cell is
    clearly a column name. If there are no rows to compare with, a cell looks like data if it has digits but no letters.
    """
    if not rows:
        return any(_NUMBER.search(cell) and not any(map(str.isalpha, cell)) and not is_value(cell) for cell in cells)
    has_data = False
    for index, cell in enumerate(cells):
        column = [row[index] for row in rows if index < len(row) and _is_filled(row[index])]
        if not column or not _is_filled(cell):
            continue
        if not _NUMBER.search(cell):
            if all(map(_NUMBER.search, column)):
                return False
        elif not is_value(cell):  # years and dates were already accepted as names, as in region,2023,2024
            has_data |= _pattern(cell) in map(_pattern, column)
    return has_data


def _is_filled(cell: str) -> bool:
    return bool(cell) and cell.lower() not in PLACEHOLDERS


def _pattern(cell: str) -> str:
    """Reduce a cell to a pattern, so that cells with the same kind of content compare equal.

    Each number becomes ``9``, and each word becomes ``a``. A leading or trailing sign is dropped. For example,
    ``14 kg`` and ``-2.5 lb`` both become ``9 a``.

    A cell that could be a column name keeps its words. Otherwise, the header ``Address 2`` would match the value
    ``Flat 4`` below it, and be mistaken for data.
    """
    pattern = _NUMBER.sub("9", cell).strip("-+()")
    return pattern if _NUMBERED_NAME.fullmatch(cell) else _shape(pattern)


def _is_like(cell: str, other: str, *, is_alone: bool) -> bool:
    """Return whether two cells look like values from the same column.

    That is the case if any of these is true:

    - The cells are equal.
    - Both cells contain digits, and have the same pattern of digits, letters, and punctuation, as ``A-17`` and ``BC-4``
      do.
    - ``cell`` contains an amount, such as ``$14`` or ``14 kg``, and ``other`` is any number or date.

    The last rule is skipped if ``cell`` is the only filled cell in its row (``is_alone``). Such a cell may be a note,
    such as ``Exported on 2026-01-31``.
    """
    if cell == other:
        return True
    if not any(map(str.isdigit, cell)):
        return False
    return _shape(cell) == _shape(other) or (not is_alone and is_value(other) and _is_amount(cell))


def _shape(cell: str) -> str:
    return re.sub(r"[^\W\d]+", "a", re.sub(r"\d+", "9", cell))


def _is_amount(cell: str) -> bool:
    """Return whether a cell has a digit that doesn't follow a letter, as in ``$14`` or ``14 kg`` but not ``m2``."""
    return re.search(r"(?<![^\W\d])\d", cell) is not None
