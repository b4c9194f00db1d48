"""Runs each call of an async handler in its own event loop, and explains errors from objects shared between loops."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from typing import TYPE_CHECKING, Any, Final

from claim_check.caller_warning import warn_caller
from claim_check.consume.futures import pending_tasks_in
from claim_check.errors import DeadlineExceeded, InvalidSetting

if TYPE_CHECKING:
    from claim_check.runtime import Deadline

_WAKE_SECONDS: Final = 0.1
"""How often to wake the event loop. If another thread's loop releases a shared lock, nothing else would wake it."""

_OF_ANOTHER_LOOP: Final = (
    "is bound to a different event loop",
    "attached to a different loop",
    "on an event loop other than the current one",
    "Event loop is closed",
)
"""Messages that asyncio uses for an object from another event loop. It raises a plain `RuntimeError` for them."""

_FIX: Final = (
    "each call of an async handler has its own event loop. Fix: create locks, semaphores, queues, and clients inside "
    "the handler, not at module level; to run fewer messages at once, lower max_concurrency or a worker's max_tasks "
    "(on threads, each is multiplied by concurrent_records)"
)
_SHARED_OBJECT: Final = f"the handler used an asyncio object that belongs to another event loop: {_FIX}"
_STILL_WAITING: Final = (
    "time ran out while the handler was waiting for an asyncio.{}. If other calls share it, it may never be free: "
    f"{_FIX}"
)
_PENDING_TASK: Final = (
    "an async handler returned while its task {} was pending. The task is canceled, and its remaining writes are "
    "lost. Fix: await it, for example with asyncio.TaskGroup, or cancel it yourself"
)


def run(awaitable: Awaitable[object], deadline: Deadline | None) -> object:
    """Await what a handler returned, and return the result.

    Raises:
        InvalidSetting: The handler used an object that belongs to another event loop.
        DeadlineExceeded: The handler was still waiting for a lock or a semaphore at the deadline, and was canceled.
    """
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        pass
    else:  # an async handler called `tx.load` with an async function, and a thread can run only one event loop
        with ThreadPoolExecutor(1) as pool:
            return pool.submit(copy_context().run, run, awaitable, deadline).result()
    try:
        return asyncio.run(_main(awaitable, deadline))
    except (RuntimeError, ExceptionGroup) as error:
        if _is_of_another_loop(error):
            raise InvalidSetting(_SHARED_OBJECT) from error
        raise


async def _main(awaitable: Awaitable[object], deadline: Deadline | None) -> object:
    watch = _Watch(deadline)
    try:
        result = await awaitable
        await _wait_for_tasks_in(result, deadline)
    except asyncio.CancelledError as error:
        if watch.awaited_at_deadline is None:
            raise
        raise DeadlineExceeded(_STILL_WAITING.format(watch.awaited_at_deadline)) from error
    for task in asyncio.all_tasks() - {asyncio.current_task()}:
        if not task.cancelling():
            warn_caller(_PENDING_TASK.format(_name_of(task)), RuntimeWarning, through={"asyncio"})
    return result


async def _wait_for_tasks_in(result: object, deadline: Deadline | None) -> None:
    """Wait for any asyncio tasks in a handler's return value, because closing the event loop would cancel them."""
    while tasks := set(pending_tasks_in(result)) - {asyncio.current_task()}:
        if deadline is not None and deadline.remaining() <= 0:
            deadline.check()
        await asyncio.wait(tasks, timeout=_WAKE_SECONDS)


class _Watch:
    """Cancels an async handler that is stuck on an asyncio lock or semaphore after its deadline.

    A timer checks the event loop regularly. The handler may be awaiting a child task that is stuck, so the timer checks
    every task in the loop. If any task is stuck, the handler's main task is canceled.

    The timer also wakes the loop, which otherwise wouldn't notice when another thread releases a shared lock.

    Attributes:
        awaited_at_deadline: The kind of object that the stuck task was waiting for: ``"Lock"`` or ``"Semaphore"``. None
            until the handler is canceled.
    """

    def __init__(self, deadline: Deadline | None) -> None:
        self.awaited_at_deadline: str | None = None
        self._deadline = deadline
        self._task = asyncio.current_task()
        self._loop = asyncio.get_running_loop()
        self._loop.call_later(_WAKE_SECONDS, self._wake)

    def _wake(self) -> None:
        if self._task is not None and self._deadline is not None and self._deadline.remaining() <= 0:
            self.awaited_at_deadline = next(filter(None, map(_awaited_lock, asyncio.all_tasks())), None)
            if self.awaited_at_deadline is not None:
                self._task.cancel()
                return
        self._loop.call_later(_WAKE_SECONDS, self._wake)


def _awaited_lock(task: asyncio.Task[Any]) -> str | None:
    """Return ``"Lock"`` or ``"Semaphore"`` if the task is waiting for one, and otherwise None."""
    coroutine: object = task.get_coro()
    while (code := getattr(coroutine, "cr_code", None)) is not None:
        for kind in (asyncio.Lock, asyncio.Semaphore):
            if code is kind.acquire.__code__:
                return kind.__name__
        coroutine = getattr(coroutine, "cr_await", None)
    return None


def _is_of_another_loop(error: BaseException) -> bool:
    if isinstance(error, ExceptionGroup):
        return any(map(_is_of_another_loop, error.exceptions))
    return type(error) is RuntimeError and any(part in str(error) for part in _OF_ANOTHER_LOOP)


def _name_of(task: asyncio.Task[Any]) -> str:
    """Return a task's name for use in a warning.

    Default names such as ``Task-7`` are omitted. They differ for every task, so the same warning would be logged again
    each time.
    """
    function = getattr(task.get_coro(), "__qualname__", "?")
    return function if task.get_name().startswith("Task-") else f"{task.get_name()!r} ({function})"
