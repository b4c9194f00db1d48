"""Delays between attempts, and the ``maxReceiveCount`` that follows from them."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final

from claim_check.limits import SQS_MAX_BATCH_ENTRIES

DEFAULT_OUTAGE_SECONDS: Final = 6 * 3600
"""Longest outage of the infrastructure that moves no valid message to a dead-letter queue."""

MIN_RECEIVE_COUNT: Final = 50


@dataclass(frozen=True, slots=True, kw_only=True)
class Backoff:
    """Exponential backoff with jitter: each delay is between half of its ceiling and the whole of it.

    Attributes:
        base: Ceiling of the first delay, seconds; it doubles with each failure.
        cap: Longest delay, seconds.
    """

    base: float = 2
    cap: float = 900

    def ceiling(self, failures: int) -> float:
        """Longest delay after this many failures (1 and up), seconds."""
        return min(self.cap, self.base * 2.0 ** min(max(failures, 1) - 1, 30))

    def pause(self, failures: int, fraction: float) -> float:
        """Delay after this many failures, seconds.

        ``fraction`` is a random number in [0, 1).
        """
        ceiling = self.ceiling(failures)
        return ceiling / 2 + fraction * ceiling / 2

    def delay(self, failures: int, fraction: float) -> int:
        """`pause` as a visibility timeout: whole seconds, at least one."""
        return max(1, round(self.pause(failures, fraction)))


DEFAULT_BACKOFF: Final = Backoff()

OUTBOX_BACKOFF: Final = Backoff(base=5)
"""Delays of an outbox row that its queue rejected."""


def receive_count_for(
    backoff: Backoff, outage_seconds: int = DEFAULT_OUTAGE_SECONDS, *, attempts_ahead: int = 0
) -> int:
    """The ``maxReceiveCount`` whose summed *shortest* backoff outlasts an outage; never below 50.

    SQS's own count is only the backstop: attempts are counted in the inbox. On FIFO a message is received again with
    every attempt at an earlier message of its group, up to nine of them in one batch.

    ``attempts_ahead`` is how often each earlier message of a FIFO group is tried; 0 on standard queues.
    """
    receives = _receives_outlasting(backoff, outage_seconds)
    return max(MIN_RECEIVE_COUNT, receives) + (SQS_MAX_BATCH_ENTRIES - 1) * attempts_ahead


def receives_for_retries(seconds: int, *, max_attempts: int, fifo: bool, crash_seconds: int | None = None) -> int:
    """The most receives that a message uses until it has had an attempt after ``retry_for``.

    Args:
        seconds: ``retry_for``.
        max_attempts: So many attempts can follow each other at once, if the handler raises `RetryLater`.
        fifo: Whether it can wait behind nine messages that each fail for that long.
        crash_seconds: The shortest time after which it returns when a crash prevents its backoff. By default crashes
            are left out.
    """
    attempts = _receives_outlasting(DEFAULT_BACKOFF, seconds) + max_attempts
    crashes = math.ceil(seconds / crash_seconds) if crash_seconds else 0
    return attempts * (SQS_MAX_BATCH_ENTRIES if fifo else 1) + crashes


def retention_for_retries(seconds: int, *, fifo: bool) -> int:
    """The least retention for ``retry_for``: as long again for waiting, and on FIFO for nine messages ahead."""
    return seconds * (SQS_MAX_BATCH_ENTRIES + 1 if fifo else 2)


def _receives_outlasting(backoff: Backoff, seconds: int) -> int:
    receives = 1
    waited = 0.0
    while waited < seconds:
        waited += max(1, backoff.ceiling(receives) // 2)
        receives += 1
    return receives
