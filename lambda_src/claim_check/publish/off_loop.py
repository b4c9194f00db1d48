"""Reads and uploads a payload on a thread, so that an async caller's event loop isn't blocked."""

import threading
from collections.abc import Callable
from contextlib import suppress
from contextvars import copy_context
from pathlib import Path
lazy import asyncio

from claim_check.errors import PublishError
lazy from claim_check.messages.event import Event
lazy from claim_check.payloads.source import OnProgress, Step


async def read_in_thread[Result](
    event: Event, read: Callable[[OnProgress], Result], on_progress: OnProgress | None = None
) -> Result:
    """Run ``read`` on a thread. ``read`` reads an event's payload and reports its progress.

    If the task is canceled, ``read`` is stopped at its next progress report. If the payload is an open file, the task
    waits until ``read`` has stopped. Without that wait, a retry would start wherever the thread had left the file's
    position, and publish only part of the file.
    """
    canceled = threading.Event()

    def check_not_canceled() -> None:
        if canceled.is_set():
            raise PublishError("payload: the task was canceled. Fix: publish it again")

    def report(step: Step, done: int, total: int) -> None:
        check_not_canceled()
        if on_progress is not None:
            on_progress(step, done, total)

    def run() -> Result:
        check_not_canceled()
        return read(report)

    reading = asyncio.get_running_loop().run_in_executor(None, copy_context().run, run)
    try:
        await asyncio.wait([reading])
    except asyncio.CancelledError:
        canceled.set()
        if not isinstance(event.payload, bytes | Path):
            while not reading.done():
                with suppress(asyncio.CancelledError):
                    await asyncio.wait([reading])
        reading.cancel()  # even if it's done, so that asyncio doesn't log its error
        raise
    return reading.result()
