"""Tells the tasks that must end with a handler from those that a library runs for itself.

::

    async def handle(message):
        await pool.open()  # starts the pool's workers, which later messages need
        asyncio.create_task(session.post(URL))  # the application's work, although a library's code does it

A task is the application's *own* if the application's code started it, or if a library started it with the
application's coroutine. Only their frames show the difference between those two tasks.

Tested in tests/unit/handler/tasks/test_async_calls.py.
"""

import asyncio
import inspect
from collections import deque
from typing import Any, Final
from weakref import WeakKeyDictionary

from claim_check.handler.tasks.shared_loop import CLOSING, is_task
from claim_check.private_apis.asyncio_internals import awaited_frames, has_unread_error, running_loop
from claim_check.private_apis.call_stacks import module_name
from claim_check.telemetry.own_code import OwnCode

_ONLY_WAITING: Final = frozenset({"asyncio.futures", "asyncio.locks", "asyncio.queues", "asyncio.tasks"})
"""The modules in which a task only sleeps, or waits for another. Canceling such a task loses no work."""

_LOOP_MODULES: Final = (
    "asyncio.",
    "claim_check.handler.tasks.async_calls",
    "claim_check.handler.tasks.shared_loop",
    __name__,
)
"""The modules whose frames can lie between this one's and that of the code that starts a task."""

_UNREAD_FAILURE: Final = (
    "a task failed with this error, and the handler never read it, so nothing was committed. Fix: await each task, "
    "for example with asyncio.TaskGroup, and catch the errors that you expect"
)


class StartedWork:
    """The tasks that one call has started, and the futures of its executors. It's the call's `shared_loop.Observer`.

    Attributes:
        main: The task that awaits the handler.
    """

    def __init__(self, own_code: OwnCode) -> None:
        self.main: asyncio.Task[Any] | None = None
        self._own_code = own_code
        self._is_own = WeakKeyDictionary[asyncio.Future[Any], bool]()
        self._running: dict[asyncio.Future[Any], object] = {}
        """The application's unfinished work, with the coroutine of each task."""
        self._failed: deque[asyncio.Future[Any]] = deque()
        self._discarded_errors: list[BaseException] = []
        self._canceled: set[asyncio.Future[Any]] = set()

    # --- What the loop reports and asks -----------------------------------------------------------------------------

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
        task = asyncio.current_task() if running_loop() else None
        start_of_own_task = getattr(self._running.get(task), "cr_frame", None) if task else None
        frame = inspect.currentframe()
        while frame and module_name(frame).startswith(_LOOP_MODULES):
            if frame is start_of_own_task:
                return True
            frame = frame.f_back
        return frame is not None and self._own_code.has(frame)

    def _note_end(self, work: asyncio.Future[Any]) -> None:
        self._running.pop(work, None)
        if has_unread_error(work):
            while self._failed and not has_unread_error(self._failed[0]):  # tracebacks can hold a lot of memory
                self._failed.popleft()
            self._failed.append(work)

    def note_unread(self, error: BaseException) -> None:
        """Notice a ``gather`` or ``shield`` that nobody awaited, which has read the error of its task."""
        ended = (work for work in self._all_work() if self._is_own[work] and work.done() and not work.cancelled())
        if any(not has_unread_error(work) and work.exception() is error for work in ended):
            self._discarded_errors.append(error)

    def runs_application(self, task: asyncio.Task[Any]) -> bool:
        return task is self.main or self._is_own[task] or self._has_own_code(task.get_coro())

    def _has_own_code(self, coroutine: object) -> bool:
        return any(frame and self._own_code.has(frame) for frame in awaited_frames(coroutine))

    # --- What is left when the handler returns ----------------------------------------------------------------------

    def _all_work(self) -> list[asyncio.Future[Any]]:
        """Take a snapshot, because a finalizer can call `note_unread` on any thread."""
        return [work for reference in self._is_own.keyrefs() if (work := reference()) is not None]

    def _pending_tasks(self) -> list[asyncio.Task[Any]]:
        current = asyncio.current_task()
        return [work for work in self._all_work() if is_task(work) and not work.done() and work is not current]

    def busy_tasks(self) -> dict[asyncio.Task[Any], str]:
        """Name the tasks that are doing the application's work, rather than only waiting or being canceled."""
        busy = {}
        for task in self._pending_tasks():
            if not task.cancelling() and self.runs_application(task):
                coroutine = self._running.get(task) or task.get_coro()
                if not all(frame and module_name(frame) in _ONLY_WAITING for frame in awaited_frames(coroutine)):
                    busy[task] = getattr(coroutine, "__qualname__", "?")
        return busy

    def ignore_errors_of_canceled_tasks(self) -> None:
        """The handler doesn't need the work of the tasks that it has canceled, so their errors don't count."""
        self._canceled = {task for task in self._pending_tasks() if task.cancelling()}

    def tasks_to_end(self) -> list[asyncio.Task[Any]]:
        """Return the pending tasks that must not outlive the call."""
        return [task for task in self._pending_tasks() if self._is_own[task] or task.get_name() == CLOSING]

    def unread_errors(self) -> list[BaseException]:
        """Return the errors of the application's work that nobody has read, with a note on how to fix that."""
        failed = [work for work in (*self._failed, *self._running) if work not in self._canceled]
        errors = [error for work in failed if has_unread_error(work) and (error := work.exception())]
        errors += self._discarded_errors
        for error in errors:
            if _UNREAD_FAILURE not in getattr(error, "__notes__", ()):
                error.add_note(_UNREAD_FAILURE)
        return errors
