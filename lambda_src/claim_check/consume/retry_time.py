"""Retries that are limited by time rather than by attempts: ``retry_for``, and a webhook's retry schedule.

The time is measured from the first failure. It can't be estimated from the attempt count, because attempts don't always
follow the backoff schedule. A crash or a duplicate message can bring an attempt forward. ``Retry-After`` and a
webhook's open circuit breaker also change the delays.

The time of the first failure is stored in the inbox row's existing ``first_seen_at`` field, so that PostgreSQL
consumers don't need a migration.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import TYPE_CHECKING

from claim_check.errors import EndpointFailed, EndpointPaused, ErrorCode, PermanentError, RetryLater
from claim_check.inbox import PAUSED

if TYPE_CHECKING:
    from claim_check.inbox import Lease


@dataclass(frozen=True, slots=True, kw_only=True)
class RetryTime:
    """The period during which a failing message is retried rather than dead-lettered. All values are in seconds.

    Attributes:
        since: When the message first failed.
        seconds: The length of the period, from ``retry_for``.
        attempt_began: When the current attempt began.
        now: When the current attempt failed.
    """

    since: float
    seconds: int
    attempt_began: float
    now: float

    @property
    def is_over(self) -> bool:
        """Whether the current attempt began after the ``retry_for`` period ended.

        Comparing the attempt's start time guarantees one attempt after that period. So a message still succeeds if an
        outage ends just before the period does.
        """
        return self.attempt_began > self.since + self.seconds

    @property
    def elapsed(self) -> float:
        """Time since the first failure."""
        return max(0.0, self.now - self.since)

    def shortened(self, delay: int) -> int:
        """Cap a retry delay so that the next attempt comes at most a second after the ``retry_for`` period ends."""
        return min(delay, max(1, math.floor(self.seconds - self.elapsed) + 1))


class ScheduledRetry(RetryLater):
    """An error that asks the consumer to retry a webhook delivery later.

    If the delivery's retry schedule has run out, `after` turns this error into a permanent error.

    Attributes:
        cutoff: A time in the past, in seconds since the epoch. It's normally the current time minus the length of the
            retry schedule. A delivery that first failed before the cutoff isn't retried again. None means no limit. For
            example, a delivery that is postponed because of a slow endpoint has no cutoff, because the endpoint hasn't
            failed.
    """

    def __init__(self, text: str, *, seconds: float, cutoff: float | None) -> None:
        super().__init__(text, seconds=seconds)
        self.cutoff = cutoff

    def after(self, first_failure: float) -> Exception:
        """Return `ScheduleOver` if the webhook delivery is out of retries. Otherwise, return this error.

        A delivery is out of retries if it first failed before ``self.cutoff``, because it has then been failing for
        longer than its retry schedule lasts.
        """
        if self.cutoff is None or first_failure >= self.cutoff:
            return self
        return ScheduleOver(f"{self}, and the retry period has ended")


class ScheduledFailure(ScheduledRetry, EndpointFailed):
    """A webhook endpoint didn't accept a delivery. The delivery is retried until its retry schedule runs out."""


class ScheduledPause(ScheduledRetry, EndpointPaused):
    """An error that postpones a webhook delivery, because the target endpoint is paused for now."""


class ScheduleOver(PermanentError):
    """A webhook's endpoint was still failing when the delivery's retry schedule ran out."""

    code = ErrorCode.ENDPOINT_FAILED


def failing_since(lease: Lease, error: Exception | None, *, sent_at: float, now: float) -> float:
    """Return when the current series of failures began.

    A new series starts after a redrive or a rerun, and whenever a load makes progress.
    """
    row = lease.row
    if row.first_seen_at < sent_at or row.last_code in {None, PAUSED}:
        return now
    closed_attempts = row.attempts - (2 if lease.interrupted else 1)
    endpoint_fails = isinstance(error, ScheduledRetry) and error.cutoff is not None
    if closed_attempts > 0 or (endpoint_fails and row.last_code == ErrorCode.ENDPOINT_PAUSED):
        return row.first_seen_at
    return now
