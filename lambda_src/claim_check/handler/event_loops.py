"""Runs one call of an async function on the process's event loop, and ends the call's tasks with it."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from types import FrameType
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary

from claim_check.errors import DeadlineExceeded, InvalidSetting
from claim_check.handler.commit_checks import refuse
from claim_check.handler.futures import pending_tasks_in
from claim_check.handler.shared_loop import BLOCKED_SECONDS, CLOSING, Borrower
from claim_check.telemetry.own_code import OwnCode

if TYPE_CHECKING:
    from claim_check.runtime import Deadline

_WAKE_SECONDS: Final = 0.1
"""How often to check the deadline, because a worker can change it at any time."""

_ONLY_WAITING: Final = frozenset({"asyncio.tasks", "asyncio.locks", "asyncio.queues"})

_PENDING_TASK: Final = (
    "an async handler returned while its task {} was pending, so nothing was committed. Fix: await the task, for "
    "example with asyncio.TaskGroup, or cancel it if its work isn't needed"
)
_BLOCKED: Final = (
    f"an async handler blocked the event loop for {BLOCKED_SECONDS} seconds while other messages needed it, so nothing "
    "was committed. Fix: run slow calls with asyncio.to_thread, and use asyncio's locks instead of threading's"
)


def run(awaitable: Awaitable[object], handler: Callable[..., object], deadline: Deadline | None) -> object:
    """Await what a handler returned, and return the result.

    Raises:
        InvalidSetting: The handler returned before one of its tasks had finished, or it blocked other messages.
        DeadlineExceeded: Time ran out, so the handler was canceled.
    """
    call = _Call(OwnCode([handler]), deadline)
    try:
        return call.borrower.complete(call.main(awaitable))
    finally:
        call.borrower.complete(call.clean_up(), is_last=True)
        if call.borrower.blocked_at:
            refuse(InvalidSetting(_BLOCKED).with_traceback(call.borrower.blocked_at))


class _Call:
    """A call's tasks. Those that a library starts for itself, such as a connection pool's, outlive the call."""

    def __init__(self, own_code: OwnCode, deadline: Deadline | None) -> None:
        self.borrower = Borrower(self._note, self._is_own)
        self._own_code = own_code
        self._deadline = deadline
        self._started_by_application = WeakKeyDictionary[asyncio.Task[Any], bool]()
        self._main: asyncio.Task[Any] | None = None
        self._timer: asyncio.TimerHandle | None = None

    def _note(self, task: asyncio.Task[Any]) -> None:
        if task not in self._started_by_application:
            frame = inspect.currentframe()
            while frame and _module_of(frame).startswith(("asyncio.", __name__, Borrower.__module__)):
                frame = frame.f_back
            self._started_by_application[task] = frame is not None and self._own_code.has(frame)

    async def main(self, awaitable: Awaitable[object]) -> object:
        self._main = asyncio.current_task()
        self._timer = self.borrower.loop.call_later(_WAKE_SECONDS, self._cancel_if_overdue)
        try:
            result = await awaitable
            self.borrower.take_back()
            while tasks := set(pending_tasks_in(result)) - {self._main}:
                await asyncio.wait(tasks)
        except asyncio.CancelledError as canceled:
            try:
                if self._deadline is not None:
                    self._deadline.check()
            except DeadlineExceeded as error:
                raise error.with_traceback(canceled.__traceback__) from None  # shows what the handler was awaiting
            raise
        for task in self._pending():
            if not task.cancelling() and any(_module_of(frame) not in _ONLY_WAITING for frame in _frames_of(task)):
                raise InvalidSetting(_PENDING_TASK.format(getattr(task.get_coro(), "__qualname__", "?")))
        return result

    def _cancel_if_overdue(self) -> None:
        is_overdue = self._deadline is not None and self._deadline.remaining() <= 0
        if self._main is not None and (is_overdue or self.borrower.blocked_at):
            self._main.cancel()
        else:
            self._timer = self.borrower.loop.call_later(_WAKE_SECONDS, self._cancel_if_overdue)

    def _is_own(self, task: asyncio.Task[Any]) -> bool:
        """Whether the application started a task, or the task is running the application's code."""
        is_started = task is self._main or self._started_by_application[task]
        return is_started or any(map(self._own_code.has, _frames_of(task)))

    def _pending(self) -> list[asyncio.Task[Any]]:
        others = (task for task in list(self._started_by_application) if task is not asyncio.current_task())
        return [task for task in others if not task.done() and self._is_own(task)]

    async def clean_up(self) -> None:
        """Cancel the application's tasks, and wait for them, for abandoned generators, and for `asyncio.to_thread`."""
        if self._timer is not None:
            self._timer.cancel()
        while tasks := self._pending() + self._closing_generators():
            for task in tasks:
                if not task.cancelling() and task.get_name() != CLOSING:
                    task.cancel()
            await asyncio.wait(tasks)
        if (executor := self.borrower.executor) is not None:
            self.borrower.executor = None
            with ThreadPoolExecutor(1) as waiter:
                await self.borrower.loop.run_in_executor(waiter, executor.shutdown)

    def _closing_generators(self) -> list[asyncio.Task[Any]]:
        return [task for task in list(self._started_by_application) if task.get_name() == CLOSING and not task.done()]


def _module_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


def _frames_of(task: asyncio.Task[Any]) -> Iterator[FrameType]:
    """Yield the frames of a task's coroutine, and of those that it awaits or, if it hasn't started, was given."""
    coroutines: list[Any] = [task.get_coro()]
    for coroutine in coroutines:
        if frame := getattr(coroutine, "cr_frame", None):
            yield frame
            awaited = coroutine.cr_await
            coroutines += [awaited] if awaited else filter(inspect.iscoroutine, frame.f_locals.values())
