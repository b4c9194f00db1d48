"""Decides whether a message that a command has sent has failed since.

The state ``FAILED`` doesn't settle that, because the consumer also writes it whenever it releases a lease.
"""

from dataclasses import dataclass
from typing import Final

from claim_check.errors import WAITING, ErrorCode, WorkerStopped
from claim_check.inbox import InboxRow, Status

_RELEASES: Final = frozenset({ErrorCode.HANDLER_CRASHED, WorkerStopped.code})
"""Codes that are written without using an attempt: a message waits to run alone after a crash, or its worker stops."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Baseline:
    attempts: int = 0
    items: int = 0

    def is_new_failure(self, code: str | None, *, attempts: int, items: int) -> bool:
        if code == WAITING:
            return attempts > self.attempts
        has_advanced = items != self.items  # a load's progress resets the attempts, so they can't rule a failure out
        return code not in _RELEASES or has_advanced or attempts > self.attempts


@dataclass(slots=True, kw_only=True)
class CrashWatch:
    """Notices that a message that ``had_crashed`` has crashed again. A crash writes nothing, except its lease.

    Leases are timed from when they're first seen, because the operator's clock may differ from the consumer's.
    """

    had_crashed: bool = False
    lease_seconds: float = 0.0
    _lease_until: float | None = None
    _runs_out_at: float = 0.0

    def has_failed_again(self, baseline: Baseline, row: InboxRow, *, now: float) -> bool:
        """Return whether a new lease has run out, or has already been followed by another. ``now`` is monotonic."""
        self.had_crashed |= row.last_error is not None and row.last_error.code == ErrorCode.HANDLER_CRASHED
        if not self.had_crashed or row.status is not Status.RUNNING:
            return False
        if row.lease_until != self._lease_until:
            seconds = row.lease_until - row.updated_at
            self._lease_until = row.lease_until
            self._runs_out_at = now + seconds
            self.lease_seconds = self.lease_seconds or seconds
        return now > self._runs_out_at or row.attempts > baseline.attempts + 1


def has_failed_since(baseline: Baseline, row: InboxRow) -> bool:
    code = None if row.last_error is None else row.last_error.code
    if not row.awaits_retry or row.status is Status.PAUSED or code == ErrorCode.UNAVAILABLE:
        return False
    return baseline.is_new_failure(code, attempts=row.attempts, items=row.position.items)
