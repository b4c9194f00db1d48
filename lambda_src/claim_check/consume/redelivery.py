"""Fits a message's delays to what SQS does: it counts receives, holds back FIFO groups, and deletes old messages."""

import math
import threading
from collections.abc import Callable
from dataclasses import replace
from typing import Final, NamedTuple

from claim_check.consume.outcomes import Outcome, seconds_until
from claim_check.inbox.rows import WAITED_TOO_OFTEN
from claim_check.messages.delivery import Delivery, QueueLimits
from claim_check.metrics import Metric
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings
from claim_check.spec.backoff import DEFAULT_BACKOFF, receive_count_for
from claim_check.spec.limits import DEFAULT_MAX_ATTEMPTS, SQS_MAX_VISIBILITY_SECONDS, SQS_MIN_RETENTION_SECONDS
lazy from claim_check.inbox import InboxRow
lazy from claim_check.telemetry.message_log import Reason

_FOR_AN_OUTAGE: Final = receive_count_for(DEFAULT_BACKOFF)
_FOR_A_FIFO_QUEUE: Final = receive_count_for(DEFAULT_BACKOFF, attempts_ahead=DEFAULT_MAX_ATTEMPTS)
_REMEMBERED_GROUPS: Final = 1000

_REFRESH_SECONDS: Final = 30
"""How long one reading of the limits lasts. It's short, because an operator may raise a limit and then redrive."""

_MARGIN_FRACTION: Final = 0.01
_MAX_MARGIN_SECONDS: Final = 900
"""A delivery can be late, so a delay must leave a margin: a fraction of the retention, up to this maximum."""

_TOO_LATE: Final = (
    "SQS could have deleted the message before its next attempt, because the queue's retention was ending. Fix: check "
    "what it's waiting for, and then redrive it, which restarts the retention"
)


class _Finished(NamedTuple):
    sequence_number: str
    at: float


class Delays:
    """Chooses the delays for failures that no attempt count records, such as an outage.

    Those are counted by the SQS receive count. But a FIFO message is also received whenever one ahead of it is retried,
    so its first failure could stop its group for 15 minutes. The count is therefore lowered to the number of failures
    that fit into the time since its group last moved on.

    Shorter delays use up the queue's ``maxReceiveCount`` sooner. So the count is never lowered by more than the
    receives that a FIFO queue adds for waiting, and not at all if that limit is unknown.
    """

    def __init__(self, runtime: Runtime, *, max_receive_count: int, has_dlq: bool) -> None:
        """Start with no groups. ``max_receive_count`` is the queue's ``maxReceiveCount``, or 0 if unknown."""
        is_unlimited = not (max_receive_count or has_dlq)
        receives = _FOR_A_FIFO_QUEUE if is_unlimited else min(max_receive_count, _FOR_A_FIFO_QUEUE)
        self._spare_receives = max(0, receives - _FOR_AN_OUTAGE)
        self._now = runtime.now
        self._random = runtime.random
        self._finished: dict[str | None, _Finished] = {}
        self._lock = threading.Lock()

    def note_finished(self, delivery: Delivery) -> None:
        """Record that a message was acknowledged, so those that waited behind it can't have failed before now."""
        if delivery.sequence_number is None:
            return
        with self._lock:
            if self._last_finished(delivery).sequence_number >= delivery.sequence_number:
                return
            self._finished.pop(delivery.group_id, None)
            self._finished[delivery.group_id] = _Finished(delivery.sequence_number, self._now())
            if len(self._finished) > _REMEMBERED_GROUPS:
                del self._finished[next(iter(self._finished))]

    def backoff(self, delivery: Delivery) -> int:
        """Return the backoff for a message, without the help of its inbox row."""
        return DEFAULT_BACKOFF.delay(self._count(delivery, delivery.receive_count), self._random())

    def retry_later(self, delivery: Delivery, *, infrastructure: bool = False) -> Outcome:
        return Outcome(Metric.RETRIED, hide_seconds=self.backoff(delivery), infrastructure=infrastructure)

    def until_lease_ends(self, row: InboxRow) -> int:
        return seconds_until(row.lease_until, now=self._now())

    def failed_deliveries(self, delivery: Delivery, row: InboxRow) -> int:
        """Count a message's receives, without those before a load's last commit or behind other FIFO messages."""
        if row.attempts == 0:  # a load has made progress in this attempt
            return 0
        receives = delivery.receive_count
        if row.receives_at_last_commit < receives:  # a redriven copy's receive count restarts at 1
            receives -= row.receives_at_last_commit
        return self._count(delivery, receives, since=row.first_seen_at)

    def _count(self, delivery: Delivery, receives: int, *, since: float = 0.0) -> int:
        """Return how many of the ``receives`` were failures, given a time before which the message didn't fail."""
        if delivery.sequence_number is None:
            return receives
        since = max(since, delivery.sent_at)
        finished = self._last_finished(delivery)
        if finished.sequence_number < delivery.sequence_number:
            since = max(since, finished.at)
        return max(receives - self._spare_receives, _failures_within(self._now() - since, at_most=receives))

    def _last_finished(self, delivery: Delivery) -> _Finished:
        return self._finished.get(delivery.group_id, _Finished("", 0.0))


def _failures_within(seconds: float, *, at_most: int) -> int:
    """Return how often a message can fail within this time, if each delay is as short as the backoff allows."""
    waited = 0
    for failures in range(1, at_most):
        waited += DEFAULT_BACKOFF.delay(failures, fraction=0)
        if waited > seconds:
            return failures
    return at_most


class WaitLimits:
    """Decides whether SQS would still deliver a message after the delay that its handler has asked for.

    If it wouldn't, the consumer dead-letters the message itself. Otherwise, SQS would delete it without a trace, or
    move it to the DLQ while its inbox row still said that it's waiting. A delay without ``waiting=True`` is a failure,
    and at its last receive it's left for SQS to move, like any other.

    The queue's limits are read only when a message may be near one of them.
    """

    def __init__(
        self, settings: ConsumerSettings, read_limits: Callable[[], QueueLimits | None], now: Callable[[], float]
    ) -> None:
        # The constructs require a retention that exceeds the visibility timeout.
        self._least_retention = max(settings.visibility_seconds, SQS_MIN_RETENTION_SECONDS)
        self._limits = QueueLimits(receives=settings.max_receive_count or math.inf)
        self._read_limits = read_limits
        self._read_at = -math.inf
        self._now = now

    def reason_to_give_up(self, delivery: Delivery, delay: int, reason: Reason) -> Reason | None:
        """Return the reason to dead-letter a message instead of delaying it, or None if it will be delivered again."""
        age = self._now() - delivery.sent_at if delivery.sent_at else 0
        if age + delay < self._least_retention and delivery.receive_count < self._limits.receives:
            return None
        limits = self._current_limits()
        if reason.is_wait and delivery.receive_count >= limits.receives:
            return _final(reason, WAITED_TOO_OFTEN)
        if age > limits.retention_seconds + SQS_MAX_VISIBILITY_SECONDS:  # only a test's recorded event can be this old
            age = 0
        margin = min(limits.retention_seconds * _MARGIN_FRACTION, _MAX_MARGIN_SECONDS)
        if not reason.is_wait:  # like any other failure, it may be retried quickly until the end
            margin = min(margin, delay)
        if age + delay + margin >= limits.retention_seconds:
            return _final(reason, _TOO_LATE)
        return None

    def _current_limits(self) -> QueueLimits:
        """Return the queue's own limits, which can differ from the settings, or else the last known ones."""
        if self._now() - self._read_at >= _REFRESH_SECONDS:
            self._limits = self._read_limits() or self._limits
            self._read_at = self._now()
        return self._limits


def _final(reason: Reason, explanation: str) -> Reason:
    return replace(reason, text=f"{explanation} ({reason.text})", is_wait=False)
