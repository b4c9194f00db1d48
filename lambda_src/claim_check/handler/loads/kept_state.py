"""Watches a load's ``apply`` function for two ways to lose rows: a loop that ends early, and state between calls.

State such as a set of seen keys includes batches that were rolled back, so a repeat skips their rows. Only the writes
that reach the transaction are judged, so caches and other harmless state are allowed.
"""

import inspect
import math
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from operator import length_hint
from typing import Any, Final, NamedTuple

from claim_check.errors import CommitFailed
from claim_check.handler.unit_of_work import UnitOfWork, unit_of


class Stop(NamedTuple):
    """The place where a call that wrote nothing left a loop, after taking its last item.

    That item may have raised an error that ``apply`` caught, or ``zip(results, batch)`` may have ended normally. The
    two look alike, so one batch says nothing about the next. But the loop did get past all the other items, so in a
    batch of only those, the same stop is the normal end.

    Attributes:
        loop: Which of the call's loops over its batch it was, counting from 1.
        item_index: The item's index in the batch.
    """

    loop: int
    item_index: int


class _Loops:
    """Notices a loop over a batch that ends early.

    A search, such as ``any()``, ends early too. It writes nothing, and either follows the writes or precedes a loop.
    """

    def __init__(self, count_writes: Callable[[], int]) -> None:
        self._count_writes = count_writes
        self._count = 0
        self._rest: Iterator[Any] | None = None
        """The remaining items of the last loop, or None if it has reached its end."""
        self._began_after_writes = False
        self._has_left_writing_loop = False

    def watch(self, items: list[Any]) -> Iterator[Any]:
        self._count += 1
        writes = self._count_writes()
        self._began_after_writes = writes > 0
        self._rest = rest = list.__iter__(items)
        try:
            yield from rest
        except GeneratorExit:
            self._has_left_writing_loop |= length_hint(rest) > 0 and self._count_writes() > writes
            raise
        self._rest = None

    def unread(self) -> int | None:
        return None if self._rest is None else length_hint(self._rest)

    def is_cut_short(self) -> bool:
        if self._rest is None or self._began_after_writes:
            return self._has_left_writing_loop
        return self._has_left_writing_loop or length_hint(self._rest) > 0 or not self._count_writes()

    def stop_at_last(self, items: list[Any], batch: list[Any]) -> Stop | None:
        """Return where the latest loop stopped, if that was at its last item and nothing was written.

        ``items`` is the copy of ``batch`` that ``apply`` received, and may have sorted.
        """
        if self.unread() != 0 or self._count_writes() or not items:
            return None
        indexes = (index for index in reversed(range(len(batch))) if batch[index] is items[-1])
        return next((Stop(self._count, index) for index in indexes), None)


class _Items(list[Any]):
    """The list that ``apply`` receives."""

    def __init__(self, items: Iterable[Any] = (), loops: _Loops | None = None) -> None:
        super().__init__(items)
        self._loops = loops or _Loops(int)  # libraries call `type(batch)(items)`

    def __iter__(self) -> Iterator[Any]:
        return self._loops.watch(self)

    def __reduce__(self) -> tuple[Any, ...]:
        """Be copied and pickled as a plain list."""
        return list, (self[:],)


class Call:
    """Watches one call of ``apply``, to see how far it got through its batch, and how much it wrote.

    Attributes:
        writes: The number of rows that the call tried to write.
        writes_by_table: That number for each table.
        reads: The number of rows that it read.
        is_cut_short: Whether a loop over the batch ended early, so that items may be missing.
        unfinished: The number of items that the call didn't finish, or infinity if it failed at an unknown item.
        earlier_stop: Where an earlier call stopped, if this call's batch ends before that item.
        stop: Where this call stopped, if it's the first of its batch to stop at the last item.
    """

    def __init__(self, apply: Callable[..., object], earlier_stop: Stop | None = None) -> None:
        self.apply = apply
        self.earlier_stop = earlier_stop
        self.stop: Stop | None = None
        self.writes = 0
        self.writes_by_table = Counter[str]()
        self.reads = 0
        self.is_cut_short = False
        self.unfinished = math.inf

    def __call__(self, batch: list[Any], tx: Any) -> None:
        unit: UnitOfWork = unit_of(tx)
        loops = _Loops(unit.count_writes)
        items = _Items(batch, loops)
        try:
            self.apply(items, tx)
            self.is_cut_short = loops.is_cut_short()
            stop = loops.stop_at_last(items, batch)
            if self.earlier_stop is None:
                self.stop = stop
            elif stop is not None and stop.loop == self.earlier_stop.loop:
                self.is_cut_short = False
            if not self.is_cut_short:
                self.unfinished = 0
        finally:
            self.writes = unit.count_writes()
            self.writes_by_table = unit.count_writes_by_table()
            self.reads = unit.count_reads()
            if unit.has_met_duplicate:
                self.reads += len(batch)  # `AlreadyStaged` tells it what other messages have done
            if self.unfinished and (unread := loops.unread()) is not None:
                self.unfinished = unread + 1


_WRITES_LESS: Final = (
    "apply(batch, tx) wrote less when it was called again with the same batch, so repeating the batch would lose rows. "
    "Fix: don't remember what apply has written in a set, a cache, or a flag that outlives the call, because a batch "
    "can be rolled back. Look it up through tx instead, and then redrive the message"
)

_rejected: Final[list[object]] = []
"""The loads that have failed a trial. A global variable would still hold their rolled-back items after a redrive."""


class KeptState:
    """Checks the ``apply`` function of one load."""

    def __init__(self, apply: Callable[..., object], message: object) -> None:
        """Raise if ``apply`` has already failed a trial for ``message``, an identifier."""
        self._load = (_code_of(apply), message)
        self._largest_trial = 0
        self._largest_after_conflict = 0
        self._tables_after_conflict: set[str] = set()
        if self._load in _rejected:
            raise _writes_less()

    def check_repeat(self, failed: Call, call_again: Callable[[], Call], *, items: int) -> None:
        """Raise if ``apply`` writes less for a batch that it has seen before, unless a larger batch has had a trial.

        ``failed`` was rolled back. ``call_again`` applies the same ``items`` in a transaction that's never committed.
        """
        if items <= self._largest_trial or not failed.writes:
            return
        self._largest_trial = items
        earlier = failed
        while True:
            trial = call_again()
            if trial.unfinished > earlier.unfinished or trial.unfinished == math.inf:
                return  # an error, such as a rate limit, may have stopped it sooner
            finished = items if earlier.unfinished == math.inf else max(1, items - earlier.unfinished)
            # Each read may show that another message has written an item's rows in the meantime.
            if trial.writes + trial.reads * math.ceil(earlier.writes / finished) < earlier.writes:
                _rejected.append(self._load)
                raise _writes_less()
            if trial.unfinished == earlier.unfinished:
                return
            earlier = trial  # it may have got further by skipping items

    def can_repeat_after_conflict(self, failed: Call, call_again: Callable[[], Call], *, items: int) -> bool:
        """Like `check_repeat`, but return whether ``apply`` is shown to write as much to each table.

        Writing less proves nothing here, because the rival may have written the same rows. Tables are compared
        separately, or the items that the failed call didn't reach would make up for a parent row that it has cached.
        """
        tables = set(+failed.writes_by_table)
        is_tried = items <= self._largest_after_conflict and tables <= self._tables_after_conflict
        if is_tried or not (failed.writes or failed.unfinished):
            return True
        self._largest_after_conflict = max(items, self._largest_after_conflict)
        self._tables_after_conflict |= tables
        earlier = failed
        while True:
            trial = call_again()
            is_idle = not (trial.writes or trial.reads)  # the failed call may have remembered items before any write
            if trial.unfinished or is_idle or earlier.writes_by_table - trial.writes_by_table:
                return False
            if not earlier.unfinished:
                return True
            earlier = trial  # it may have got further by skipping items


def _writes_less() -> CommitFailed:
    error = CommitFailed(_WRITES_LESS)
    error.permanent = True  # type: ignore[misc]  # a retry in this process would skip the items
    return error


def _code_of(apply: Any) -> object:
    """Identify ``apply`` across calls of the handler, each of which may create a new closure or instance."""
    while isinstance(apply, partial):
        apply = apply.func
    function = apply.__func__ if inspect.ismethod(apply) else apply
    return getattr(inspect.unwrap(function), "__code__", type(apply)) if inspect.isfunction(function) else type(apply)
