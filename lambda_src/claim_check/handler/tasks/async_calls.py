"""Runs one call of an async function on the process's event loop, and ends the call's tasks with it."""

import asyncio
import inspect
import threading
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from types import FrameType
from typing import Any, Final
from weakref import WeakKeyDictionary

from claim_check.errors import DeadlineExceeded, InvalidSetting
from claim_check.handler.tasks.returned_futures import pending_tasks_in
from claim_check.handler.tasks.shared_loop import BLOCKED_SECONDS, CLOSING, Borrower, is_task
from claim_check.handler.unit_of_work import refuse
from claim_check.runtime import Deadline
from claim_check.telemetry.own_code import OwnCode

_WAKE_SECONDS: Final = 0.1
"""How often to check the deadline, because a worker can change it at any time."""

GRACE_SECONDS: Final = 5
"""How long a handler's tasks can go on after it has returned."""

_ONLY_WAITING: Final = frozenset({"asyncio.futures", "asyncio.locks", "asyncio.queues", "asyncio.tasks"})

_OF_ANOTHER_LOOP: Final = (
    "is bound to a different event loop",
    "attached to a different loop",
    "on an event loop other than the current one",
    "Event loop is closed",
    "Timeout context manager should be used inside a task",
)
"""What asyncio and aiohttp say about an object from another event loop. They raise a plain `RuntimeError`."""

_PENDING_TASK: Final = (
    f"the task {{}} was still pending {GRACE_SECONDS} seconds after an async handler returned, so nothing was "
    "committed. Fix: await the task, with asyncio.TaskGroup or gather(..., return_exceptions=True), or cancel it if "
    "its work isn't needed. If it's meant to outlive the message, pass context=contextvars.Context() to create_task"
)
_UNREAD_FAILURE: Final = (
    "a task failed with this error, and the handler never read it, so nothing was committed. Fix: await each task, "
    "for example with asyncio.TaskGroup, and catch the errors that you expect"
)
_OTHER_LOOP: Final = (
    "an async handler used a client, pool, or lock that belongs to another event loop, such as one that was created "
    "at import. Fix: create it in the handler on first use, and keep it for later messages, as in "
    "docs/guides/handlers.md#async-handlers-and-futures"
)
_BLOCKED: Final = (
    f"an async handler blocked the event loop for {BLOCKED_SECONDS} seconds while other messages needed it, so nothing "
    "was committed. Fix: run slow calls with asyncio.to_thread, and use asyncio's locks instead of threading's"
)


def run(awaitable: Awaitable[object], handler: Callable[..., object], deadline: Deadline | None) -> object:
    """Await what a handler returned, and return the result.

    Raises:
        Exception: The error of a task that the handler started, if nothing has read it.
        InvalidSetting: One of the handler's tasks didn't finish, or the handler blocked other messages, or it used an
            object from another event loop.
        DeadlineExceeded: Time ran out, so the handler was canceled.
    """
    try:
        return _Call(OwnCode([handler]), deadline).run(awaitable)
    except (RuntimeError, ExceptionGroup) as error:
        if _is_of_another_loop(error):
            raise InvalidSetting(_OTHER_LOOP) from error
        raise


def _is_of_another_loop(error: BaseException) -> bool:
    if isinstance(error, ExceptionGroup):
        return all(map(_is_of_another_loop, error.exceptions))
    return type(error) is RuntimeError and any(text in str(error) for text in _OF_ANOTHER_LOOP)


class _Call:
    """One call of an async function."""

    def __init__(self, own_code: OwnCode, deadline: Deadline | None) -> None:
        self._work = _Work(own_code)
        self._borrower = Borrower(self._work)
        self._deadline = deadline
        self._timer: asyncio.TimerHandle | None = None
        self._unfinished: list[str] = []

    def run(self, awaitable: Awaitable[object]) -> object:
        borrower = self._borrower
        try:
            result = borrower.complete(self._main(awaitable))
        finally:
            borrower.complete(self._clean_up(), is_last=True)
            if borrower.blocked_at:
                refuse(InvalidSetting(_BLOCKED).with_traceback(borrower.blocked_at))
        if errors := self._work.unread_errors():
            raise errors[0] if len(errors) == 1 else BaseExceptionGroup("several tasks failed", errors)
        if self._unfinished:
            refuse(InvalidSetting(_PENDING_TASK.format(self._unfinished[0])))
        return result

    async def _main(self, awaitable: Awaitable[object]) -> object:
        if threading.get_ident() != self._borrower.thread:  # an eager task factory starts it on the loop's thread
            await asyncio.sleep(0)
        self._work.main = asyncio.current_task()
        self._timer = self._borrower.loop.call_later(_WAKE_SECONDS, self._cancel_if_overdue)
        try:
            result = await awaitable
            self._borrower.take_back()
            while tasks := set(pending_tasks_in(result)) - {self._work.main}:
                await asyncio.wait(tasks)
            await self._wait_for_tasks()
        except asyncio.CancelledError as canceled:
            try:
                if self._deadline is not None:
                    self._deadline.check()
            except DeadlineExceeded as error:
                raise error.with_traceback(canceled.__traceback__) from None  # shows what the handler was awaiting
            raise
        return result

    async def _wait_for_tasks(self) -> None:
        """Poll, because a library's task doesn't end when it returns from the application's callback."""
        loop = self._borrower.loop
        end = loop.time() + GRACE_SECONDS
        self._work.excuse_canceled()
        while (tasks := self._work.busy_tasks()) and loop.time() < end:
            await asyncio.wait(tasks, timeout=_WAKE_SECONDS)
        self._unfinished = list(tasks.values())

    def _cancel_if_overdue(self) -> None:
        is_overdue = self._deadline is not None and self._deadline.remaining() <= 0
        if self._work.main is not None and (is_overdue or self._borrower.blocked_at):
            self._work.main.cancel()
        else:
            self._timer = self._borrower.loop.call_later(_WAKE_SECONDS, self._cancel_if_overdue)

    async def _clean_up(self) -> None:
        """Cancel the application's tasks, and wait for them, for abandoned generators, and for `asyncio.to_thread`."""
        if self._timer is not None:
            self._timer.cancel()
        while tasks := self._work.tasks_to_end():
            for task in tasks:
                if not task.cancelling() and task.get_name() != CLOSING:
                    task.cancel()
            await asyncio.wait(tasks)
        if (executor := self._borrower.executor) is not None:
            self._borrower.executor = None
            with ThreadPoolExecutor(1) as waiter:
                await self._borrower.loop.run_in_executor(waiter, executor.shutdown)


class _Work:
    """A call's tasks, and the futures of its executors.

    They're the application's own if it started them, or if a library started them with the application's coroutine.
    Those that a library starts for itself, such as a connection pool's workers, outlive the call.
    """

    def __init__(self, own_code: OwnCode) -> None:
        self.main: asyncio.Task[Any] | None = None
        self._own_code = own_code
        self._is_own = WeakKeyDictionary[asyncio.Future[Any], bool]()
        self._running: dict[asyncio.Future[Any], object] = {}
        """The application's unfinished work, with the coroutine of each task."""
        self._failed: deque[asyncio.Future[Any]] = deque()
        self._discarded_errors: list[BaseException] = []
        self._excused: set[asyncio.Future[Any]] = set()

    def note_step(self, task: asyncio.Task[Any]) -> None:
        if task not in self._is_own:  # it may have been created without the loop's `create_task`
            self.note_start(task, task.get_coro(), is_own=self.is_starting_own(task.get_coro()))

    def is_starting_own(self, coroutine: object) -> bool:
        return self._is_called_by_application() or self._has_own_code(coroutine)

    def note_start(self, work: asyncio.Future[Any], coroutine: object, *, is_own: bool) -> None:
        if self._running.pop(work, None):  # `note_step` saw it first, from inside any task factory
            work.remove_done_callback(self._note_end)
        self._is_own[work] = is_own
        if is_own:
            self._running[work] = coroutine
            work.add_done_callback(self._note_end)

    def _is_called_by_application(self) -> bool:
        """Look at the caller of asyncio. If its task is all asyncio's, as with ``wait_for``, that task decides."""
        task = asyncio.current_task() if asyncio._get_running_loop() else None  # noqa: SLF001 - asyncio exports it for other loops
        start_of_own_task = getattr(self._running.get(task), "cr_frame", None) if task else None
        frame = inspect.currentframe()
        while frame and _module_of(frame).startswith(("asyncio.", __name__, Borrower.__module__)):
            if frame is start_of_own_task:
                return True
            frame = frame.f_back
        return frame is not None and self._own_code.has(frame)

    def _note_end(self, work: asyncio.Future[Any]) -> None:
        self._running.pop(work, None)
        if _has_unread_error(work):
            while self._failed and not _has_unread_error(self._failed[0]):  # tracebacks can hold a lot of memory
                self._failed.popleft()
            self._failed.append(work)

    def note_unread(self, error: BaseException) -> None:
        """Notice a ``gather`` or ``shield`` that nobody awaited, which has read the error of its task."""
        ended = (work for work in self._everything() if self._is_own[work] and work.done() and not work.cancelled())
        if any(not _has_unread_error(work) and work.exception() is error for work in ended):
            self._discarded_errors.append(error)

    def runs_application(self, task: asyncio.Task[Any]) -> bool:
        return task is self.main or self._is_own[task] or self._has_own_code(task.get_coro())

    def _has_own_code(self, coroutine: object) -> bool:
        return any(frame and self._own_code.has(frame) for frame in _frames_of(coroutine))

    def _everything(self) -> list[asyncio.Future[Any]]:
        """Take a snapshot, because a finalizer can call `note_unread` on any thread."""
        return [work for reference in self._is_own.keyrefs() if (work := reference()) is not None]

    def _pending_tasks(self) -> list[asyncio.Task[Any]]:
        current = asyncio.current_task()
        return [work for work in self._everything() if is_task(work) and not work.done() and work is not current]

    def busy_tasks(self) -> dict[asyncio.Task[Any], str]:
        """Name the tasks that are doing the application's work, rather than only waiting or being canceled."""
        busy = {}
        for task in self._pending_tasks():
            if not task.cancelling() and self.runs_application(task):
                coroutine = self._running.get(task) or task.get_coro()
                if not all(frame and _module_of(frame) in _ONLY_WAITING for frame in _frames_of(coroutine)):
                    busy[task] = getattr(coroutine, "__qualname__", "?")
        return busy

    def excuse_canceled(self) -> None:
        """Ignore any errors of the tasks that are being canceled, because the handler doesn't need their work."""
        self._excused = {task for task in self._pending_tasks() if task.cancelling()}

    def tasks_to_end(self) -> list[asyncio.Task[Any]]:
        return [task for task in self._pending_tasks() if self._is_own[task] or task.get_name() == CLOSING]

    def unread_errors(self) -> list[BaseException]:
        failed = [work for work in (*self._failed, *self._running) if work not in self._excused]
        errors = [error for work in failed if _has_unread_error(work) and (error := work.exception())]
        errors += self._discarded_errors
        for error in errors:
            if _UNREAD_FAILURE not in getattr(error, "__notes__", ()):
                error.add_note(_UNREAD_FAILURE)
        return errors


def _has_unread_error(work: asyncio.Future[Any]) -> bool:
    return work._log_traceback  # noqa: SLF001 - asyncio has no public way to tell


def _module_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


def _frames_of(coroutine: object) -> Iterator[FrameType | None]:
    """Yield the frames of a coroutine, and of those that it awaits or, if it hasn't started, was given.

    None stands for work that has no frame, such as aiohttp's request.
    """
    awaitables = [coroutine]
    for awaitable in awaitables:
        if frame := getattr(awaitable, "cr_frame", None) or getattr(awaitable, "gi_frame", None):
            yield frame
            awaited = getattr(awaitable, "cr_await", None) or getattr(awaitable, "gi_yieldfrom", None)
            awaitables += [awaited] if awaited else filter(inspect.isawaitable, frame.f_locals.values())
        elif not asyncio.isfuture(awaitable) and type(awaitable).__name__ != "FutureIter":
            yield None
