"""The work that a consumer does beside its handlers, so that messages recover sooner from a crash or a timeout."""

import math
import os
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextvars import copy_context
from functools import partial
from typing import Any, Final

from claim_check.messages.delivery import Delivery, MessageQueue, VisibilityChange, is_fifo
from claim_check.per_process import PerProcess
from claim_check.spec.limits import LEASE_SLACK_SECONDS, SQS_MAX_BATCH_ENTRIES

MUCH_LONGER: Final = 2
"""A message's visibility timeout is shortened only if the queue's timeout is over this many times what's needed."""

QUICK_SECONDS: Final = 0.05
"""A batch that finishes within this time skips the SQS call to shorten visibility, which would take about as long.

That's only on a standard queue, if the previous batch was as quick, and all the messages are first deliveries.
"""

_TICK_SECONDS: Final = 0.05  # the longest that a handler runs before its watcher starts
_MAX_WATCHERS: Final = 1000  # Lambda needs two threads, but an application can call `handle` on many


class ShortVisibility:
    """Makes messages return soon after a crash, instead of after the queue's timeout of ``queue_seconds``."""

    def __init__(self, queue: MessageQueue, queue_url: str, *, queue_seconds: int) -> None:
        self._queue = queue
        self._queue_url = queue_url
        self._fifo = is_fifo(queue_url)
        self._queue_seconds = queue_seconds
        self._last_batch_was_quick = False

    def note_batch(self, seconds: float) -> None:
        self._last_batch_was_quick = seconds < QUICK_SECONDS

    def is_due_at_once(self, deliveries: Sequence[Delivery], seconds: float) -> bool:
        return self._timeout_for(deliveries, seconds) is not None and not self._is_likely_quick(deliveries)

    def shorten(
        self, deliveries: Sequence[Delivery], seconds: float, running: Sequence[Future[Any]], elapsed: float = 0.0
    ) -> None:
        """Shorten the messages' visibility timeout to fit an invocation of ``seconds``.

        The handlers are ``running`` meanwhile. The batch waits for this call on purpose. Otherwise, it could overwrite
        the retry delays that `Consumer._finish` sets, or still be unfinished when Lambda freezes the process.
        """
        timeout = self._timeout_for(deliveries, seconds)
        if timeout is None:
            return
        if self._is_likely_quick(deliveries):
            done, late = wait(running, timeout=max(0.0, QUICK_SECONDS - elapsed))
            if not late and not any(future.exception() or future.result() for future in done):
                return  # every group has already ended, with no error and no message set aside
        changes = [VisibilityChange(delivery.receipt_handle, timeout) for delivery in deliveries]
        self._queue.change_visibility(self._queue_url, changes)

    def _timeout_for(self, deliveries: Sequence[Delivery], remaining_seconds: float) -> int | None:
        """Return the timeout that fits this invocation, or None if it would gain little or take several SQS calls."""
        seconds = math.ceil(max(0.0, remaining_seconds)) + LEASE_SLACK_SECONDS
        is_worthwhile = len(deliveries) <= SQS_MAX_BATCH_ENTRIES and self._queue_seconds > MUCH_LONGER * seconds
        return seconds if is_worthwhile else None

    def _is_likely_quick(self, deliveries: Sequence[Delivery]) -> bool:
        """Return whether to postpone the call that shortens the visibility timeout by `QUICK_SECONDS`.

        If the process dies in that time, the messages come back after the queue's own timeout, 18 minutes by default.
        """
        first_deliveries = all(delivery.receive_count == 1 and not delivery.sent_back for delivery in deliveries)
        return self._last_batch_was_quick and first_deliveries and not self._fifo


class Watcher:
    """Watches the time from another thread, because Lambda's own timeout would leave no record of the attempt."""

    def __init__(self, visibility: ShortVisibility) -> None:
        self._visibility = visibility
        self._threads = PerProcess(_Threads)  # starts afresh after a fork

    def call[Result](
        self,
        run: Callable[[], None],
        time_out: Callable[[], Result | None],
        deliveries: Sequence[Delivery],
        seconds: float,
        *,
        give_up_at: float,
    ) -> Result | None:
        """Call ``run``, while another thread shortens the visibility timeout, and calls ``time_out`` at ``give_up_at``.

        This returns only once both threads are done, with the result of ``time_out``, or None if it wasn't called.
        """
        began = time.monotonic()
        ended: Future[None] = Future()  # tells the other thread that `run` is over
        process = os.getpid()

        def watch() -> Result | None:
            self._visibility.shorten(deliveries, seconds, [ended], time.monotonic() - began)
            return None if wait([ended], timeout=max(0.0, give_up_at - time.monotonic())).done else time_out()

        def join() -> Result | None:
            if os.getpid() != process:  # a child that the handler forked has no watcher
                return None
            if watching := threads.finish(watcher):
                return watching.result()
            return watcher() if ended.exception() else None  # the process is ending, so shorten the visibility now

        in_context: Callable[..., Result | None] = copy_context().run
        watcher = partial(in_context, watch)
        threads = self._threads.get()
        threads.start(watcher, at_once=self._visibility.is_due_at_once(deliveries, seconds))
        try:
            run()
        except BaseException as error:
            ended.set_exception(error)
            join()
            raise
        ended.set_result(None)
        return join()


class _Threads:
    """The watchers' threads. They start at the next *tick* of a timer, so a quick message never pays to wake one.

    A tick that's pending when Lambda freezes the process does no harm: it serves the next invocation, or finds no call.
    """

    def __init__(self) -> None:
        self._pool = ThreadPoolExecutor(max_workers=_MAX_WATCHERS, thread_name_prefix="watcher")
        self._lock = threading.Lock()
        self._calls: dict[Callable[[], Any], Future[Any] | None] = {}
        self._is_ticking = False

    def start(self, watch: Callable[[], Any], *, at_once: bool) -> None:
        """Call ``watch`` on another thread, at once or at the next tick."""
        with self._lock:
            self._calls[watch] = self._pool.submit(watch) if at_once else None
            if not (at_once or self._is_ticking):
                self._pool.submit(self._tick)
                self._is_ticking = True

    def finish[Result](self, watch: Callable[[], Result]) -> Future[Result] | None:
        """Return the call of ``watch``, or None if it hasn't started. It then never will."""
        with self._lock:
            return self._calls.pop(watch)

    def _tick(self) -> None:
        threading.Event().wait(_TICK_SECONDS)  # in real time, even if an application's test has replaced `time.sleep`
        with self._lock:
            self._is_ticking = False
            for watch, call in self._calls.items():
                self._calls[watch] = call or self._pool.submit(watch)
