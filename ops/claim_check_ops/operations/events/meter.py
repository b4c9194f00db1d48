"""Counts the rows that a scan reads, including those that its filter skips, to show progress and to limit its cost."""

from collections.abc import Callable, Iterable, Iterator


class LimitReached(Exception):
    """Raised to stop a scan once it has read too many rows."""


class Meter:
    """Raises `LimitReached` beyond ``most`` rows. Until then, it reports the count after ``every`` so many."""

    def __init__(
        self, most: float, on_progress: Callable[[int], object] = lambda _: None, *, every: int = 1000
    ) -> None:
        self._most = most
        self._on_progress = on_progress
        self._every = every
        self._read = 0

    def add(self, count: int) -> None:
        before = self._read
        self._read += count
        if self._read > self._most:
            raise LimitReached
        if self._read // self._every > before // self._every:
            self._on_progress(self._read)

    def restarted(self) -> Meter:
        return Meter(self._most, self._on_progress, every=self._every)

    def each[Row](self, rows: Iterable[Row]) -> Iterator[Row]:
        for row in rows:
            self.add(1)
            yield row
