"""A worker's receiving threads. They take turns waiting for free capacity, but poll the queue concurrently."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

from claim_check.spec.limits import SQS_LONG_POLL_SECONDS, SQS_MAX_BATCH_ENTRIES

if TYPE_CHECKING:
    from claim_check.messages.delivery import Delivery
    from claim_check.worker.ordering import Poll, Schedule
    from claim_check.worker.queue import Poller, QueueUpdates

EXTRA_POLL_SECONDS: Final = 1
"""The wait time of a prefetching or concurrent poll. After a longer wait, all threads might be busy again."""

_DELETE_SECONDS: Final = 1.0
"""The longest wait for the deletes that unblock a FIFO group."""


class Receiver:
    """Receives as many messages as the worker has room for. Several threads can call `run`."""

    def __init__(
        self,
        poller: Poller,
        schedule: Schedule,
        updates: QueueUpdates,
        *,
        fifo: bool,
        admit: Callable[[Sequence[Delivery]], None],
        stopping: threading.Event,
        pause: Callable[[float], object],
    ) -> None:
        """``admit`` gets the messages of each response, even if there are none. ``pause`` waits after a failure."""
        self._poller = poller
        self._schedule = schedule
        self._updates = updates
        self._fifo = fifo
        self._admit = admit
        self._stopping = stopping
        self._pause = pause
        self._turn = threading.Lock()
        self._last_groups: set[str | None] = set()
        self._same_group_again = False

    def run(self) -> None:
        while (poll := self._next_poll()) is not None:
            count = SQS_MAX_BATCH_ENTRIES if self._same_group_again else poll.count
            wait_seconds = EXTRA_POLL_SECONDS if poll.extra else SQS_LONG_POLL_SECONDS
            deliveries = self._poller.receive(count, wait_seconds=wait_seconds)
            if deliveries is not None:
                self._note_groups(deliveries)
                self._admit(deliveries)
            useful = 0 if self._same_group_again else len(deliveries or ())  # more polls would find the group blocked
            self._schedule.end_poll(poll, received=useful)

    def _next_poll(self) -> Poll | None:
        with self._turn:  # so that a finished message wakes only one receiver
            poll = self._schedule.begin_poll()
            if poll is None:
                return None
            if seconds := self._poller.pause_seconds():
                self._pause(seconds)
            if self._same_group_again and self._schedule.wait_until_idle(0):
                self._updates.wait_until_idle(_DELETE_SECONDS)  # SQS holds back the group until the deletes arrive
            return None if self._stopping.is_set() else poll

    def _note_groups(self, deliveries: Sequence[Delivery]) -> None:
        """Detect two receives in a row from the same single FIFO group. Then one thread asks for full batches."""
        if self._fifo and deliveries:
            groups = {delivery.group_id for delivery in deliveries}
            self._same_group_again = len(groups) == 1 and groups == self._last_groups
            self._last_groups = groups
