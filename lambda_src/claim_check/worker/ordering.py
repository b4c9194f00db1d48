"""The schedule of a worker: ordering groups run in parallel, the messages of each group in order."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from claim_check.limits import SQS_MAX_BATCH_ENTRIES
from claim_check.worker.demand import PREFETCH_WAIT_SECONDS, Demand

if TYPE_CHECKING:
    from claim_check.worker.record import Record

_FILL_SECONDS: Final = 0.02
"""How long a receive waits for room for ten messages, which cost the same as one."""

DRAIN_SECONDS: Final = 5
"""How long a possibly crashing message waits for running handlers to return. Then it runs beside them."""

ISOLATION_SECONDS: Final = 10
"""How long possibly crashing messages keep other messages from starting, including that wait."""


@dataclass(frozen=True, slots=True)
class Poll:
    """Room for the messages of one receive.

    Attributes:
        count: How many to ask for.
        extra: Whether it prefetches, or runs beside another poll.
    """

    count: int
    extra: bool


class OrderingGroup:
    """Messages that run one after the other: a message group on FIFO, an identity on standard queues.

    Attributes:
        alone: Whether its first message may crash the process, so that it runs with as few others as possible.
        given_up: Whether its handler did not return in time, so that another thread has taken the place of its own.
    """

    def __init__(self, name: str, *, admitted_at: float) -> None:
        self.name = name
        self.admitted_at = admitted_at
        self.alone = False
        self.given_up = False
        self.current: Record | None = None
        self.waiting: deque[Record] = deque()


class Schedule:
    """The ordering groups of a worker, at most so many at a time; each occupies one thread while it runs.

    No message holds up those of other groups for long. Groups that were set aside run one at a time, and nothing else
    starts or is received meanwhile, but for `ISOLATION_SECONDS` at most. A handler whose time is up occupies no place.
    Groups beyond the number of threads are prefetched, as far as `Demand` allows.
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
        """Most polls at the same time."""
        return self._demand.pollers

    def begin_poll(self) -> Poll | None:
        """Wait until something may be received, and reserve its room until `end_poll`. None once closed."""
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
        """Free the room of a poll, after its messages were admitted."""
        with self._changed:
            self._polls.remove(poll)
            self._demand.answered(asked=poll.count, received=received)
            self._changed.notify_all()

    @property
    def full(self) -> bool:
        """Whether no further message could start for now."""
        with self._changed:
            return self._room() <= 0

    def admit(self, records: Iterable[tuple[str, Record]]) -> list[Record]:
        """Add messages by the names of their ordering groups.

        Returns those that are rejected: on FIFO the groups without a free thread, and all once closed.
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
        """Remove and return the messages without a free thread, if one has waited too long. Called periodically."""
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
        """Wait for a group that may run now; None once closed."""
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
        """The group's next message; None when it has none left, which ends it."""
        with self._changed:
            if group.alone and group.current is not None:  # it has not crashed the process
                group.alone = False
                self._wake()
            group.current = group.waiting.popleft() if group.waiting else None
            if group.current is None and not self._has_returned(group):
                del self._groups[group.name]
                self._leave(group)
            return group.current

    def processed(self) -> None:
        """Note that a message was acknowledged."""
        with self._changed:
            self._demand.processed()

    def give_up_overdue(self) -> list[tuple[Record, list[Record]]]:
        """Free the places of handlers that did not return in time: they may never do. Each needs a new thread.

        Returns their messages, each with those after it in order. Once closed, none is given up: all are released.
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
        """Let a group begin again with its present message, alone.

        Returns whether it does, and otherwise its messages: it was given up, or the schedule is closed.
        """
        with self._changed:
            if group.current is not None:
                group.waiting.appendleft(group.current)
            group.current = None
            if self._has_returned(group):
                return False, self._drop(group)
            group.alone = True
            if self._isolated_since is None:
                self._isolated_since = self._monotonic()
            self._aside.append(group)
            self._leave(group)
            if self._closed:
                return False, self._drop(group)
            return True, []

    def limit_isolation(self) -> list[list[Record]]:
        """Let groups start whose wait has ended. Called periodically.

        Returns the messages of each group that still waits for another possibly crashing message after the isolation.
        """
        with self._changed:
            if self._isolated_since is None:
                return []
            for group in self._running:
                if group.current is not None and group.current.has_advanced:  # it can run for hours
                    group.alone = False
            removed = []
            while self._aside and self._runs_alone() and not self._isolates():
                group = self._aside.popleft()
                del self._groups[group.name]
                removed.append(self._drop(group))
            self._wake()
            return [records for records in removed if records]

    def drop_waiting(self, group: OrderingGroup) -> list[Record]:
        """Remove and return the messages after the current one, in order."""
        with self._changed:
            return self._drop(group)

    # --- The end ----------------------------------------------------------------------------------------------------

    def close(self) -> list[Record]:
        """Start no more messages. Returns those that were not started, in the order of each group."""
        with self._changed:
            self._closed = True
            self._work.notify_all()
            self._changed.notify_all()
            return [record for group in self._groups.values() for record in self._drop(group)]

    def abandon(self) -> None:
        """End all waits, because the process ends."""
        with self._changed:
            self._closed = True
            self._running.clear()
            self._work.notify_all()
            self._changed.notify_all()

    @property
    def overdue(self) -> int:
        """Handlers that were given up, and have not returned."""
        with self._changed:
            return len(self._overdue)

    def wait_until_idle(self, seconds: float) -> bool:
        """Wait until no group runs; whether that is so."""
        with self._changed:
            return self._changed.wait_for(lambda: not self._running, timeout=seconds)

    def at_work(self) -> list[Record]:
        """The messages that are being handled."""
        with self._changed:
            return [group.current for group in self._running if group.current is not None]

    # --- Inside -----------------------------------------------------------------------------------------------------

    def _room(self) -> int:
        if self._isolates():
            return 0
        return self._concurrency - len(self._groups)

    def _possible_poll(self) -> Poll | None:
        """Only a single poll, for threads that are free, may ask for less than a full batch."""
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
        """A message that was received before goes ahead of prefetched ones, so that it is not returned once more."""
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
        """Whether there are possibly crashing messages, and the first was set aside less than so many seconds ago."""
        return self._isolated_since is not None and self._monotonic() - self._isolated_since < seconds

    def _runs_alone(self) -> bool:
        return any(group.alone for group in self._running)

    def _has_returned(self, group: OrderingGroup) -> bool:
        """Whether a group was given up; it no longer counts as overdue."""
        if group.given_up:
            self._overdue.remove(group)
        return group.given_up

    def _leave(self, group: OrderingGroup) -> None:
        if group in self._running:
            self._running.remove(group)
        self._wake()

    def _wake(self) -> None:
        """Let the receiver look again, and while there are possibly crashing messages also the waiting threads."""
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
