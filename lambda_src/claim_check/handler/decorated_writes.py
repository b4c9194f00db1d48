"""Rejects a write through ``tx`` that a well-known decorator would repeat or lose.

::

    @tenacity.retry
    def handle(message, tx):
        tx.connection.execute("INSERT INTO payments VALUES (100)")
        notify_bank()  # if this fails once, the payment is inserted twice

A retry decorator calls its function again without undoing the earlier try's writes. Powertools' idempotency does the
opposite: it records its function as done before the transaction commits, and skips it when the message is retried.

Both are found on the writing thread's stack, so a thread that such a function starts goes unnoticed.

Tested in tests/unit/handler/test_decorated_writes.py and tests/stores/test_idempotent_functions.py.
"""

import sys
from collections import OrderedDict
from collections.abc import Container, Iterator
from types import FrameType
from typing import Any, Final

from claim_check.errors import InvalidSetting
from claim_check.handler.unit_of_work import UnitOfWork, refuse
from claim_check.private_apis.call_stacks import calls_on_stack, module_name

_IDEMPOTENCY: Final = "aws_lambda_powertools.utilities.idempotency.idempotency"
_RETRY_LIBRARIES: Final = frozenset({"backoff", "stamina", "tenacity"})
_LIBRARIES: Final = (_IDEMPOTENCY, *_RETRY_LIBRARIES)

_COMMITTING_MODULES: Final = ("claim_check.handler.call_loop", "claim_check.handler.loads.")
"""The modules whose calls of a handler or of ``apply`` include the commit. A decorator further out is harmless."""

_REMEMBERED_LOOPS: Final = 100

_INSIDE_IDEMPOTENT: Final = (
    "this write through tx is inside one of Powertools' idempotent functions, which is recorded as done before tx "
    "commits. A retry would skip it, and lose the write. Fix: write outside that function. If its key isn't the "
    "event's ID, also store that key through tx, and skip the write if the key exists"
)
_RETRIED: Final = (
    "a retry decorator called {} again, but its earlier try has written through tx, so those writes would be applied "
    "twice. Fix: move the decorator to a function that doesn't use tx, or remove it and set the pipeline's retry_for"
)


class _LatestTries(OrderedDict[object, tuple[FrameType, Any]]):
    """For each retry loop, the frame of its latest try that wrote, and the note made at that try's first write."""


def may_be_decorated() -> bool:
    """Return whether the application has imported any of the decorators. If not, `check_write` does nothing."""
    return any(library in sys.modules for library in _LIBRARIES)


def check_write(unit: UnitOfWork, kept_writes: int | None = None, *, commits_itself: bool = False) -> None:
    """Refuse a write that's about to be made, if a decorator makes it unsafe.

    ``kept_writes`` counts the transaction's writes so far, without those that were undone. If it's None, retries are
    not checked. A write that ``commits_itself``, as a load does, is safe inside an idempotent function.
    """
    for loop, this_try in _tries_on_stack(unit, commits_itself=commits_itself):
        if kept_writes is not None:
            last_try, kept_before = _record_try(unit, (loop, this_try.f_code), this_try, kept_writes)
            if last_try is not this_try and kept_writes > kept_before:
                refuse(InvalidSetting(_RETRIED.format(this_try.f_code.co_qualname)), unit)


def check_added(unit: UnitOfWork, instance: object, session: Container[object]) -> None:
    """Like `check_write`, for an ORM's new object. A session must not still hold an earlier try's of the same class."""
    for loop, this_try in _tries_on_stack(unit):
        last_try, added = _record_try(unit, (loop, this_try.f_code, type(instance)), this_try, instance)
        if last_try is not this_try and added is not instance and added in session:
            refuse(InvalidSetting(_RETRIED.format(this_try.f_code.co_qualname)), unit)


def _tries_on_stack(unit: UnitOfWork, *, commits_itself: bool = False) -> Iterator[tuple[FrameType, FrameType]]:
    """Yield the frame of each retry loop, and that of its try. Refuse to be inside an idempotent function."""
    if not may_be_decorated():
        return
    for caller, callee in calls_on_stack():
        module = module_name(caller)
        if module.startswith(_COMMITTING_MODULES):
            return
        if module == _IDEMPOTENCY and not commits_itself:
            refuse(InvalidSetting(_INSIDE_IDEMPOTENT), unit)
        if module.partition(".")[0] in _RETRY_LIBRARIES:
            yield caller, callee


def _record_try[Note](unit: UnitOfWork, loop: object, this_try: FrameType, note: Note) -> tuple[FrameType, Note]:
    """Record that a try is writing. Return the try that wrote last, which may be this one, and its first note."""
    tries = unit.attachment(_LatestTries)
    latest: tuple[FrameType, Note] = tries.pop(loop, (this_try, note))
    tries[loop] = latest if latest[0] is this_try else (this_try, note)
    if len(tries) > _REMEMBERED_LOOPS:  # frames keep their variables in memory
        tries.popitem(last=False)
    return latest
