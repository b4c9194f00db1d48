"""Repeats a commit through conflicts and throttles, in DynamoDB and in PostgreSQL."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, TypeVar

from claim_check.errors import CommitFailed, ConsumeError, Unavailable
from claim_check.retry import Backoff
from claim_check.runtime import Deadline, Runtime
from claim_check.telemetry import Telemetry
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


def commit(
    write: Callable[[], _Answer], deadline: Deadline, runtime: Runtime, **log_fields: str | float | None
) -> _Answer:
    """Commit, repeating the same request through conflicts and throttles while there is time.

    Raises:
        CommitUnavailable: The table was not available before the deadline.
        DeadlineExceeded: No time was left to start.
    """
    deadline.check()

    def traced() -> _Answer:
        with span("commit"):
            return write()

    return repeat(traced, Unavailable, deadline, runtime, **log_fields)


def repeat(
    call: Callable[[], _Answer],
    temporary: type[ConsumeError],
    deadline: Deadline,
    runtime: Runtime,
    **log_fields: str | float | None,
) -> _Answer:
    """Call a function, and again while it raises ``temporary`` and there is time; then raise `CommitUnavailable`."""
    failures = 0
    while True:
        try:
            return call()
        except temporary as error:
            failures += 1
            pause = _COMMIT_BACKOFF.pause(failures, runtime.random())
            if deadline.remaining() <= pause:
                raise CommitUnavailable(str(error)) from None
            _report(error, failures, runtime.telemetry, log_fields)
            runtime.sleep(pause)


def _report(
    error: ConsumeError, failures: int, telemetry: Telemetry, log_fields: Mapping[str, str | float | None]
) -> None:
    """A worker can repeat a commit for hours before the attempt fails."""
    if failures.bit_count() == 1 or failures % _LOG_EVERY == 0:
        telemetry.log(
            "warning", f"the commit is repeated: {error}", errorCode=error.code, attempts=failures, **log_fields
        )
    if failures >= _COUNTED_FROM:
        telemetry.count(error.code)
