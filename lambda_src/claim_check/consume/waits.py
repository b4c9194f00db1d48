"""Decides whether SQS would still deliver a message after the delay that its handler has asked for.

If it wouldn't, the consumer dead-letters the message itself. Otherwise, SQS would delete the message without a trace,
or move it to the DLQ while its inbox row still said that it's waiting. A delay without ``waiting=True`` is a failure,
and at its last receive it's left for SQS to move, like any other.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Final, NamedTuple

from claim_check.inbox.rows import WAITED_TOO_OFTEN
from claim_check.spec.limits import SQS_MAX_VISIBILITY_SECONDS

if TYPE_CHECKING:
    from claim_check.messages.delivery import Delivery
    from claim_check.settings import ConsumerSettings
    from claim_check.telemetry.message_log import Reason

_SQS_MIN_RETENTION_SECONDS: Final = 60

_REFRESH_SECONDS: Final = 30
"""How long one reading of the limits lasts. It's short, because an operator may raise a limit and then redrive."""

_MARGIN_FRACTION: Final = 0.01
_MAX_MARGIN_SECONDS: Final = 900
"""A delivery can be late, so a delay must leave a margin: a fraction of the retention, up to this maximum."""

_TOO_LATE: Final = (
    "SQS could have deleted the message before its next attempt, because the queue's retention was ending. Fix: check "
    "what it's waiting for, and then redrive it, which restarts the retention"
)


class QueueLimits(NamedTuple):
    """How long a queue keeps a message, and how often it delivers one. A missing or unknown limit is infinite."""

    retention_seconds: float = math.inf
    receives: float = math.inf


class WaitLimits:
    """Compares delays with the queue's limits, which it reads only when a message may be near one of them."""

    def __init__(
        self, settings: ConsumerSettings, read_limits: Callable[[], QueueLimits | None], now: Callable[[], float]
    ) -> None:
        # The constructs require a retention that exceeds the visibility timeout.
        self._least_retention = max(settings.visibility_seconds, _SQS_MIN_RETENTION_SECONDS)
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
