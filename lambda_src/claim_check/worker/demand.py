"""How many messages a worker receives ahead of its handlers, and with how many polls at once.

Both follow what has just happened, so that they need no setting.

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

from claim_check.limits import SQS_MAX_BATCH_ENTRIES

MAX_POLLERS: Final = 8
"""Each receives about 500 messages a second. Together they deliver more than one process can handle."""

_HANDLERS_PER_POLLER: Final = 5
"""A receive of ten messages takes about twice as long as the two calls to the inbox for one."""

PACE_SECONDS: Final = 0.5
"""No more messages are prefetched than were processed in so many seconds."""

PREFETCH_WAIT_SECONDS: Final = 2.0
"""How long a prefetched message may wait for a thread. Then it is returned to the queue."""

PREFETCH_PAUSE_SECONDS: Final = 60.0
"""How long nothing is prefetched after that, since each return costs the message one of its receives."""


class Demand:
    """The pace of the handlers and the backlog of the queue. `Schedule` calls it under its lock.

    Attributes:
        pollers: Most polls at the same time.
    """

    def __init__(self, concurrency: int, monotonic: Callable[[], float], *, fifo: bool) -> None:
        """On a FIFO queue nothing is prefetched: a waiting message would block its whole group for other workers."""
        self.pollers = min(MAX_POLLERS, 1 + concurrency // _HANDLERS_PER_POLLER)
        self._monotonic = monotonic
        self._backlog = 0
        """Full responses less partial ones, since the last empty one."""
        self._processed_at: deque[float] = deque(maxlen=0 if fifo else (self.pollers + 1) * SQS_MAX_BATCH_ENTRIES)
        self._paused_until = -math.inf

    @property
    def polls(self) -> int:
        """How many polls may run at the same time: one, unless the queue has a backlog."""
        return min(self.pollers, 1 + self._backlog)

    def prefetch(self) -> int:
        """How many messages may wait for a thread, or be on their way: none, or at least a full batch."""
        now = self._monotonic()
        while self._processed_at and now - self._processed_at[0] > PACE_SECONDS:
            self._processed_at.popleft()
        if not self._backlog or now < self._paused_until or len(self._processed_at) < SQS_MAX_BATCH_ENTRIES:
            return 0
        return len(self._processed_at)

    def answered(self, *, asked: int, received: int) -> None:
        """Note the end of a poll."""
        if received >= asked:
            self._backlog = min(self.pollers, self._backlog + 1)
        elif received:
            self._backlog = max(0, self._backlog - 1)
        else:
            self._backlog = 0

    def processed(self) -> None:
        """Note an acknowledged message. Retries do not count: prefetching would only use up receives faster."""
        self._processed_at.append(self._monotonic())

    def pause_prefetch(self) -> None:
        """Note that prefetched messages have waited too long."""
        self._paused_until = self._monotonic() + PREFETCH_PAUSE_SECONDS
