"""The default runner: runs a batch on the calling thread, while another thread watches the time.

A handler that hangs keeps the invocation from returning, and Lambda's own timeout would leave no record of the attempt.
So the watching thread reports the timeout just before that. It also shortens the messages' visibility timeout, so that
the handler doesn't have to wait for SQS::

    The calling thread                  The watching thread
    works through the groups            shortens the visibility timeout
    ...                                 waits for the calling thread
    ...                                 calls `Batch.time_out`, if the time is up first
    waits for the watching thread
"""

import os
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextvars import copy_context
from typing import Final

from claim_check.consume.batch import Batch
from claim_check.consume.visibility import Visibility
from claim_check.per_process import PerProcess

_TICK_SECONDS: Final = 0.05  # the longest that a handler runs before its watch starts
_MAX_THREADS: Final = 1000  # Lambda needs two, but an application can call `Consumer.handle` on many


class Watcher:
    """Runs the batches of a consumer that takes one message at a time."""

    def __init__(self, visibility: Visibility) -> None:
        self._visibility = visibility
        self._threads = PerProcess(_Threads)  # starts afresh after a fork

    def run(self, batch: Batch) -> None:
        """Work through the groups in sequence, and then through those that were set aside."""
        if not batch.groups:
            return
        is_only_message = len(batch.deliveries) == 1  # as usual, but a deployment can briefly deliver more
        with _Watch(batch, self._visibility, self._threads.get()):
            set_aside = [batch.work_through(group, alone=is_only_message) for group in batch.groups]
            for group in filter(None, set_aside):
                batch.work_through(group, alone=True)


class _Watch:
    """A ``with`` block during which another thread watches a batch.

    The block ends only once that thread is done. So if a handler returns while its timeout is being reported, the two
    threads can't both finish the batch.
    """

    def __init__(self, batch: Batch, visibility: Visibility, threads: _Threads) -> None:
        self._batch = batch
        self._visibility = visibility
        self._threads = threads
        self._give_up_at = batch.give_up_at()
        self._began = time.monotonic()
        self._block: Future[None] = Future()  # tells the watching thread when and how the block has ended
        self._process = os.getpid()
        self._context = copy_context()

    def __enter__(self) -> None:
        at_once = self._visibility.shortens_at_once(self._batch.deliveries, self._batch.seconds)
        self._threads.start(self, at_once=at_once)

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        if error is None:
            self._block.set_result(None)
        else:
            self._block.set_exception(error)
        if os.getpid() != self._process:  # a child that the handler forked has no watching thread
            return
        had_started = self._threads.cancel_or_join(self)
        if error is not None and not had_started:  # the process is ending, so shorten the visibility timeout now
            self.keep_watch()

    def keep_watch(self) -> None:
        """Do the watching thread's work, with the calling thread's context variables."""
        self._context.run(self._shorten_and_wait)

    def _shorten_and_wait(self) -> None:
        batch = self._batch
        self._visibility.shorten(batch.deliveries, batch.seconds, [self._block], time.monotonic() - self._began)
        if wait([self._block], timeout=max(0.0, self._give_up_at - time.monotonic())).not_done:
            batch.time_out()


class _Threads:
    """The watching threads. A watch starts at the next *tick* of a timer, so a quick message never pays to wake one.

    A tick that's pending when Lambda freezes the process does no harm: it serves the next invocation, or finds no work.
    """

    def __init__(self) -> None:
        self._pool = ThreadPoolExecutor(max_workers=_MAX_THREADS, thread_name_prefix="watcher")
        self._lock = threading.Lock()
        self._watches: dict[_Watch, Future[None] | None] = {}  # the future is None until the watch starts
        self._is_ticking = False

    def start(self, watch: _Watch, *, at_once: bool) -> None:
        """Start a watch on another thread, at once or at the next tick."""
        with self._lock:
            self._watches[watch] = self._pool.submit(watch.keep_watch) if at_once else None
            if not (at_once or self._is_ticking):
                self._pool.submit(self._tick)
                self._is_ticking = True

    def cancel_or_join(self, watch: _Watch) -> bool:
        """Wait for a watch that has started, raise its error, and return True. Otherwise, cancel it."""
        with self._lock:
            future = self._watches.pop(watch)
        if future is None:
            return False
        future.result()
        return True

    def _tick(self) -> None:
        threading.Event().wait(_TICK_SECONDS)  # in real time, even if an application's test has replaced `time.sleep`
        with self._lock:
            self._is_ticking = False
            for watch, future in self._watches.items():
                self._watches[watch] = future or self._pool.submit(watch.keep_watch)
