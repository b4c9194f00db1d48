"""Rows that are left out. No reason or error text in this package quotes a cell, because they are logged."""

from __future__ import annotations

from typing import NamedTuple


class Reject(NamedTuple):
    """An invalid row that was skipped.

    Attributes:
        line: The line number where the row begins, starting at 1.
        reason: Why the row is invalid. It names columns but never quotes values.
    """

    line: int
    reason: str


class InvalidRow(Exception):
    """A single invalid row, which counts toward ``max_rejects``. The error message is the reason."""
