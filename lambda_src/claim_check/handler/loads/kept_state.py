"""Rejects an ``apply`` function whose results depend on state that it keeps between calls.

Such state leaves out the items that earlier attempts committed, and includes batches that were rolled back. A total
then comes out wrong, and a set of seen keys loses rows. Caches and other harmless state are allowed.
"""

from __future__ import annotations

import dis
import inspect
import math
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import lru_cache, partial
from itertools import pairwise
from numbers import Number
from operator import length_hint
from types import CodeType, FunctionType
from typing import Any, Final, Protocol

from claim_check.errors import CommitFailed, InvalidSetting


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
    """Watches one call of ``apply``, to see how far it got through its batch, and how much it wrote.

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


_RUNNING_TOTAL: Final = (
    "apply(batch, tx) keeps a running total in the variable {!r}, which would be wrong after a batch is repeated or "
    "the load is interrupted. Fix: keep it in a table, for example with tx.update() and ADD. To count the items, use "
    "the result of tx.load()"
)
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
        """Raise if ``apply`` keeps a running total, or has already failed a trial for ``message``, an identifier."""
        function = _function_of(apply)
        self._load = (function.__code__ if function else type(apply), message)
        self._largest_trial = 0
        if self._load in _rejected:
            raise _writes_less()
        _check_totals(function, set())

    def check_repeat(self, failed: Call, call_again: Callable[[], Call], *, items: int) -> None:
        """Raise if ``apply`` writes less for a batch that it has seen before, unless a larger batch has passed.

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


def _writes_less() -> CommitFailed:
    error = CommitFailed(_WRITES_LESS)
    error.permanent = True  # type: ignore[misc]  # a retry in this process would skip the items
    return error


def _function_of(function: Any) -> FunctionType | None:
    while isinstance(function, partial):
        function = function.func
    function = function.__func__ if inspect.ismethod(function) else function
    function = inspect.unwrap(function) if inspect.isfunction(function) else None
    return function if isinstance(function, FunctionType) else None


def _check_totals(function: FunctionType | None, checked: set[FunctionType]) -> None:
    """Raise if a function, or one from its module that it wraps, uses ``+=`` or ``-=`` on an outer number."""
    if function is None or function in checked:
        return
    checked.add(function)
    code = function.__code__
    variables = {name: function.__globals__.get(name) for name in code.co_names}
    for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # the variable isn't assigned yet
            variables[name] = cell.cell_contents
    for name in _incremented_by(code):
        if isinstance(variables.get(name), Number):
            raise InvalidSetting(_RUNNING_TOTAL.format(name))
    for name, value in variables.items():
        is_wrapped = name in code.co_freevars or code.co_name == "<lambda>"
        if is_wrapped and isinstance(value, FunctionType) and value.__globals__ is function.__globals__:
            _check_totals(_function_of(value), checked)


@lru_cache
def _incremented_by(code: CodeType) -> list[str]:
    steps = (step for step in dis.get_instructions(code) if step.opname != "EXTENDED_ARG")
    return [
        store.argval
        for operation, store in pairwise(steps)
        if operation.opname == "BINARY_OP" and operation.argrepr in {"+=", "-="}
        if store.opname == "STORE_GLOBAL" or (store.opname == "STORE_DEREF" and store.argval in code.co_freevars)
    ]
