"""Rejects the writes through a handler's transaction that a well-known decorator would lose or repeat.

- Powertools records an idempotent function as done before the transaction commits, and skips it on a retry.
- A retry decorator calls its function again without undoing the earlier try's writes.

Only the writing thread's stack is searched, so a thread that such a function starts goes unnoticed.
"""

import sys
from collections import OrderedDict
from collections.abc import Container, Iterator
from types import FrameType
from typing import Any, Final

from claim_check.errors import InvalidSetting
from claim_check.handler.unit_of_work import UnitOfWork, refuse

_IDEMPOTENCY: Final = "aws_lambda_powertools.utilities.idempotency.idempotency"
_RETRY_LIBRARIES: Final = frozenset({"backoff", "stamina", "tenacity"})
_LIBRARIES: Final = (_IDEMPOTENCY, *_RETRY_LIBRARIES)

_COMMITTERS: Final = ("claim_check.handler.call_loop", "claim_check.handler.loads.")
"""The modules whose calls of a handler or of ``apply`` include the commit. A decorator further out is harmless."""

_REMEMBERED_CALLS: Final = 100


_SKIPPABLE: Final = (
    "this write through tx is inside one of Powertools' idempotent functions, which is recorded as done before tx "
    "commits. A retry would skip it, and lose the write. Fix: write outside that function. If its key isn't the "
    "event's ID, also store that key through tx, and skip the write if the key exists"
)
_RETRIED: Final = (
    "a retry decorator called {} again, but its earlier try has written through tx, so those writes would be applied "
    "twice. Fix: move the decorator to a function that doesn't use tx, or remove it and set the pipeline's retry_for"
)


class _Tries(OrderedDict[object, tuple[FrameType, Any]]):
    """For each retry loop that has written to a transaction, what `_first_write` returns next."""


def may_be_decorated() -> bool:
    """Return whether the application has imported any of the decorators. If not, `check_write` does nothing."""
    return any(library in sys.modules for library in _LIBRARIES)


def check_write(unit: UnitOfWork, kept_writes: int | None = None, *, commits_itself: bool = False) -> None:
    """Refuse a write that's about to be made, if a decorator makes it unsafe.

    ``kept_writes`` counts the transaction's writes so far, without those that were undone. If it's None, retries are
    not checked. A write that ``commits_itself``, as a load does, is safe inside an idempotent function.
    """
    for retrying, attempt in _tries_on_stack(unit, commits_itself=commits_itself):
        if kept_writes is not None:
            earlier, kept_before = _first_write(unit, (retrying, attempt.f_code), attempt, kept_writes)
            if earlier is not attempt and kept_writes > kept_before:
                refuse(InvalidSetting(_RETRIED.format(attempt.f_code.co_qualname)), unit)


def check_added(unit: UnitOfWork, instance: object, session: Container[object]) -> None:
    """Like `check_write`, for an ORM's new object. A session must not still hold an earlier try's of the same class."""
    for retrying, attempt in _tries_on_stack(unit):
        earlier, added = _first_write(unit, (retrying, attempt.f_code, type(instance)), attempt, instance)
        if earlier is not attempt and added is not instance and added in session:
            refuse(InvalidSetting(_RETRIED.format(attempt.f_code.co_qualname)), unit)


def _tries_on_stack(unit: UnitOfWork, *, commits_itself: bool = False) -> Iterator[tuple[FrameType, FrameType]]:
    """Yield the frame of each retry loop, and that of its try. Refuse to be inside an idempotent function."""
    callee = sys._getframe(1) if may_be_decorated() else None  # noqa: SLF001 - sys._getframe is documented
    while callee is not None and (caller := callee.f_back) is not None:
        module = str(caller.f_globals.get("__name__"))
        if module.startswith(_COMMITTERS):
            return
        if module == _IDEMPOTENCY and not commits_itself:
            refuse(InvalidSetting(_SKIPPABLE), unit)
        if module.partition(".")[0] in _RETRY_LIBRARIES:
            yield caller, callee
        callee = caller


def _first_write[Mark](unit: UnitOfWork, loop: object, attempt: FrameType, mark: Mark) -> tuple[FrameType, Mark]:
    """Return the latest try of a retry loop that wrote, and its first write's mark. Each try has a frame of its own."""
    tries = unit.attachment(_Tries)
    latest: tuple[FrameType, Mark] = tries.pop(loop, (attempt, mark))
    tries[loop] = latest if latest[0] is attempt else (attempt, mark)
    if len(tries) > _REMEMBERED_CALLS:  # frames keep their variables in memory
        tries.popitem(last=False)
    return latest
