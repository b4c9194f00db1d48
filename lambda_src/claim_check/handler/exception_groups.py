"""Chooses the member that an exception group counts as, so that `asyncio.TaskGroup` doesn't hide an error's type."""

from __future__ import annotations

import math

from claim_check.errors import ConsumeError, LostLease, RetryLater
from claim_check.handler.duplicate_events import StagedAgain
from claim_check.payloads.room import StartOver


def deciding_error(error: Exception) -> Exception:
    """Return the member of an exception group that gives the message the most chances, or the first of several such.

    The other members may be consequences of that error. If they aren't, they're raised again once it's gone. A group
    that is itself a `ConsumeError` says how to treat it, so it's returned unchanged, like any other error.
    """
    if isinstance(error, ExceptionGroup) and not isinstance(error, ConsumeError):
        return max(map(deciding_error, error.exceptions), key=_leniency)
    return error


def _leniency(error: Exception) -> tuple[bool, bool, float, float]:
    is_failure = not isinstance(error, StartOver | StagedAgain | LostLease)
    is_refunded = isinstance(error, ConsumeError) and error.refunded
    delay = error.seconds if isinstance(error, RetryLater) else None
    return not is_failure, is_refunded, _attempts_allowed(error), delay or 0


def _attempts_allowed(error: Exception) -> float:
    if not isinstance(error, ConsumeError):
        return math.inf
    if error.permanent:
        return 0
    return error.attempt_limit or math.inf
