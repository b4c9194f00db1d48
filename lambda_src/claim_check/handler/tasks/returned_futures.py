"""Waits for the futures that a handler returns, and fails the attempt if one of them fails.

::

    pool = ThreadPoolExecutor()

    def handle(message, tx):
        orders = message.json()
        return [pool.submit(tx.put, ORDERS, order) for order in orders]  # the commit would miss the slower ones

They're found at any depth of lists, dicts, and other futures' results, and in what ``pool.map`` returns.

Tested in tests/unit/handler/tasks/test_returned_futures.py.
"""

import inspect
import sys
from collections import deque
from collections.abc import KeysView, Sequence, ValuesView
from contextlib import suppress
from typing import Any, Final, TypeGuard
lazy from concurrent.futures import CancelledError, Future

from claim_check.errors import InvalidSetting
from claim_check.private_apis.executor_maps import inputs_of_full_buffer, iterates_futures, variables_of
lazy from claim_check.runtime import Deadline

_WAKE_SECONDS: Final = 0.1
"""How often to check the deadline while waiting, because a worker can change it at any time."""

_SCALARS: Final = frozenset({str, bytes, int, float, bool, type(None)})
_DICTS: Final[tuple[type[Any], ...]] = (dict, frozendict)
_COLLECTIONS: Final = (list, tuple, set, frozenset, deque, KeysView, ValuesView)

_RETURNED_FAILURE: Final = (
    "the handler or its @batched function returned a future or task that failed with this error. Fix: if the failure "
    "has already been dealt with, don't return that future or task"
)
_NOT_SUBMITTED: Final = (
    "the handler returned a pool.map() with buffersize, which runs later items only as its results are read. Fix: use "
    "list(pool.map(...)) while the pool is open"
)


def is_future(value: object) -> TypeGuard[Future[object]]:
    """Recognize a `concurrent.futures.Future` without importing its module."""
    return isinstance(value, getattr(sys.modules.get("concurrent.futures"), "Future", ()))


def _is_task(value: object) -> bool:
    is_asyncio_future = getattr(sys.modules.get("asyncio"), "isfuture", None)  # nest_asyncio replaces the classes
    return is_asyncio_future is not None and is_asyncio_future(value)


def _unfinished_in(result: object, *, in_iterators: bool = True) -> list[Any]:
    """Find the unstarted coroutines, pending or failed futures and tasks, and unread inputs of maps in a result."""
    work: list[Any] = []
    seen: set[int] = set()
    values: deque[Any] = deque([result])
    while values:
        value = values.popleft()
        if type(value) in _SCALARS or id(value) in seen:
            continue
        seen.add(id(value))
        if isinstance(value, _DICTS):
            values += [*value, *value.values()]
        elif isinstance(value, _COLLECTIONS):
            values.extend(value)
        elif in_iterators and iterates_futures(value):  # iterating would ignore the deadline, and use up the results
            variables = variables_of(value)
            values.extend(variables.values())
            work += inputs_of_full_buffer(variables)
        elif inspect.iscoroutine(value) and inspect.getcoroutinestate(value) == inspect.CORO_CREATED:
            work.append(value)
        elif is_future(value) or _is_task(value):
            if not value.done() or _failure_of(value) is not None:
                work.append(value)
            elif not value.cancelled():
                values.append(value.result())
    return work


def pending_tasks_in(result: object) -> list[Any]:
    """Return the asyncio tasks and futures that haven't finished."""
    return [work for work in _unfinished_in(result) if _is_task(work) and not work.done()]


def wait_for_futures_in(result: object, deadline: Deadline | None, *, in_iterators: bool = True) -> list[Any]:
    """Wait for the `concurrent.futures` futures in a result, and return the awaitables that are left.

    Raises:
        Exception: The error of the first future or task that failed.
        InvalidSetting: A ``pool.map`` has inputs that it never submitted.
    """
    work = _unfinished_in(result, in_iterators=in_iterators)
    while futures := list(filter(is_future, work)):
        _wait(futures, deadline)
        _raise_first_failure(futures)
        work = _unfinished_in(result, in_iterators=in_iterators)
    _raise_first_failure([task for task in work if _is_task(task) and task.done()])
    if work and any(next(inputs, None) for inputs in work if type(inputs) is zip):
        raise InvalidSetting(_NOT_SUBMITTED)
    return list(filter(inspect.isawaitable, work))


def _failure_of(finished: Future[object]) -> BaseException | None:
    return None if finished.cancelled() else finished.exception()


def _raise_first_failure(finished: Sequence[Future[object]]) -> None:
    for future in finished:
        if (error := _failure_of(future)) is not None:
            if _RETURNED_FAILURE not in getattr(error, "__notes__", ()):
                error.add_note(_RETURNED_FAILURE)
            raise error


def _wait(futures: Sequence[Future[object]], deadline: Deadline | None) -> None:
    """Wait for all futures, even if one fails, so that none is still running during the next attempt.

    Raises:
        DeadlineExceeded: Time ran out. The futures that hadn't started are canceled.
    """
    try:
        for future in futures:
            while not future.done():
                if deadline is not None and deadline.remaining() <= 0:
                    deadline.check()
                with suppress(TimeoutError, CancelledError):
                    future.exception(_WAKE_SECONDS)
    except BaseException:
        for future in futures:
            future.cancel()
        raise
