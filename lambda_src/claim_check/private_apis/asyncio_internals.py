"""The parts of asyncio that are meant for other event loops, or that have no public equivalent."""

# ruff: noqa: SLF001 - that's the purpose of this module

import asyncio
import inspect
from _asyncio import Task
from collections.abc import Iterator
from types import FrameType
from typing import Any, Final

NativeTask: Final = Task
"""asyncio's own task class, even after nest_asyncio has replaced `asyncio.Task`."""


def running_loop() -> asyncio.AbstractEventLoop | None:
    return asyncio._get_running_loop()


def set_running_loop(loop: asyncio.AbstractEventLoop | None) -> None:
    asyncio._set_running_loop(loop)


def enter_task(loop: asyncio.AbstractEventLoop, task: asyncio.Task[Any]) -> None:
    """Make a task the loop's current one."""
    asyncio._enter_task(loop, task)


def leave_task(loop: asyncio.AbstractEventLoop, task: asyncio.Task[Any]) -> None:
    """Leave the loop without a current task. Raise `RuntimeError` if ``task`` isn't the current one."""
    asyncio._leave_task(loop, task)


def has_unread_error(future: asyncio.Future[Any]) -> bool:
    """Whether a future has failed, and nothing has awaited it or asked for its result since."""
    return future._log_traceback


def is_nest_asyncio_applied() -> bool:
    return hasattr(asyncio, "_nest_patched")


def awaited_frames(coroutine: object) -> Iterator[FrameType | None]:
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
