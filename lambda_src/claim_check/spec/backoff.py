"""Retry delays, and the ``maxReceiveCount`` and retention that a queue needs to allow for them."""

import math
from dataclasses import dataclass
from typing import Final

from claim_check.spec.limits import (
    DEFAULT_MAX_ATTEMPTS,
    DEFAULT_RETRY_SECONDS,
    LOAD_SECONDS,
    SQS_MAX_BATCH_ENTRIES,
    SQS_MAX_RECEIVE_COUNT,
)

DEFAULT_OUTAGE_SECONDS: Final = 6 * 3600
"""The longest infrastructure outage that a valid message can outlast without being dead-lettered."""

MIN_RECEIVE_COUNT: Final = 50


@dataclass(frozen=True, slots=True, kw_only=True)
class Backoff:
    """Exponential backoff, in seconds. A delay is 50% to 100% of a ceiling that doubles from ``base`` to ``cap``."""

    base: float = 2
    cap: float = 900

    def ceiling(self, failures: int) -> float:
        """Return the longest delay after the given number of failures (1 or more), in seconds."""
        return min(self.cap, self.base * 2.0 ** min(max(failures, 1) - 1, 30))

    def pause(self, failures: int, fraction: float) -> float:
        """Return the delay in seconds after some failures. ``fraction``, a random number in [0, 1), is the jitter."""
        ceiling = self.ceiling(failures)
        return ceiling / 2 + fraction * ceiling / 2

    def delay(self, failures: int, fraction: float) -> int:
        """Return the result of `pause` as a visibility timeout, in whole seconds and at least 1."""
        return max(1, round(self.pause(failures, fraction)))


DEFAULT_BACKOFF: Final = Backoff()

OUTBOX_BACKOFF: Final = Backoff(base=5)
"""The backoff for an outbox row whose message the queue rejected."""


def receive_count_for(
    backoff: Backoff, outage_seconds: int = DEFAULT_OUTAGE_SECONDS, *, attempts_ahead: int = 0
) -> int:
    """Return a ``maxReceiveCount`` that is high enough to keep retrying a message throughout an outage.

    The calculation assumes the shortest possible retry delays, and the result is at least 50. The inbox counts
    attempts, so SQS's receive count is only a backstop.

    On a FIFO queue, a message can be behind nine others in its batch, and is received again whenever one of them is
    retried. ``attempts_ahead`` is how many attempts each of those nine messages gets. It's 0 for standard queues.
    """
    receives = _receives_outlasting(backoff, outage_seconds)
    return max(MIN_RECEIVE_COUNT, receives) + (SQS_MAX_BATCH_ENTRIES - 1) * attempts_ahead


def receives_for_retries(seconds: int, *, max_attempts: int, fifo: bool, crash_seconds: int | None = None) -> int:
    """Return how many times a failing message can be received while it's retried for the ``retry_for`` period.

    The count includes the first attempt after that period ends.

    Args:
        seconds: The value of ``retry_for``.
        max_attempts: The consumer's attempt limit. A handler that raises `RetryLater` can use this many attempts with
            no delay between them, so the result includes this many extra receives.
        fifo: Whether the queue is a FIFO queue. If so, the attempts are multiplied by ten, because a message can be
            behind nine others in its batch. It's received again whenever one of those nine is retried, and each of them
            can keep failing for ``seconds``.
        crash_seconds: The shortest time until the message is redelivered after a crash, when no backoff delay could be
            set. By default, crashes aren't counted.
    """
    attempts = _receives_outlasting(DEFAULT_BACKOFF, seconds) + max_attempts
    crashes = math.ceil(seconds / crash_seconds) if crash_seconds else 0
    return attempts * (SQS_MAX_BATCH_ENTRIES if fifo else 1) + crashes


def pipeline_receive_count(
    *, fifo: bool, timeout: int | None, max_attempts: int, retry_seconds: int | None, crash_seconds: int | None
) -> int:
    """Return the ``maxReceiveCount`` of a pipeline's own queue. ``retry_seconds`` is None for the default.

    On a FIFO queue, a message's receive count also rises each time an earlier message in its group is attempted. A
    load uses up one receive each time it pauses at the timeout, so a shorter timeout needs a higher count.
    """
    attempts_ahead = max(max_attempts, DEFAULT_MAX_ATTEMPTS) if fifo else 0
    for_loads = math.ceil(LOAD_SECONDS / (timeout or LOAD_SECONDS))
    count = max(receive_count_for(DEFAULT_BACKOFF, attempts_ahead=attempts_ahead), for_loads)
    if retry_seconds is None:
        count = max(count, receives_for_retries(DEFAULT_RETRY_SECONDS, max_attempts=max_attempts, fifo=fifo))
    elif retry_seconds:  # added, because a load or an AWS outage may have used receives already
        count += receives_for_retries(retry_seconds, max_attempts=max_attempts, fifo=fifo, crash_seconds=crash_seconds)
    return min(count, SQS_MAX_RECEIVE_COUNT)


def retention_for_retries(seconds: int, *, fifo: bool) -> int:
    """Return the minimum message retention, in seconds, that a queue needs for a ``retry_for`` of ``seconds``.

    The result includes time for the message to wait in the queue. In a FIFO queue, the message can be the last in a
    batch of ten. So the result also includes time to retry each of the nine messages ahead of it.
    """
    return seconds * (SQS_MAX_BATCH_ENTRIES + 1 if fifo else 2)


def _receives_outlasting(backoff: Backoff, seconds: int) -> int:
    receives = 1
    waited = 0.0
    while waited < seconds:
        waited += max(1, backoff.ceiling(receives) // 2)
        receives += 1
    return receives
