"""Repeats a commit through conflicts and throttles, in DynamoDB and in PostgreSQL."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, TypeVar

from claim_check.errors import CommitFailed, ConsumeError, TransactionLimit, Unavailable
from claim_check.retry import Backoff
from claim_check.runtime import Deadline, Runtime
from claim_check.telemetry.spans import span

_COMMIT_BACKOFF: Final = Backoff(base=0.1, cap=1.0)

_LOG_EVERY: Final = 64
"""Failures between two log lines, about a minute. The first ones are logged more often."""

_COUNTED_FROM: Final = 4
"""Failures from which each is counted as a metric: conflicts that pass at once are normal, and cause no alarm."""

_Answer = TypeVar("_Answer")


class CommitUnavailable(CommitFailed):
    """Conflicts or throttles lasted until the deadline. The attempt is refunded."""

    refunded = True


class TransactionConflict(CommitUnavailable):
    """Another transaction changed the same rows: the attempt can restart immediately."""


class Deadlock(TransactionConflict):
    """Two transactions waited for each other's locks."""


class EmptyKey(TransactionLimit):
    """A key attribute is None or empty. In a load of a file's rows, that is the file's fault."""


def commit(
    write: Callable[[], _Answer], deadline: Deadline, runtime: Runtime, **log_fields: str | float | None
) -> _Answer:
    """Commit, repeating the same request through conflicts and throttles while there is time.

    Raises:
        CommitUnavailable: The table was not available before the deadline.
        DeadlineExceeded: No time was left to start.
    """
    deadline.check()
    failures = 0
    while True:
        try:
            with span("commit"):
                return write()
        except Unavailable as error:
            failures += 1
            pause_after(error, failures, deadline, runtime, log_fields)


def pause_after(
    error: ConsumeError,
    failures: int,
    deadline: Deadline,
    runtime: Runtime,
    log_fields: Mapping[str, str | float | None],
) -> None:
    """Back off after so many conflicts or throttles, or raise `CommitUnavailable` if there is no time for that."""
    pause = _COMMIT_BACKOFF.pause(failures, runtime.random())
    if deadline.remaining() <= pause:
        raise CommitUnavailable(str(error)) from None
    if failures.bit_count() == 1 or failures % _LOG_EVERY == 0:  # a worker can repeat a commit for hours
        runtime.telemetry.log(
            "warning", f"the commit is repeated: {error}", errorCode=error.code, attempts=failures, **log_fields
        )
    if failures >= _COUNTED_FROM:
        runtime.telemetry.count(error.code)
    runtime.sleep(pause)
