"""Decides whether a message that a command has sent has failed since.

The state ``FAILED`` doesn't settle that, because the consumer also writes it whenever it releases a lease.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from claim_check.consume.inbox.rows import PAUSED
from claim_check.errors import ErrorCode, WorkerStopped

if TYPE_CHECKING:
    from claim_check.consume.inbox import InboxRow

_INTERRUPTIONS: Final = frozenset({PAUSED, ErrorCode.UNAVAILABLE, WorkerStopped.code})


def has_failed_again(row: InboxRow, *, earlier_attempts: int) -> bool:
    """Whether a message awaits a retry after a new failure. ``earlier_attempts`` is the row's count at the send."""
    if row.state != "FAILED" or row.last_code in _INTERRUPTIONS:
        return False
    return not is_set_aside_untried(row, earlier_attempts=earlier_attempts)


def is_set_aside_untried(row: InboxRow, *, earlier_attempts: int) -> bool:
    """Whether a message is waiting to run alone because of a crash from before the send."""
    return row.state == "FAILED" and row.last_code == ErrorCode.HANDLER_CRASHED and row.attempts == earlier_attempts
