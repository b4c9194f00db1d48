"""Buffers a producer's metrics, so that several publishes share one log line.

A log line of metrics is often longer than the message that was published. Outside Lambda and workers, standard
output belongs to the application, so nothing is printed unless it sets ``POWERTOOLS_METRICS_DISABLED=false``.

Lambda can freeze a process after any invocation, and end it without notice. So in Lambda, metrics are buffered only
during a consumer's batch, where the library knows when the invocation ends.
"""

import math
import os
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final
lazy import logging

from claim_check.metrics import Metric
from claim_check.per_process import PerProcess
from claim_check.telemetry import Level, Telemetry

GATHER_SECONDS: Final = 5.0
"""The longest that metrics are buffered outside Lambda. A killed process loses at most this many seconds of them."""

_WANTED_IF_SET: Final = frozenset({"POWERTOOLS_METRICS_DISABLED", "CLAIM_CHECK_CONSUMER"})
"""Powertools reads the first variable's value itself. The second marks a worker, including its handler's threads."""

output_lock: Final = PerProcess(threading.RLock)
"""A lock held while writing logs or metrics, because `sys.stdout` is neither thread-safe nor fork-safe."""

_of_this_batch: Final[ContextVar[tuple[int, set[GatheredMetrics]]]] = ContextVar("gathered_metrics")
"""The current batch's process ID, and the metrics to emit when it ends. A forked child must emit its own metrics."""

_waiting: Final[PerProcess[set[GatheredMetrics]]] = PerProcess(set)


class GatheredMetrics:
    """A `Telemetry` wrapper whose `flush` may buffer the metrics for later.

    If the producer has failed to publish an event (`Metric.PUBLISH_FAILED`), the next `flush` emits the metrics at
    once.
    """

    def __init__(self, telemetry: Telemetry) -> None:
        self._telemetry = telemetry
        self._in_lambda = "AWS_LAMBDA_FUNCTION_NAME" in os.environ
        self._is_wanted = self._in_lambda or not _WANTED_IF_SET.isdisjoint(os.environ)
        self._emitted_at = -math.inf
        self._failed = False

    def log(self, level: Level, event: str, **fields: str | float | None) -> None:
        self._telemetry.log(level, event, **fields)

    def standard_logger(self) -> logging.Logger | None:
        return self._telemetry.standard_logger()

    def keep_logging(self) -> None:
        self._telemetry.keep_logging()

    def count(self, metric: str, value: float = 1) -> None:
        if not self._is_wanted and _of_this_batch.get(None) is None:
            return
        self._telemetry.count(metric, value)
        if metric == Metric.PUBLISH_FAILED:
            self._failed = True

    def flush(self) -> None:
        """Emit the metrics now, or arrange for them to be emitted soon."""
        if not self._is_wanted and _of_this_batch.get(None) is None:
            return
        with output_lock.get():
            if self._failed or not self._postpone():
                self.emit()

    def _postpone(self) -> bool:
        """Schedule the metrics to be emitted later. Return False if they have to be emitted now instead."""
        process, batch = _of_this_batch.get((None, set()))
        if process == os.getpid():
            batch.add(self)
            return True
        if self._in_lambda or sys.stdout is not sys.__stdout__:  # a redirected stdout may be gone by then
            return False
        if self in _waiting.get():
            return True
        seconds = self._emitted_at + GATHER_SECONDS - time.monotonic()
        if seconds <= 0 or not threading.main_thread().is_alive():
            return False
        try:
            threading.Thread(target=self._emit_after, args=[seconds], name="metrics", daemon=False).start()
        except RuntimeError:  # no thread could be started, which must not fail the publish
            return False
        _waiting.get().add(self)
        return True

    def _emit_after(self, seconds: float) -> None:
        """Emit the metrics after ``seconds``, or as soon as the main thread ends.

        Python waits for this thread on exit, even in `multiprocessing` children, which skip `atexit`.
        """
        threading.main_thread().join(seconds)
        with output_lock.get():
            _waiting.get().discard(self)
            self.emit()

    def emit(self) -> None:
        """Emit all buffered metrics now. Unlike `flush`, this never postpones them."""
        with output_lock.get():
            self._failed = False
            self._emitted_at = time.monotonic()
            self._telemetry.flush()


@contextmanager
def emitted_at_end() -> Iterator[None]:
    """Buffer the metrics of the events published inside the block, and emit them together when it ends."""
    gathered: set[GatheredMetrics] = set()
    token = _of_this_batch.set((os.getpid(), gathered))
    try:
        yield
    finally:
        _of_this_batch.reset(token)
        for telemetry in gathered.copy():  # a handler that missed its deadline can still add to it
            telemetry.emit()


def _before_fork() -> None:
    """Emit the buffered metrics, and block other threads' output until the fork is done.

    The metrics are emitted first because a parent that daemonizes exits without waiting for its threads. Output is
    blocked so that the child can't inherit `sys.stdout` with its lock held.
    """
    output_lock.get().acquire()
    waiting = _waiting.get()
    while waiting:
        waiting.pop().emit()


def _after_fork_in_parent() -> None:
    output_lock.get().release()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork_in_parent)
