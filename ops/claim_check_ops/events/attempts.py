"""Decides whether a message that a command has sent has failed since.

The state ``FAILED`` doesn't settle that, because the consumer also writes it whenever it releases a lease.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from claim_check.consume.inbox.rows import PAUSED
from claim_check.errors import ErrorCode, WorkerStopped

if TYPE_CHECKING:
    from claim_check.consume.inbox import InboxRow


@dataclass(frozen=True, slots=True, kw_only=True)
class Baseline:
    """An event's used attempts and committed items at the time of the send."""

    attempts: int = 0
    items: int = 0

    def is_new_failure(self, code: str | None, *, attempts: int, items: int) -> bool:
        """Whether an event that awaits a retry, with this code and these counts, has failed since the send."""
        has_advanced = items != self.items  # a load's progress clears both the code and the attempts
        if code == ErrorCode.HANDLER_CRASHED:  # after an earlier crash, a message first waits to run alone
            return has_advanced or attempts > self.attempts
        if code == WorkerStopped.code:  # that uses no attempt, but overwrites the code of any failure before it
            return attempts > (0 if has_advanced else self.attempts)
        return True


def has_failed_since(baseline: Baseline, row: InboxRow) -> bool:
    """Whether a row awaits a retry after a new failure, other than an outage."""
    if row.state != "FAILED" or row.last_code in {PAUSED, ErrorCode.UNAVAILABLE}:
        return False
    return baseline.is_new_failure(row.last_code, attempts=row.attempts, items=row.position.items)
