"""What the rows and metrics of a consumer mean. Nothing here reads AWS."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import zip_longest
from typing import TYPE_CHECKING, Final

from claim_check_ops.status.metrics import AGE, DELETED, IN_FLIGHT, VISIBLE, WINDOW

if TYPE_CHECKING:
    from claim_check.consume.inbox import InboxRow

_QUIET_MINUTES: Final = 3
"""If messages have waited for so many reported minutes and none has left their queue, its consumer is not working."""


def is_stalled(metrics: Mapping[str, Sequence[float]], rows: Sequence[InboxRow], now: float) -> bool:
    """Whether messages have waited for a while, and none was completed; ``rows`` are the unfinished ones.

    A lease is a sign of life. A message that has just arrived is no problem, nor are retries of the last minutes.
    """
    if not metrics or any(metrics[DELETED][-_QUIET_MINUTES:]):
        return False
    if any(row.state != "FAILED" and row.lease_until > now for row in rows):
        return False
    if any(now - row.first_seen_at >= WINDOW.total_seconds() for row in rows):
        return True
    if not rows and any(age >= 60 * _QUIET_MINUTES for age in metrics[AGE][-1:]):
        return True
    depths = [sum(minute) for minute in zip_longest(metrics[VISIBLE], metrics[IN_FLIGHT], fillvalue=0)]
    return len(depths) >= _QUIET_MINUTES and min(depths[-_QUIET_MINUTES:]) > len(rows)
