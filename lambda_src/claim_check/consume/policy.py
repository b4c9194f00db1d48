"""The failure policy: whether a failed message is delivered again or given up, and after what delay.

Start at `decide`, which consumers and ingesters both use. Nothing here does I/O or reads a clock. The exceptions in
`claim_check.errors` say how they're treated, through ``permanent``, ``refunded``, and ``attempt_limit``.

``retry_for`` and a webhook's schedule limit retries by the time since the first failure. The attempt count can't stand
in for that time, because a crash, a duplicate, ``Retry-After``, or a circuit breaker changes the delays.
"""

import math
from dataclasses import dataclass
from typing import Final, NamedTuple

from claim_check.errors import (
    AccessDenied,
    ConsumeError,
    DeadlineExceeded,
    EndpointFailed,
    EndpointPaused,
    ErrorCode,
    NoTurn,
    PermanentError,
    RetryLater,
    WorkerStopped,
)
from claim_check.handler.commit import ItemChanged, NoTimeAfterRace, Outraced
from claim_check.inbox import InboxRow, Lease, Status
from claim_check.runtime import Deadline
from claim_check.spec.backoff import DEFAULT_BACKOFF
from claim_check.spec.limits import MAX_RETRY_DELAY_SECONDS

_REFUNDED_RACES: Final = 10
"""How often a message can lose to other writers without using an attempt. Their backoffs add up to over 15 minutes.

There has to be a limit, because a handler that changes the item through its own client looks the same, and never wins.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class RetryPeriod:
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


class AttemptLimits(NamedTuple):
    """How long a consumer keeps trying a message that fails.

    Attributes:
        max_attempts: The number of attempts after which it gives up.
        retry_for_seconds: The least time from the first failure until it gives up, or 0 to go by attempts alone.
        has_dlq: Whether giving up dead-letters the message. Without a DLQ, the attempts go on, but raise an alarm.
    """

    max_attempts: int
    retry_for_seconds: int
    has_dlq: bool

    @property
    def max_at_gate(self) -> int | None:
        """The number of attempts that the gate admits, or None if a message can have more than ``max_attempts``."""
        return self.max_attempts if self.has_dlq and not self.retry_for_seconds else None

    def is_final(self, attempt_number: int, period: RetryPeriod | None) -> bool:
        """Whether to give up if this attempt fails. ``period`` is the message's own, if ``retry_for`` applies to it.

        Without a DLQ, more attempts follow even so, and each of those is final too.
        """
        return attempt_number >= self.max_attempts and not _has_time(period)


def _has_time(period: RetryPeriod | None) -> bool:
    return period is not None and not period.is_over


class History(NamedTuple):
    """A message's failures so far, including the current one, and their limits.

    Attributes:
        attempts: The failures that count toward ``max_attempts``.
        deliveries: All failures. An outage adds no attempt, so its backoff grows with this number instead.
        period: The ``retry_for`` period, if that's set.
    """

    attempts: int
    deliveries: int
    limits: AttemptLimits
    period: RetryPeriod | None


class Decision(NamedTuple):
    """What to do after a failure.

    Attributes:
        gives_up: Whether to give the message up, instead of trying again.
        delay: The seconds until the next attempt. A consumer without a DLQ needs them even after it has given up.
    """

    gives_up: bool
    delay: int


def decide(error: Exception, history: History, jitter: float) -> Decision:
    """Decide what follows a failed attempt. ``jitter`` is a random number in [0, 1)."""
    return Decision(_is_final(error, history), _delay(error, history, jitter))


def _is_final(error: Exception, history: History) -> bool:
    """Return whether to give up now, rather than at the next delivery, which could be 15 minutes away.

    ``retry_for`` extends ``max_attempts``. It extends an error's own lower limit only for `AccessDenied`, because IAM
    changes take a moment. Treating a denial as an outage would hide a wrong policy.
    """
    if is_permanent(error):
        return True
    if is_refunded(error):
        return False
    if isinstance(error, ConsumeError) and error.attempt_limit and history.attempts >= error.attempt_limit:
        return not (_has_time(history.period) and isinstance(error, AccessDenied))
    return history.limits.is_final(history.attempts, history.period)


def _delay(error: Exception, history: History, jitter: float) -> int:
    """Return the delay that the handler requested, or else the backoff.

    Once only ``retry_for`` keeps a message alive, a requested delay is honored only if it's longer than the backoff.
    With shorter delays, the message would reach the queue's ``maxReceiveCount`` before that period ran out.
    """
    failures = history.deliveries if is_refunded(error) else history.attempts
    backoff = DEFAULT_BACKOFF.delay(failures, jitter)
    requested = None
    if isinstance(error, RetryLater) and error.seconds is not None:
        requested = math.ceil(min(MAX_RETRY_DELAY_SECONDS, error.seconds))
    if history.period is None or failures < history.limits.max_attempts:
        return backoff if requested is None else requested
    if not is_refunded(error) and not history.period.is_over:
        backoff = history.period.shortened(backoff)
    return max(backoff, requested or 0)


def decide_after_crash(crashed: InboxRow, limits: AttemptLimits, period: RetryPeriod, jitter: float) -> Decision | None:
    """Decide what follows an attempt that never finished, under ``retry_for``. None means another attempt right now.

    A crash that follows a wait is delayed even if attempts are left, to record when the failures began. Otherwise, the
    wait would count toward ``retry_for``.
    """
    has_attempts = crashed.attempts < limits.max_attempts and crashed.last_outcome is not Status.WAITING
    if has_attempts or (period.is_over and not limits.has_dlq):
        return None
    delay = period.shortened(DEFAULT_BACKOFF.delay(crashed.attempts, jitter))
    return Decision(period.is_over and crashed.began_after_retry_time, delay)


def failing_since(lease: Lease, error: Exception | None, *, sent_at: float, now: float) -> float:
    """Return when the current series of failures began.

    A new series starts after a redrive or a rerun, and whenever a load makes progress.
    """
    row = lease.row
    if row.failing_since is None or row.failing_since < sent_at:
        return now
    closed_attempts = row.attempts - (2 if lease.interrupted else 1)
    endpoint_fails = isinstance(error, ScheduledRetry) and error.cutoff is not None
    if closed_attempts > 0 or (endpoint_fails and last_code(row) == ErrorCode.ENDPOINT_PAUSED):
        return row.failing_since
    return now


def last_code(row: InboxRow) -> str | None:
    """Return the error code of the attempt before the current one."""
    return None if row.last_error is None else row.last_error.code


# --- Kinds of errors --------------------------------------------------------------------------------------------------


def is_permanent(error: Exception) -> bool:
    """Whether an error is one that a retry can't fix."""
    return isinstance(error, ConsumeError) and error.permanent


def is_refunded(error: Exception) -> bool:
    """Whether an error isn't the message's fault, so that the attempt doesn't count toward ``max_attempts``."""
    return isinstance(error, ConsumeError) and error.refunded


def is_outage(error: Exception) -> bool:
    """Whether an error is an infrastructure failure. A worker backs off if a whole batch fails with such errors."""
    return is_refunded(error) and not isinstance(error, RetryLater | DeadlineExceeded | Outraced)


def refunded_if_stopped(error: Exception, deadline: Deadline) -> Exception:
    """Replace an error that a worker's shutdown caused."""
    if deadline.stopped:  # the handler may have wrapped WorkerStopped in its own error
        return WorkerStopped()
    if deadline.stopping and isinstance(error, NoTurn | NoTimeAfterRace):
        return WorkerStopped("the worker was asked to stop before the message had its turn")
    return error


def refunded_if_outraced(error: Exception, *, deliveries: int) -> Exception:
    """Replace an error that other writers caused, unless too many of the message's ``deliveries`` have failed."""
    if isinstance(error, ItemChanged) and deliveries <= _REFUNDED_RACES:
        return Outraced(f"this loss uses no attempt yet: {error}").with_traceback(error.__traceback__)
    return error


# --- A webhook's schedule ---------------------------------------------------------------------------------------------


class ScheduledRetry(RetryLater):
    """Asks the consumer to retry a webhook delivery later, unless its schedule has run out.

    Attributes:
        cutoff: A delivery that first failed before this time isn't retried again. None means no limit, as for a
            delivery that is postponed because its endpoint is slow, but hasn't failed.
    """

    def __init__(self, text: str, *, seconds: float, cutoff: float | None) -> None:
        super().__init__(text, seconds=seconds)
        self.cutoff = cutoff

    def after(self, first_failure: float) -> Exception:
        """Return `ScheduleOver` if the delivery is out of retries, and otherwise this error."""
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
