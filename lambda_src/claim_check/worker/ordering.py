"""Schedules a worker's messages. Ordering groups run in parallel, and the messages within a group run in order."""

import math
import threading
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

from claim_check.spec.limits import SQS_MAX_BATCH_ENTRIES
lazy from claim_check.worker.record import Record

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
    """Decides from throughput and backlog how much to prefetch and poll. `Schedule` calls it while holding its lock.

    A prefetched message is hidden from other workers, and handing it back uses up one of its receives. So a worker
    prefetches only while there's a backlog, and never from a FIFO queue, where a waiting message blocks its group.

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
        if received >= asked:
            self._backlog = min(self.pollers, self._backlog + 1)
        elif received:
            self._backlog = max(0, self._backlog - 1)
        else:
            self._backlog = 0

    def processed(self) -> None:
        """Count an acknowledged message. Counting failures too would prefetch more, and use up receives faster."""
        self._processed_at.append(self._monotonic())

    def pause_prefetch(self) -> None:
        """Stop prefetching for a while, because prefetched messages waited too long."""
        self._paused_until = self._monotonic() + PREFETCH_PAUSE_SECONDS


_FILL_SECONDS: Final = 0.02
"""How long to delay a receive to wait for room for ten messages, since a full batch costs no more than one."""

DRAIN_SECONDS: Final = 5
"""How long a message that may crash the process waits for running handlers to finish before it starts anyway."""

ISOLATION_SECONDS: Final = 10
"""How long messages that may crash the process can keep others from starting, including `DRAIN_SECONDS`.

It's brief because handlers can run for hours, and a later crash costs other messages only one attempt.
"""


@dataclass(frozen=True, slots=True)
class Poll:
    """The capacity reserved for one receive call.

    Attributes:
        count: How many messages to ask for.
        extra: Whether the poll prefetches, or runs at the same time as another poll.
    """

    count: int
    extra: bool


class OrderingGroup:
    """A group of messages that the worker handles one at a time.

    On a FIFO queue, this is an SQS message group. On a standard queue, it's all the messages that carry the same event,
    which are duplicates of each other.

    Attributes:
        alone: Whether the group's first message is suspected of crashing the process. If so, the worker avoids handling
            other messages at the same time.
        given_up: Whether the group's handler overran its time limit, and no longer counts as running.
    """

    def __init__(self, name: str, *, admitted_at: float) -> None:
        self.name = name
        self.admitted_at = admitted_at
        self.alone = False
        self.given_up = False
        self.current: Record | None = None
        self.waiting: deque[Record] = deque()


class Schedule:
    """Assigns a worker's ordering groups to its handler threads, one group per thread.

    The schedule can hold more groups than there are threads, if `Demand` allows prefetching.

    A message that may crash the process runs alone, so that a crash doesn't affect other messages. Its group is *set
    aside*, which means that it waits in a separate queue. The groups in that queue run one at a time. Meanwhile, the
    worker doesn't receive or start other messages.

    No message can delay other groups for long. The pause for set-aside groups lasts at most `ISOLATION_SECONDS`, and a
    handler that overruns its time limit stops counting toward the concurrency limit.
    """

    def __init__(self, concurrency: int, monotonic: Callable[[], float], *, fifo: bool) -> None:
        self._fifo = fifo
        self._demand = Demand(concurrency, monotonic, fifo=fifo)
        self._polls: list[Poll] = []
        self._concurrency = concurrency
        self._monotonic = monotonic
        self._isolated_since: float | None = None
        self._groups: dict[str, OrderingGroup] = {}
        self._ready: deque[OrderingGroup] = deque()
        self._aside: deque[OrderingGroup] = deque()
        self._running: list[OrderingGroup] = []
        self._overdue: list[OrderingGroup] = []
        self._closed = False
        lock = threading.Lock()
        self._work = threading.Condition(lock)
        self._changed = threading.Condition(lock)

    # --- The receiving side -----------------------------------------------------------------------------------------

    @property
    def pollers(self) -> int:
        return self._demand.pollers

    def begin_poll(self) -> Poll | None:
        """Wait for capacity, and reserve it until `end_poll`. Return None if the worker is shutting down."""
        with self._changed:
            while not self._closed:
                poll = self._possible_poll()
                if poll is not None and poll.count < min(self._concurrency, SQS_MAX_BATCH_ENTRIES):
                    self._changed.wait_for(self._need_not_fill, timeout=_FILL_SECONDS)
                    poll = self._possible_poll()
                if poll is not None:
                    self._polls.append(poll)
                    return poll
                if not self._closed:
                    self._changed.wait()
            return None

    def end_poll(self, poll: Poll, *, received: int) -> None:
        """Release the capacity that `begin_poll` reserved. Call `admit` with the received messages first."""
        with self._changed:
            self._polls.remove(poll)
            self._demand.answered(asked=poll.count, received=received)
            self._changed.notify_all()

    @property
    def full(self) -> bool:
        """Whether there's currently no capacity to start another message."""
        with self._changed:
            return self._room() <= 0

    def admit(self, records: Iterable[tuple[str, Record]]) -> list[Record]:
        """Add messages, each paired with the name of its ordering group, and return those that weren't accepted.

        On a FIFO queue, a new group isn't accepted unless a thread is free. Nothing is accepted after `close`.
        """
        refused = []
        with self._changed:
            for name, record in records:
                group = self._groups.get(name)
                if self._closed or (self._fifo and group is None and len(self._groups) >= self._concurrency):
                    refused.append(record)
                    continue
                if group is None:
                    group = self._groups[name] = OrderingGroup(name, admitted_at=self._monotonic())
                    self._enqueue(group, record)
                group.waiting.append(record)
            self._work.notify(len(self._ready))
        return refused

    def drop_prefetched(self) -> list[Record]:
        """Remove and return all prefetched messages if any has waited too long for a thread. Call this periodically."""
        with self._changed:
            surplus = min(len(self._ready), len(self._groups) - self._concurrency)
            if surplus <= 0:
                return []
            if self._monotonic() - min(group.admitted_at for group in self._ready) < PREFETCH_WAIT_SECONDS:
                return []
            self._demand.pause_prefetch()
            groups = [self._groups.pop(self._ready.pop().name) for _ in range(surplus)]
            return [record for group in groups for record in self._drop(group)]

    # --- The threads that run groups ---------------------------------------------------------------------------------

    def take(self) -> OrderingGroup | None:
        """Wait until a group of messages is ready for a handler thread, and return it. Return None after `close`."""
        with self._work:
            while not self._closed:
                group = self._may_run()
                if group is not None:
                    if group.alone:
                        self._aside.remove(group)
                    else:
                        self._ready.remove(group)
                    self._running.append(group)
                    return group
                self._work.wait()
            return None

    def advance(self, group: OrderingGroup) -> Record | None:
        """Return the group's next message. If there are no more, remove the group and return None."""
        with self._changed:
            if group.alone and group.current is not None:  # the suspect message finished without crashing
                group.alone = False
                self._wake()
            group.current = group.waiting.popleft() if group.waiting else None
            if group.current is None and not self._has_returned(group):
                del self._groups[group.name]
                self._leave(group)
            return group.current

    def processed(self) -> None:
        with self._changed:
            self._demand.processed()

    def give_up_overdue(self) -> list[tuple[Record, list[Record]]]:
        """Stop waiting for handlers that overran their time limit. The caller must replace each handler's thread.

        Returns each overdue message, paired with the messages waiting after it in its group. After `close`, this method
        does nothing, because the shutdown releases every message.
        """
        with self._changed:
            if self._closed:
                return []
            given_up = []
            for group in list(self._running):
                if group.current is not None and group.current.deadline.remaining() <= 0:
                    group.given_up = True
                    del self._groups[group.name]
                    self._overdue.append(group)
                    self._leave(group)
                    given_up.append((group.current, self._drop(group)))
            return given_up

    def set_aside(self, group: OrderingGroup) -> tuple[bool, list[Record]]:
        """Requeue a group whose current message may crash the process, so that the message runs with no others.

        Returns a pair: whether the group was requeued, and the messages to release to SQS if it wasn't. A group isn't
        requeued if its handler has overrun its time limit, or if `close` has been called. The caller then releases the
        messages before it ends the group with `advance`, so that a shutdown waits for their release.
        """
        with self._changed:
            if group.current is not None:
                group.waiting.appendleft(group.current)
            group.current = None
            if group.given_up or self._closed:
                return False, self._drop(group)
            group.alone = True
            if self._isolated_since is None:
                self._isolated_since = self._monotonic()
            self._aside.append(group)
            self._leave(group)
            return True, []

    def limit_isolation(self) -> list[list[Record]]:
        """Once suspect messages have held up the worker for `ISOLATION_SECONDS`, let other work resume.

        Call this periodically. It removes the suspect groups that haven't started, and returns their messages to
        release.
        """
        with self._changed:
            if self._isolated_since is None:
                return []
            for group in self._running:
                if group.current is not None and group.current.has_advanced:  # a healthy load can run for hours
                    group.alone = False
            removed = []
            while self._aside and self._runs_alone() and not self._isolates():
                group = self._aside.popleft()
                del self._groups[group.name]
                removed.append(self._drop(group))
            self._wake()
            return [records for records in removed if records]

    def drop_waiting(self, group: OrderingGroup) -> list[Record]:
        """Remove and return the messages that are waiting after the group's current one, in order."""
        with self._changed:
            return self._drop(group)

    # --- Shutting down ------------------------------------------------------------------------------------------------

    def close(self) -> list[Record]:
        """Stop handing messages to handler threads, and return the waiting messages, in order within each group."""
        with self._changed:
            self._closed = True
            self._work.notify_all()
            self._changed.notify_all()
            return [record for group in self._groups.values() for record in self._drop(group)]

    def abandon(self) -> None:
        """Wake all waiting threads and stop tracking the running groups, because the process is exiting."""
        with self._changed:
            self._closed = True
            self._running.clear()
            self._work.notify_all()
            self._changed.notify_all()

    @property
    def overdue(self) -> int:
        """The number of handlers that overran their time limit and still haven't returned."""
        with self._changed:
            return len(self._overdue)

    def wait_until_idle(self, seconds: float) -> bool:
        """Wait until no group is running. Return False if ``seconds`` pass first."""
        with self._changed:
            return self._changed.wait_for(lambda: not self._running, timeout=seconds)

    def wait_for_overdue(self, record: Record, seconds: float) -> bool:
        """Wait until a message's overdue handler returns, or until `close`. Return False if ``seconds`` pass first."""

        def has_ended() -> bool:
            return self._closed or all(group.current is not record for group in self._overdue)

        with self._changed:
            return self._changed.wait_for(has_ended, timeout=seconds)

    def at_work(self) -> list[Record]:
        with self._changed:
            return [group.current for group in self._running if group.current is not None]

    # --- Helpers ------------------------------------------------------------------------------------------------------

    def _room(self) -> int:
        if self._isolates():
            return 0
        return self._concurrency - len(self._groups)

    def _possible_poll(self) -> Poll | None:
        """Return the poll that may start now, if any. It's for fewer than ten messages only if no other is running."""
        if self._closed or self._isolates() or len(self._polls) >= self._demand.polls:
            return None
        free = self._room() - sum(poll.count for poll in self._polls)
        if free + self._demand.prefetch() >= SQS_MAX_BATCH_ENTRIES:
            return Poll(SQS_MAX_BATCH_ENTRIES, extra=bool(self._polls) or free < SQS_MAX_BATCH_ENTRIES)
        if free > 0 and not self._polls:
            return Poll(free, extra=False)
        return None

    def _need_not_fill(self) -> bool:
        poll = self._possible_poll()
        return poll is None or poll.count >= min(self._concurrency, SQS_MAX_BATCH_ENTRIES)

    def _enqueue(self, group: OrderingGroup, first: Record) -> None:
        """Queue a group. A redelivered message goes ahead of prefetched ones, so that it isn't handed back again."""
        if len(self._groups) > self._concurrency and first.reading.delivery.receive_count > 1:
            self._ready.appendleft(group)
        else:
            self._ready.append(group)

    def _may_run(self) -> OrderingGroup | None:
        if self._aside and not self._runs_alone():
            draining = self._running and self._isolates(DRAIN_SECONDS)
            if not draining:
                return self._aside[0]
        if self._ready and not self._isolates():
            return self._ready[0]
        return None

    def _isolates(self, seconds: float = ISOLATION_SECONDS) -> bool:
        """Whether the worker began running suspect messages alone less than ``seconds`` ago, and still does."""
        return self._isolated_since is not None and self._monotonic() - self._isolated_since < seconds

    def _runs_alone(self) -> bool:
        return any(group.alone for group in self._running)

    def _has_returned(self, group: OrderingGroup) -> bool:
        """Record that a group's handler has returned, and return whether `give_up_overdue` had given up on it."""
        if group.given_up:
            self._overdue.remove(group)
            self._changed.notify_all()
        return group.given_up

    def _leave(self, group: OrderingGroup) -> None:
        if group in self._running:
            self._running.remove(group)
        self._wake()

    def _wake(self) -> None:
        """Wake the receivers. During isolation, also wake the idle handler threads, to check whether it's over."""
        self._changed.notify_all()
        if self._isolated_since is None:
            return
        if not self._aside and not self._runs_alone():
            self._isolated_since = None
        self._work.notify_all()

    @staticmethod
    def _drop(group: OrderingGroup) -> list[Record]:
        dropped = list(group.waiting)
        group.waiting.clear()
        return dropped
