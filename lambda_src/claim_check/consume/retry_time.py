"""Retries that end after a time instead of a number of attempts: ``retry_for``, and the schedule of a webhook.

The time is measured, not derived from a count, because crashes and duplicates bring attempts forward. It begins at the
first failure, which the inbox row keeps in ``first_seen_at``.

``Retry-After`` and a webhook's open circuit breaker also change the delays. The time has no column of its own, because
a new one would have broken PostgreSQL consumers until their migration had run.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import TYPE_CHECKING

from claim_check.consume.inbox import PAUSED
from claim_check.errors import EndpointFailed, EndpointPaused, ErrorCode, PermanentError, RetryLater

if TYPE_CHECKING:
    from claim_check.consume.inbox import Lease


@dataclass(frozen=True, slots=True, kw_only=True)
class RetryTime:
    """The time in which a failing message is not dead-lettered. All values are in seconds.

    Attributes:
        since: When it first failed.
        seconds: ``retry_for``.
        attempt_began: When the current attempt began.
        now: When that attempt failed.
    """

    since: float
    seconds: int
    attempt_began: float
    now: float

    @property
    def is_over(self) -> bool:
        """Whether the current attempt began after this time. An earlier one may have met the end of an outage."""
        return self.attempt_began > self.since + self.seconds

    @property
    def elapsed(self) -> float:
        """Time since the first failure."""
        return max(0.0, self.now - self.since)

    def shortened(self, delay: int) -> int:
        """A delay that ends just after this time, if it would end later."""
        return min(delay, max(1, math.floor(self.seconds - self.elapsed) + 1))


class ScheduledRetry(RetryLater):
    """The retry of a webhook, whose schedule ends after a time.

    Attributes:
        cutoff: The schedule is over for a delivery that has been failing since before this time, epoch seconds. None
            while it waits for an endpoint that is only slow.
    """

    def __init__(self, text: str, *, seconds: float, cutoff: float | None) -> None:
        super().__init__(text, seconds=seconds)
        self.cutoff = cutoff

    def after(self, first_failure: float) -> Exception:
        """This error, or the one that ends the retries."""
        if self.cutoff is None or first_failure >= self.cutoff:
            return self
        return ScheduleOver(f"{self}, and the time for retries is over")


class ScheduledFailure(ScheduledRetry, EndpointFailed):
    """The endpoint did not accept the delivery."""


class ScheduledPause(ScheduledRetry, EndpointPaused):
    """The delivery waits for its turn."""


class ScheduleOver(PermanentError):
    """The endpoint of a webhook was still failing when the schedule of a delivery ended."""

    code = ErrorCode.ENDPOINT_FAILED


def failing_since(lease: Lease, error: Exception | None, *, sent_at: float, now: float) -> float:
    """When the current series of failures began. A redrive, a rerun, and the progress of a load start a new one."""
    row = lease.row
    if row.first_seen_at < sent_at or row.last_code in {None, PAUSED}:
        return now
    closed_attempts = row.attempts - (2 if lease.interrupted else 1)
    endpoint_fails = isinstance(error, ScheduledRetry) and error.cutoff is not None
    if closed_attempts > 0 or (endpoint_fails and row.last_code == ErrorCode.ENDPOINT_PAUSED):
        return row.first_seen_at
    return now
