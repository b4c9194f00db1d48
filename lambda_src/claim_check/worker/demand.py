"""Decides how many messages a worker prefetches, and how many polls it runs at once.

Both numbers adapt to recent throughput, so there are no settings for them.

A prefetched message is hidden from other workers, and handing it back uses up one of its receives. A worker therefore
prefetches only while a standard queue has a backlog, and never more messages than it processed in the last half second.
If a message still ends up waiting two seconds, the worker returns it and stops prefetching for a minute. It never
prefetches from a FIFO queue, where a waiting message would block its whole group.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable
from typing import Final

from claim_check.spec.limits import SQS_MAX_BATCH_ENTRIES

MAX_POLLERS: Final = 8
"""The most concurrent polls. Each receives about 500 messages a second, so eight are more than a process can handle."""

_HANDLERS_PER_POLLER: Final = 5
"""Handler threads that one poller can feed. Receiving ten messages takes about twice as long as one's inbox calls."""

PACE_SECONDS: Final = 0.5
"""A worker prefetches at most as many messages as it processed in this many seconds."""

PREFETCH_WAIT_SECONDS: Final = 2.0
"""How long a prefetched message may wait for a thread before it's returned to the queue."""

PREFETCH_PAUSE_SECONDS: Final = 60.0
"""How long prefetching stops after messages are returned, since each return uses up one of a message's receives."""


class Demand:
    """Tracks the handlers' throughput and the queue's backlog. `Schedule` calls it while holding its lock.

    Attributes:
        pollers: The maximum number of concurrent polls.
    """

    def __init__(self, concurrency: int, monotonic: Callable[[], float], *, fifo: bool) -> None:
        self.pollers = min(MAX_POLLERS, 1 + concurrency // _HANDLERS_PER_POLLER)
        self._monotonic = monotonic
        self._backlog = 0
        """A backlog estimate: the number of full responses minus partial ones, since the last empty response."""
        self._processed_at: deque[float] = deque(maxlen=0 if fifo else (self.pollers + 1) * SQS_MAX_BATCH_ENTRIES)
        self._paused_until = -math.inf

    @property
    def polls(self) -> int:
        """How many polls may run at the same time: one, unless the queue has a backlog."""
        return min(self.pollers, 1 + self._backlog)

    def prefetch(self) -> int:
        """Return how many messages to request in addition to one per free thread: 0, or at least a full batch."""
        now = self._monotonic()
        while self._processed_at and now - self._processed_at[0] > PACE_SECONDS:
            self._processed_at.popleft()
        if not self._backlog or now < self._paused_until or len(self._processed_at) < SQS_MAX_BATCH_ENTRIES:
            return 0
        return len(self._processed_at)

    def answered(self, *, asked: int, received: int) -> None:
        """Update the backlog estimate with the result of a poll."""
        if received >= asked:
            self._backlog = min(self.pollers, self._backlog + 1)
        elif received:
            self._backlog = max(0, self._backlog - 1)
        else:
            self._backlog = 0

    def processed(self) -> None:
        """Record that a message was acknowledged. The recent rate of acknowledgments sets how many are prefetched.

        Messages that will be retried aren't counted. Otherwise, a worker whose handler keeps failing would prefetch
        more messages, and use up their allowed receives faster.
        """
        self._processed_at.append(self._monotonic())

    def pause_prefetch(self) -> None:
        """Stop prefetching for a while, because prefetched messages waited too long."""
        self._paused_until = self._monotonic() + PREFETCH_PAUSE_SECONDS
