"""Watches a call of a load's ``apply`` function, to see how far it got through its batch, and how much it wrote."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator
from operator import length_hint
from typing import Any, Protocol


class _Counting(Protocol):
    """A transaction that counts what a call does."""

    @property
    def _has_done_work(self) -> bool: ...

    def _count_writes(self) -> int: ...

    def _count_reads(self) -> int: ...


class _Items(list[Any]):
    """The list that ``apply`` receives. It notices a loop that ends early.

    A search, such as ``any()``, ends early too. It writes nothing, and either follows the writes or precedes a loop.
    """

    def __init__(self, items: Iterable[Any] = (), count_writes: Callable[[], int] = int) -> None:
        super().__init__(items)
        self._count_writes = count_writes
        self._rest: Iterator[Any] | None = None
        """The remaining items of the last loop, or None if it has reached its end."""
        self._began_after_writes = False
        self._has_left_writing_loop = False

    def __iter__(self) -> Iterator[Any]:
        writes = self._count_writes()
        self._began_after_writes = writes > 0
        self._rest = rest = super().__iter__()
        try:
            yield from rest
        except GeneratorExit:
            self._has_left_writing_loop |= length_hint(rest) > 0 and self._count_writes() > writes
            raise
        self._rest = None

    def __reduce__(self) -> tuple[Any, ...]:
        """Be copied and pickled as a plain list."""
        return list, (self[:],)

    def _unread(self) -> int | None:
        return None if self._rest is None else length_hint(self._rest)

    def _is_cut_short(self) -> bool:
        if self._rest is None or self._began_after_writes:
            return self._has_left_writing_loop
        # `zip` can take the last item without reaching the end.
        return self._has_left_writing_loop or length_hint(self._rest) > 0 or not self._count_writes()


class Call:
    """Wraps ``apply`` for one call.

    Attributes:
        writes: The number of rows that the call tried to write.
        reads: The number of rows that it read.
        is_cut_short: Whether a loop over the batch ended early, so that items may be missing.
        unfinished: The number of items that the call didn't finish, or infinity if it failed at an unknown item.
    """

    def __init__(self, apply: Callable[..., object]) -> None:
        self._apply = apply
        self.writes = 0
        self.reads = 0
        self.is_cut_short = False
        self.unfinished = math.inf

    def __call__(self, batch: list[Any], transaction: _Counting) -> None:
        items = _Items(batch, transaction._count_writes)  # noqa: SLF001 - private to hide it from handlers
        try:
            self._apply(items, transaction)
            self.is_cut_short = items._is_cut_short()  # noqa: SLF001 - private to hide it from handlers
            if not self.is_cut_short:
                self.unfinished = 0
        finally:
            self.writes = transaction._count_writes()  # noqa: SLF001 - private to hide it from handlers
            self.reads = transaction._count_reads()  # noqa: SLF001 - private to hide it from handlers
            if transaction._has_done_work:  # noqa: SLF001 - private to hide it from handlers
                self.reads += len(batch)  # `AlreadyStaged` tells it what other messages have done
            if self.unfinished and (unread := items._unread()) is not None:  # noqa: SLF001 - private to hide it from handlers
                self.unfinished = unread + 1
