"""Runs one call of an async handler, and prevents the commit if the call leaves a task behind.

::

    async def handle(message, tx):
        order = message.json()
        asyncio.create_task(notify_warehouse(order))  # nobody awaits it, so it could fail or hang unnoticed
        tx.put(ORDERS, order)

After the handler returns, its tasks get `GRACE_SECONDS` to finish. The attempt fails if one is still busy then, or has
raised an error that nobody read. Whatever the outcome, the handler's remaining tasks are canceled.

Tested in tests/unit/handler/tasks/test_async_calls.py.
"""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from claim_check.errors import DeadlineExceeded, InvalidSetting
from claim_check.handler.tasks.returned_futures import pending_tasks_in
from claim_check.handler.tasks.shared_loop import BLOCKED_SECONDS, CLOSING, Borrower
from claim_check.handler.tasks.started_work import StartedWork
from claim_check.handler.unit_of_work import refuse
from claim_check.runtime import Deadline
from claim_check.telemetry.own_code import OwnCode

_WAKE_SECONDS: Final = 0.1
"""How often to check the deadline, because a worker can change it at any time."""

GRACE_SECONDS: Final = 5
"""How long a handler's tasks can go on after it has returned."""

_SIGNS_OF_ANOTHER_LOOP: Final = (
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
_OTHER_LOOP: Final = (
    "an async handler used a client, pool, or lock that belongs to another event loop, such as one that was created "
    "at import. Fix: create it in the handler on first use, and keep it for later messages, as in "
    "docs/reference/handlers.md#async-handlers-and-futures"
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
    return type(error) is RuntimeError and any(text in str(error) for text in _SIGNS_OF_ANOTHER_LOOP)


class _Call:
    """One call of an async function."""

    def __init__(self, own_code: OwnCode, deadline: Deadline | None) -> None:
        self._work = StartedWork(own_code)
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
        self._work.ignore_errors_of_canceled_tasks()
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
