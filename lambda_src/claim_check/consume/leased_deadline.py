"""The deadline for handling a message in a worker.

The deadline can be hours away, but the worker keeps the message only while heartbeats extend its lease.
"""

from __future__ import annotations

from collections.abc import Callable

from claim_check.runtime import Deadline, Runtime


class LeasedDeadline(Deadline):
    """A deadline that also tells a transaction how long it may hold locks after its worker's last heartbeat.

    Attributes:
        lease_seconds: How long after the last heartbeat another worker may take over the message.
        keep_alive: Called from another thread on every heartbeat. An open SQL transaction sets this to a function that
            pings the database, so that the server doesn't end the transaction for being idle. Aurora DSQL isn't pinged.
    """

    def __init__(self, runtime: Runtime, seconds: float, *, lease_seconds: float) -> None:
        super().__init__(runtime, seconds)
        self._latest = self._at
        self.lease_seconds = lease_seconds
        self.keep_alive: Callable[[], None] = lambda: None

    def reset(self) -> None:
        """Undo any call to `shorten`, and restore the original deadline.

        The worker shortens the deadline when it starts to process a message. If the worker then postpones the message,
        it calls this method, so that the wait doesn't use up the handler's time limit.
        """
        self._at = self._latest
