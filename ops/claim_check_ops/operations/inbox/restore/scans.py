"""Scans an inbox or an outbox, and reports the progress."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from typing import Final, Protocol, TypeVar

_REPORT_EVERY_ROWS: Final = 500

_Row_co = TypeVar("_Row_co", covariant=True)


class _Store(Protocol[_Row_co]):
    def changed_rows(
        self, *, after: float, tenants: Collection[str], on_skipped: Callable[[int], object]
    ) -> Iterator[_Row_co]: ...


def changed_rows(
    store: _Store[_Row_co], name: str, *, after: float, on_progress: Callable[[str], object]
) -> Iterator[_Row_co]:
    """Yield the rows that changed after a time. The progress includes the rows that the store has filtered out."""
    read = 0

    def count(rows: int) -> None:
        nonlocal read
        before = read
        read += rows
        if read // _REPORT_EVERY_ROWS > before // _REPORT_EVERY_ROWS:
            on_progress(f"Read {read:,} rows of the {name}")

    for row in store.changed_rows(after=after, tenants=(), on_skipped=count):
        count(1)
        yield row
