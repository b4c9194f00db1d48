"""The lease of a running attempt, which a worker's *heartbeat* thread extends until it's closed.

Each heartbeat updates the inbox row, which makes the attempt's own commit conflict under PostgreSQL's ``REPEATABLE
READ``. So after such a conflict, the repeat gets one long lease in advance, and runs without heartbeats.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

from claim_check.errors import ConsumeError, Unavailable
from claim_check.handler.commit import Deadlock, TransactionConflict
from claim_check.inbox import FailResult, Inbox, Lease, Position, WriteRefused
from claim_check.payloads.room import StartOver
from claim_check.runtime import Deadline, Runtime
lazy from claim_check.handler.transaction import BaseTransaction

_REPEAT_LEASE_FACTOR: Final = 2
"""A repeat's lease, as a multiple of the failed transaction's time. A longer one would delay recovery from a crash."""


class HeldLease:
    """Shares a lease between the attempt's thread and the heartbeats."""

    def __init__(self, inbox: Inbox, lease: Lease) -> None:
        self.has_conflicted = False  # whether any transaction under this lease has had a conflict
        self._inbox = inbox
        self._lease = lease
        self._is_closed = False  # stops the heartbeats, until a conflict or a committed batch needs them again
        self._failed_seconds: float | None = None  # None unless a heartbeat may have failed the last transaction
        self._lock = threading.Lock()

    @property
    def lease(self) -> Lease:
        """The current lease, which each heartbeat and each batch of a load replaces."""
        return self._lease

    @property
    def is_closed(self) -> bool:
        return self._is_closed

    @property
    def until(self) -> float:
        """When the lease expires, in seconds since the epoch."""
        return self._lease.row.lease_until

    @contextmanager
    def transaction(
        self, deadline: Deadline, end_reading: Callable[[], None], runtime: Runtime
    ) -> Iterator[BaseTransaction]:
        """Open `Inbox.transaction`, without heartbeats if one may have failed the previous transaction."""
        if self._failed_seconds is not None:  # only now, because the message may have waited for its turn
            needed = min(_REPEAT_LEASE_FACTOR * self._failed_seconds, deadline.remaining())
            with suppress(Unavailable):  # the repeat can still commit, unless another worker takes over
                self._extend_and_close(max(needed, self.until - runtime.now()))
        began = runtime.monotonic()
        lease = self._lease
        try:
            with self._inbox.transaction(deadline, end_reading) as transaction:
                yield transaction
        except TransactionConflict as conflict:
            self.has_conflicted = True
            conflict.may_be_from_heartbeat = self._lease is not lease and not isinstance(conflict, Deadlock)
            if conflict.may_be_from_heartbeat or self._is_closed:
                self._failed_seconds = runtime.monotonic() - began
                self._reopen()  # heartbeats continue until the repeat begins
            raise
        except StartOver:  # the handler is restarted, and may first wait for memory, so it needs heartbeats again
            if self._failed_seconds is not None:
                self._failed_seconds = None
                self._reopen()
            raise

    def advance(self, writes: Any, position: Position, *, receive_count: int = 0) -> WriteRefused | None:
        """Commit one batch of a load, like `Inbox.complete`. Heartbeats wait meanwhile, and resume if it succeeds."""
        with self._lock:
            result = self._inbox.advance(self._lease, writes, position, receive_count=receive_count)
            if isinstance(result, WriteRefused):
                return result
            self._lease = result
            self._is_closed = False
            self._failed_seconds = None
            return None

    def extend(self, seconds: float) -> None:
        """Call `Inbox.extend`, unless the lease is closed."""
        with self._lock:
            if not self._is_closed:
                self._lease = self._inbox.extend(self._lease, seconds=seconds)

    def _extend_and_close(self, seconds: float) -> None:
        """Call `Inbox.extend` even if the lease is closed, and stop the heartbeats, which would shorten it again."""
        with self._lock:
            self._is_closed = True
            self._lease = self._inbox.extend(self._lease, seconds=seconds)

    def _reopen(self) -> None:
        with self._lock:
            self._is_closed = False

    def close(self) -> Lease:
        """Stop further extensions, and return the lease as it was last written."""
        with self._lock:
            self._is_closed = True
            return self._lease

    def give_back(self, error: ConsumeError) -> FailResult:
        """Release the lease without counting the attempt. The result and errors are the same as for `Inbox.fail`."""
        return self._inbox.fail(self.close(), code=error.code, text=str(error), refund=True)
