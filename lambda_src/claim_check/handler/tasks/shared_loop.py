"""The process's one event loop. It outlives its messages, so that clients and locks at module level keep working.

::

    lock = asyncio.Lock()  # with a loop for each message, this would fail as soon as two of them had to wait for it

    async def handle(message):
        async with lock:
            await post(message.json())

The loop has a thread of its own for I/O and timers. But each *step* of a handler's task, from one ``await`` to the
next, runs on the thread that called the handler. That thread *borrows* the loop, which waits until it's given back. So
signals, SQLite, and thread-local state work as in a synchronous handler, and asyncio still runs one callback at a
time, in its usual order.

A step that blocks stalls the other messages, and would deadlock if it waited for one of them. So the loop goes on while
the step is in a `blocking_call`, which touches nothing of asyncio's. As a last resort, the loop also goes on after any
other code has blocked it for `BLOCKED_SECONDS`. The rest of that step then races with the loop, and its next wait could
miss a wake-up, so its call fails instead of waiting.

Tested in tests/unit/handler/tasks/test_shared_loop.py.
"""

import asyncio
import sys
import threading
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from contextvars import Context, ContextVar, copy_context
from functools import partial
from queue import SimpleQueue
from types import TracebackType
from typing import Any, Final, NamedTuple, NoReturn, Protocol, TypeGuard

from claim_check.errors import InvalidSetting
from claim_check.handler.savepoints import inside_current_savepoints
from claim_check.handler.unit_of_work import refuse
from claim_check.per_process import PerProcess
from claim_check.private_apis.asyncio_internals import (
    NativeTask,
    enter_task,
    is_nest_asyncio_applied,
    leave_task,
    running_loop,
    set_running_loop,
)
from claim_check.private_apis.call_stacks import stack_of
from claim_check.runtime import this_thread

if sys.platform == "win32":
    from asyncio import ProactorEventLoop as _PlatformLoop
else:
    from asyncio import SelectorEventLoop as _PlatformLoop

THREAD_NAME: Final = "claim-check-event-loop"

CLOSING: Final = "closing an async generator"
"""The name of the tasks that close a handler's abandoned async generators. They're awaited, but never canceled."""

BLOCKED_SECONDS: Final = 10
"""How long a step may keep the loop from other messages."""

_CHECK_SECONDS: Final = 0.05
"""A step keeps the loop for at least this long, so that it can make a quick call while it holds a threading lock."""

_NESTED_RUN: Final = (
    "an async handler called asyncio.run() or run_until_complete(), which nest_asyncio can't allow on the event loop "
    "that messages share, so nothing was committed. Fix: await the coroutine instead. If a library makes the call, "
    "use 'await asyncio.to_thread(function)', or make the handler synchronous"
)


class Observer(Protocol):
    """Learns about the work that a call starts."""

    def is_starting_own(self, coroutine: object) -> bool:
        """Whether the work that the calling code is about to start is the application's."""

    def note_start(self, work: asyncio.Future[Any], coroutine: object, *, is_own: bool) -> None:
        """Record a task and the coroutine that its creator passed, or an executor's future and None."""

    def note_step(self, task: asyncio.Task[Any]) -> None:
        """Record that a task's step is being scheduled. The first time, that's usually by its creator."""

    def note_unread(self, error: BaseException) -> None:
        """Record that a future of any call was discarded, although nobody had read its error."""

    def runs_application(self, task: asyncio.Task[Any]) -> bool:
        """Whether a task is doing the application's work. Such a task never runs during another one's step."""


class _Step(NamedTuple):
    """A task's code from one ``await`` to the next."""

    task: asyncio.Task[Any]
    run: Callable[[], object]


_owner: Final[ContextVar[Borrower | None]] = ContextVar("the call that a task belongs to", default=None)


class _Loop(_PlatformLoop):
    """An event loop that hands each step of a call's tasks to that call's `Borrower`."""

    _nest_patched = True  # or nest_asyncio would replace this class's methods

    def __init__(self) -> None:
        self.borrowers: list[Borrower] = []
        super().__init__()
        threading.Thread(target=Context().run, args=[self._serve], name=THREAD_NAME, daemon=True).start()

    def _serve(self) -> None:
        while True:
            with suppress(SystemExit, KeyboardInterrupt):
                self.run_forever()

    @property
    def is_shared(self) -> bool:
        return len({borrower.thread for borrower in self.borrowers.copy()}) > 1

    def _owner_in(self, context: Context | None) -> Borrower | None:
        owner = _owner.get() if context is None else context.get(_owner)
        return owner if owner in self.borrowers else None

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        """Report a task from here, because a task factory hides both its creator and its coroutine."""
        owner = self._owner_in(options.get("context"))
        is_own = owner is not None and owner.observer.is_starting_own(coro)  # before an eager task begins to run
        if asyncio.Task is NativeTask or self.get_task_factory():
            task = super().create_task(coro, **options)
        else:  # `asyncio.current_task` doesn't find nest_asyncio's tasks
            task = NativeTask(coro, loop=self, **options)
        if owner is not None:
            owner.observer.note_start(task, coro, is_own=is_own)
        return task

    def call_soon(self, callback: Callable[..., object], *args: Any, context: Context | None = None) -> asyncio.Handle:  # type: ignore[override]  # it only passes the arguments on
        _wait_for_loop()
        task = getattr(callback, "__self__", None)
        if context is None or not is_task(task) or (owner := self._owner_in(context)) is None:
            return super().call_soon(callback, *args, context=context)
        owner.observer.note_step(task)
        return super().call_soon(owner.dispatch, _Step(task, partial(context.run, callback, *args)))

    def call_at(self, *args: Any, **options: Any) -> asyncio.TimerHandle:  # type: ignore[override]  # it only passes the arguments on
        _wait_for_loop()
        return super().call_at(*args, **options)

    def run_in_executor(self, executor: Executor | None, func: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:  # type: ignore[override]  # it only passes the arguments on
        """Give each call its own default executor, so that its threads can't starve another's, or outlive it."""
        owner = self._owner_in(None)
        if owner is None:
            return super().run_in_executor(executor, func, *args)
        if executor is None:
            executor = owner.executor = owner.executor or ThreadPoolExecutor(thread_name_prefix="asyncio")
        if type(executor) is ThreadPoolExecutor:  # others may pickle the function
            func = inside_current_savepoints(func)
        future = super().run_in_executor(executor, func, *args)
        owner.observer.note_start(future, None, is_own=owner.observer.is_starting_own(None))
        return future

    def run_until_complete(self, future: object) -> NoReturn:  # noqa: ARG002 - asyncio's signature
        if is_nest_asyncio_applied():
            refuse(InvalidSetting(_NESTED_RUN))
        raise RuntimeError("This event loop is already running")  # libraries catch this, and fall back to a thread

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if context.get("message", "").endswith("exception was never retrieved"):
            for borrower in self.borrowers.copy():
                borrower.observer.note_unread(context["exception"])
        super().call_exception_handler(context)

    def set_default_executor(self, executor: Executor) -> None:
        if (owner := _owner.get()) is not None:
            owner.executor = executor

    def set_debug(self, enabled: bool) -> None:  # noqa: ARG002, FBT001 - asyncio's signature
        """Stay out of debug mode, which rejects calls from the borrowers' threads."""
        super().set_debug(False)

    def close_generator(self, generator: AsyncGenerator[Any, Any]) -> None:
        closing = generator.aclose()
        self.call_soon_threadsafe(lambda: self.create_task(closing).set_name(CLOSING))  # a factory may rename it


def is_task(value: object) -> TypeGuard[asyncio.Task[Any]]:
    """Recognize both of asyncio's task classes, because nest_asyncio replaces one with the other."""
    return asyncio.isfuture(value) and hasattr(value, "get_coro")


def _wait_for_loop() -> None:
    """Keep a step that has lost the loop from corrupting its queues."""
    if borrower := this_thread.get().borrower:
        borrower.take_back()


def _failed_without_loop(task: asyncio.Task[Any]) -> bool:
    """Whether a task has ended as it does if ``asyncio.timeout``, for example, finds no current task."""
    return not task.cancelled() and type(task.exception()) is RuntimeError


_loops: Final = PerProcess(list[_Loop])
_starting: Final = PerProcess(threading.Lock)


class Borrower:
    """Runs the tasks of one call of an async function on the calling thread.

    Attributes:
        executor: The call's default executor, if it has needed one.
        blocked_at: Where a step blocked until it lost the loop, if its task then went on to wait for something.
    """

    def __init__(self, observer: Observer) -> None:
        with _starting.get():
            if not _loops.get():
                _loops.get().append(_Loop())
        self.loop = _loops.get()[0]
        self.thread = threading.get_ident()
        self.observer = observer
        self.executor: Executor | None = None
        self.blocked_at: TracebackType | None = None
        self._steps = SimpleQueue[_Step | None]()
        self._postponed: list[_Step] = []
        self._step: _Step | None = None
        self._has_loop = threading.Event()
        self._has_asked_for_loop = False
        self._is_loop_wanted = False
        self._blocking_calls = 0
        self._lost_loop_at: TracebackType | None = None
        self._given_back = threading.Semaphore(0)
        self._interrupted_task: asyncio.Task[Any] | None = None
        self._lock = threading.RLock()
        self.loop.borrowers.append(self)  # not on the loop's thread, which may be waiting for a blocked step

    def complete(self, coroutine: Coroutine[Any, Any, Any], *, is_last: bool = False) -> Any:
        """Run a coroutine in a copy of the current context. Afterward, if ``is_last``, other tasks go on without us."""
        context = copy_context()
        context.run(_owner.set, self)
        finished: list[asyncio.Task[Any]] = []

        def start() -> None:
            self.loop.create_task(coroutine, context=context).add_done_callback(finish)

        def finish(task: asyncio.Task[Any]) -> None:
            if is_last:
                self.loop.borrowers.remove(self)
            finished.append(task)
            self._steps.put(None)

        with self._as_running_loop():
            self.loop.call_soon_threadsafe(start)
            while (step := self._steps.get()) or not finished:
                if step:
                    self._run(step)
        return finished[0].result()

    @contextmanager
    def _as_running_loop(self) -> Iterator[None]:
        """Suspend any task that this thread is running, such as an async handler that called ``tx.load``."""
        with ExitStack() as undo:
            state = this_thread.get()
            outer_loop = running_loop()
            if outer := state.borrower:
                outer.take_back()
                outer.give_back()
                undo.callback(outer.take_back)
                undo.callback(setattr, state, "borrower", outer)
                state.borrower = None
            elif outer_loop and (task := asyncio.current_task()):
                leave_task(outer_loop, task)
                undo.callback(enter_task, outer_loop, task)
            undo.callback(set_running_loop, outer_loop)
            set_running_loop(self.loop)
            undo.callback(sys.set_asyncgen_hooks, *sys.get_asyncgen_hooks())
            sys.set_asyncgen_hooks(None, self.loop.close_generator)
            yield

    def _run(self, step: _Step) -> None:
        """On the borrower's thread, run a step, and then let the loop go on."""
        state = this_thread.get()
        try:
            state.borrower = self
            step.run()
        finally:
            with self._lock:
                self._interrupted_task = None
            self.take_back()
            if self._lost_loop_at and (not step.task.done() or _failed_without_loop(step.task)):
                self.blocked_at = self.blocked_at or self._lost_loop_at
            self._lost_loop_at = None
            while self._postponed:
                self.loop.call_soon(self.dispatch, self._postponed.pop(0))
            state.borrower = None
            self._step = None
            self.give_back()

    def dispatch(self, step: _Step) -> None:
        """On the loop's thread, have the borrower's thread run a step."""
        if self not in self.loop.borrowers or (self._step and not self.observer.runs_application(step.task)):
            step.run()  # other messages may depend on a library's task, such as a connection's reader
        elif self._step:
            self._postponed.append(step)
        else:
            self._step = step
            self._lend(step)

    def _lend(self, step: _Step | None = None) -> None:
        """On the loop's thread, wait while the borrower has the loop. Take it away if it blocks other messages."""
        self._is_loop_wanted = False
        self._has_loop.set()
        if step:
            self._steps.put(step)
        checks = 0  # unlike the time, these don't add up while Lambda has frozen the process
        while not self._given_back.acquire(timeout=_CHECK_SECONDS):
            if self.loop.is_shared:
                checks += 1
                with self._lock:
                    self._is_loop_wanted = True
                    if self._blocking_calls:
                        self.give_back()
                    elif checks * _CHECK_SECONDS >= BLOCKED_SECONDS and self._is_inside_task():
                        self._lost_loop_at = stack_of(self.thread)
                        self.give_back()

    def _is_inside_task(self) -> bool:
        """A thread that's about to enter its task must keep the loop, or asyncio would drop a step."""
        step = self._step
        return step is not None and not self._interrupted_task and getattr(step.task.get_coro(), "cr_running", True)

    @contextmanager
    def sharing_loop(self) -> Iterator[None]:
        """Let the loop go on during this block, if other messages have been waiting for it."""
        try:
            self._blocking_calls += 1
            if self._is_loop_wanted:
                self.give_back()
            yield
        finally:
            with self._lock:
                self._blocking_calls -= 1
            if not self._blocking_calls:
                self.take_back()

    def give_back(self) -> None:
        """Let the loop go on, even in the middle of a step."""
        with self._lock:
            if not self._has_loop.is_set():
                return
            if task := asyncio.current_task(self.loop):
                with suppress(RuntimeError):  # the step has just ended
                    leave_task(self.loop, task)
                    self._interrupted_task = task
            self._has_asked_for_loop = False
            self._has_loop.clear()
            self._given_back.release()

    def take_back(self) -> None:
        """In a step that has lost the loop, wait for it."""
        with self._lock:
            if self._has_loop.is_set():
                return
        if not self._has_asked_for_loop:  # a signal's handler may have interrupted the wait
            self._has_asked_for_loop = True
            self.loop.call_soon_threadsafe(self._lend)
        self._has_loop.wait()
        with self._lock:
            task, self._interrupted_task = self._interrupted_task, None
            if task:
                enter_task(self.loop, task)
