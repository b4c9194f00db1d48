"""A clock that moves only when a test moves it."""

import itertools
import threading
import time
from collections.abc import Callable

from claim_check.runtime import Runtime
from claim_check.telemetry import Silent, Telemetry

START = 1_783_332_930.0
"""The default start time, 2026-07-06T10:15:30Z."""


class ManualClock:
    """A clock whose `sleep` advances the time, records its duration in ``sleeps``, and returns immediately.

    ``on_advance`` is called with the seconds each time that the clock has moved.
    """

    def __init__(self, now: float = START, *, on_advance: Callable[[float], object] | None = None) -> None:
        self._on_advance = on_advance
        self.sleeps: list[float] = []
        self._now = now
        self._monotonic = 1000.0
        self._lock = threading.RLock()

    def now(self) -> float:
        with self._lock:
            return self._now

    def monotonic(self) -> float:
        with self._lock:
            return self._monotonic

    def sleep(self, seconds: float) -> None:
        with self._lock:
            self.sleeps.append(seconds)
        self.advance(seconds)

    def advance(self, seconds: float) -> None:
        with self._lock:
            self._now += seconds
            self._monotonic += seconds
            if self._on_advance is not None and seconds:
                self._on_advance(seconds)

    def runtime(
        self,
        *,
        telemetry: Telemetry | None = None,
        random: Callable[[], float] = lambda: 0.5,
        new_id: Callable[[], str] | None = None,
    ) -> Runtime:
        """Return a `Runtime` that uses this clock. Its IDs are ``id-1``, ``id-2``, … unless you pass ``new_id``."""
        numbers = itertools.count(1)
        return Runtime(
            now=self.now,
            monotonic=self.monotonic,
            sleep=self.sleep,
            random=random,
            new_id=new_id or (lambda: f"id-{next(numbers)}"),
            telemetry=telemetry or Silent(),
        )


class ClockOfTest(ManualClock):
    """A clock that tells the test's own time, which freezegun or time-machine can move. It never sleeps either."""

    def now(self) -> float:
        return time.time()
