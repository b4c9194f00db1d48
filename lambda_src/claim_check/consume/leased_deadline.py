"""The deadline of a message in a worker: it can be hours away, but counts only while the heartbeat continues."""

from __future__ import annotations

from collections.abc import Callable

from claim_check.runtime import Deadline, Runtime


class LeasedDeadline(Deadline):
    """Tells a transaction how long its locks may outlast the heartbeat of its worker.

    Attributes:
        lease_seconds: Time without a heartbeat after which another worker may take the message.
        keep_alive: Called at each heartbeat, from another thread. A transaction with locks replaces it.
    """

    def __init__(self, runtime: Runtime, seconds: float, *, lease_seconds: float) -> None:
        super().__init__(runtime, seconds)
        self._latest = self._at
        self.lease_seconds = lease_seconds
        self.keep_alive: Callable[[], None] = lambda: None

    def reset(self) -> None:
        """Undo `shorten`, for a message that has to wait again."""
        self._at = self._latest
