"""Tells a FIFO message's own failures from the receives that it spent waiting behind other messages.

A failure that no attempt count records, such as an outage, is counted by the SQS receive count. But a FIFO message is
also received whenever one ahead of it is retried, so its first failure could stop its group for 15 minutes. The count
is therefore lowered to the number of failures that fit into the time for which the message can have been failing.

Shorter delays use up the queue's ``maxReceiveCount`` sooner. So the count is never lowered by more than the receives
that a FIFO queue adds for waiting, and not at all if that limit is unknown. A standard queue adds none.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NamedTuple

from claim_check.spec.backoff import DEFAULT_BACKOFF, receive_count_for
from claim_check.spec.limits import DEFAULT_MAX_ATTEMPTS

if TYPE_CHECKING:
    from claim_check.messages.delivery import Delivery

_FOR_AN_OUTAGE: Final = receive_count_for(DEFAULT_BACKOFF)
_FOR_A_FIFO_QUEUE: Final = receive_count_for(DEFAULT_BACKOFF, attempts_ahead=DEFAULT_MAX_ATTEMPTS)
_REMEMBERED_GROUPS: Final = 1000


class _Finished(NamedTuple):
    sequence_number: str
    at: float


class OwnFailures:
    """Counts failures for the backoff. It remembers when FIFO groups last moved on, for when the inbox can't tell."""

    def __init__(self, now: Callable[[], float], *, max_receive_count: int, has_dlq: bool) -> None:
        """Start with no groups. ``max_receive_count`` is the queue's ``maxReceiveCount``, or 0 if unknown."""
        is_unlimited = not (max_receive_count or has_dlq)
        receives = _FOR_A_FIFO_QUEUE if is_unlimited else min(max_receive_count, _FOR_A_FIFO_QUEUE)
        self._spare_receives = max(0, receives - _FOR_AN_OUTAGE)
        self._now = now
        self._finished: dict[str | None, _Finished] = {}
        self._lock = threading.Lock()

    def note_finished(self, delivery: Delivery) -> None:
        """Record that a message was acknowledged, so the later ones in its group can't have failed before now."""
        if delivery.sequence_number is None or delivery.receive_count == 1:  # no other message has waited for it
            return
        with self._lock:
            if self._last_finished(delivery).sequence_number >= delivery.sequence_number:
                return
            self._finished.pop(delivery.group_id, None)
            self._finished[delivery.group_id] = _Finished(delivery.sequence_number, self._now())
            if len(self._finished) > _REMEMBERED_GROUPS:
                del self._finished[next(iter(self._finished))]

    def count(self, delivery: Delivery, *, at_most: int | None = None, since: float = 0.0) -> int:
        """Return the number of failures to base a message's backoff on.

        Args:
            delivery: The message that has just failed.
            at_most: The number of receives that may have been failures. Default: all of them.
            since: A time before which the message is known not to have failed.
        """
        receives = delivery.receive_count if at_most is None else at_most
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
