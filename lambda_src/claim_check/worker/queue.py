"""A worker's calls to SQS: long polls, deletes, and visibility changes."""

import threading
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from claim_check.errors import ReceiveRefused, Unavailable
from claim_check.messages.delivery import Delivery, MessageQueue, VisibilityChange, is_fifo, queue_name
from claim_check.spec.backoff import Backoff
from claim_check.spec.limits import SQS_LONG_POLL_SECONDS, SQS_MAX_BATCH_ENTRIES
lazy from claim_check.runtime import Runtime
lazy from claim_check.telemetry import Telemetry
lazy from claim_check.worker.ordering import Poll, Schedule
lazy from claim_check.worker.record import Batch

RECEIVE_BACKOFF: Final = Backoff(base=1.0, cap=30.0)
ATTEMPT_SECONDS: Final = 240
"""How long a FIFO receive's attempt ID can be reused. SQS remembers it for five minutes."""

EXTRA_POLL_SECONDS: Final = 1
"""The wait time of a prefetching or concurrent poll. After a longer wait, all threads might be busy again."""

_DELETE_SECONDS: Final = 1.0
"""The longest wait for the deletes that unblock a FIFO group."""

DELETE_ROUNDS: Final = 3
"""How many times to try a delete. If they all fail, the message is redelivered and acknowledged as a duplicate."""


@dataclass(frozen=True, slots=True)
class _Attempt:
    """The parameters of a FIFO receive, which is retried unchanged until SQS responds."""

    name: str
    count: int
    wait_seconds: int
    at: float


class Poller:
    """Receives messages from one queue, and backs off after failures. Concurrent failures count as one.

    Attributes:
        failed_batches: How many batches in a row have failed entirely because of an outage.
    """

    def __init__(self, queue: MessageQueue, *, queue_url: str, visibility_seconds: int, runtime: Runtime) -> None:
        self._queue = queue
        self._queue_url = queue_url
        self._fifo = is_fifo(queue_url)
        self._visibility = visibility_seconds
        self._runtime = runtime
        self._unanswered: deque[_Attempt] = deque()
        self._lock = threading.Lock()
        self._answered = False
        self._failed_receives = 0
        self.failed_batches = 0

    def pause_seconds(self) -> float:
        """Return the backoff before the next receive, which grows while receives or whole batches keep failing."""
        failures = max(self._failed_receives, self.failed_batches)
        if not failures:
            return 0.0
        return RECEIVE_BACKOFF.pause(failures, self._runtime.random())

    def batch_ended(self, batch: Batch, *, infrastructure: bool) -> None:
        """Record that a batch has finished. ``infrastructure`` is true if an outage failed all of its messages."""
        if infrastructure:
            self.failed_batches = max(self.failed_batches, batch.failures_before + 1)
        else:
            self.failed_batches = 0

    def receive(self, count: int, *, wait_seconds: int) -> list[Delivery] | None:
        """Make one receive call, and return its messages, or None if it failed.

        If a call to a FIFO queue fails, the next call to this method reuses its ``ReceiveRequestAttemptId``, unless
        that ID has expired. SQS then returns the same messages again. Without this, a lost response would leave those
        messages hidden, and their message groups blocked.

        Raises:
            ReceiveRefused: SQS rejected the request and no receive has succeeded yet, so a setting must be wrong.
        """
        attempt = self._attempt_for(count, wait_seconds)
        failures_before = self._failed_receives
        try:
            deliveries = self._queue.receive_batch(
                self._queue_url,
                count=attempt.count if attempt else count,
                wait_seconds=attempt.wait_seconds if attempt else wait_seconds,
                visibility_seconds=self._visibility,
                attempt_id=attempt.name if attempt else None,
            )
        except (Unavailable, ReceiveRefused) as error:
            if isinstance(error, ReceiveRefused) and not self._answered:
                raise
            self._failed_receives = failures_before + 1
            if attempt is not None:
                self._unanswered.append(attempt)
            name = queue_name(self._queue_url)
            self._runtime.telemetry.log("error", str(error), errorType=type(error).__qualname__, queue=name)
            return None
        self._answered = True
        self._failed_receives = 0
        return deliveries

    def _attempt_for(self, count: int, wait_seconds: int) -> _Attempt | None:
        if not self._fifo:
            return None
        now = self._runtime.monotonic()
        with self._lock:
            while self._unanswered:
                attempt = self._unanswered.popleft()
                if now - attempt.at <= ATTEMPT_SECONDS:
                    return attempt
            return _Attempt(self._runtime.new_id(), count, wait_seconds, now)


class QueueUpdates:
    """Batches deletes and visibility changes into as few SQS calls as possible. Several threads can call `run`."""

    def __init__(
        self,
        queue: MessageQueue,
        *,
        queue_url: str,
        linger_seconds: float,
        pause: Callable[[float], object],
        telemetry: Telemetry,
    ) -> None:
        """Hold each delete for up to ``linger_seconds`` to batch it. ``pause`` is called to wait between retries."""
        self._queue = queue
        self._queue_url = queue_url
        self._linger = linger_seconds
        self._pause = pause
        self._telemetry = telemetry
        self._deletes: list[str] = []
        self._changes: list[VisibilityChange] = []
        self._closed = False
        self._sending = 0
        self._awaited = False
        self._changed = threading.Condition()
        self._turn = threading.Lock()

    def delete(self, receipt_handle: str) -> None:
        """Schedule a message for deletion, once its result is safely stored."""
        with self._changed:
            self._deletes.append(receipt_handle)
            if len(self._deletes) == 1 or self._urgent():
                self._changed.notify_all()

    def hide(self, receipt_handle: str, seconds: int) -> None:
        with self._changed:
            self._changes.append(VisibilityChange(receipt_handle, seconds))
            self._changed.notify_all()

    def send_now(self) -> None:
        """Send the pending deletes right away, because SQS holds back the rest of a FIFO group until they arrive."""
        with self._changed:
            self._awaited = bool(self._deletes)
            self._changed.notify_all()

    def wait_until_idle(self, seconds: float) -> bool:
        """Wait until all updates have been sent. Return False if ``seconds`` pass first."""
        with self._changed:
            return self._changed.wait_for(
                lambda: not (self._deletes or self._changes or self._sending), timeout=seconds
            )

    def close(self) -> None:
        """Make `run` return once all updates have been sent."""
        with self._changed:
            self._closed = True
            self._changed.notify_all()

    def run(self) -> None:
        while True:
            changes, deletes = self._take()
            if not (changes or deletes):
                return
            if changes:  # if SQS rejects a change, the current timeout applies
                self._queue.change_visibility(self._queue_url, changes)
            if deletes:
                self._delete(deletes)
            with self._changed:
                self._sending -= 1
                self._changed.notify_all()

    def _take(self) -> tuple[list[VisibilityChange], list[str]]:
        """Wait for updates to send, and return them. The result is empty only after `close`.

        If there's more than one batch of deletes, only full batches are returned, and the rest wait for the next call.
        """
        with self._turn, self._changed:
            self._changed.wait_for(lambda: self._deletes or self._changes or self._closed)
            self._changed.wait_for(self._urgent, timeout=self._linger)
            count = len(self._deletes)
            if count > SQS_MAX_BATCH_ENTRIES:
                count -= count % SQS_MAX_BATCH_ENTRIES
            deletes = self._deletes[:count]
            del self._deletes[:count]
            changes = self._changes
            self._changes = []
            self._awaited = self._awaited and bool(self._deletes)
            self._sending += bool(deletes or changes)
            return changes, deletes

    def _urgent(self) -> bool:
        return bool(self._changes) or self._awaited or self._closed or len(self._deletes) >= SQS_MAX_BATCH_ENTRIES

    def _delete(self, left: list[str]) -> None:
        for number in range(DELETE_ROUNDS):
            if number:
                self._pause(0.2 * 2**number)
            left = self._queue.delete_batch(self._queue_url, left)
            if not left:
                return
        text = "processed messages were not deleted; they are delivered again"
        self._telemetry.log("warning", text, failed=len(left))


class Receiver:
    """Receives as many messages as the worker has room for. Several threads can call `run`.

    They take turns waiting for free capacity, but poll the queue concurrently.
    """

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
