"""Retries a commit after conflicts, throttling, and lost responses, and tells a lost race from a handler's own error.

Retrying is safe because every commit is conditional on the inbox row: once one request has succeeded, a repeat can't
apply the writes again. See docs/internals/protocol.md#at-the-commit.
"""

from collections.abc import Callable, Mapping
from typing import Final

from claim_check.errors import CommitFailed, ConsumeError, DeadlineExceeded, LostLease, TransactionLimit, Unavailable
from claim_check.payloads.room import StartOver
from claim_check.runtime import Deadline, Runtime, blocking_call
from claim_check.spec.backoff import Backoff
from claim_check.telemetry import span

_COMMIT_BACKOFF: Final = Backoff(base=0.1, cap=1.0)

_LOG_EVERY: Final = 64
"""How many failed commits pass between log lines, which is about a minute's worth. Early ones are logged more often."""

_COUNTED_FROM: Final = 4
"""Failed commits count toward the error metric from this one on. Brief conflicts are normal, and shouldn't alarm."""

_USUAL_CONFLICT_SECONDS: Final = 60
"""For this long, DynamoDB's conflicts aren't counted. They're routine when many processes update the same item."""

SAME_ITEM: Final = "writes with different keys are to the same item"
"""Part of a commit's error. A load avoids that error by splitting its batch, so one write then overwrites the other."""


class CommitUnavailable(CommitFailed):
    """The commit failed because of conflicts, throttling, or an outage. The attempt doesn't count."""

    refunded = True


class TransactionConflict(CommitUnavailable):
    """Another transaction changed the same rows. The handler can be called again within the same attempt."""

    may_be_from_heartbeat = False
    """Whether that transaction may have been the worker's own heartbeat, rather than another message's."""


class Deadlock(TransactionConflict):
    """Two transactions waited for each other's locks."""

    gave_way = False
    """Whether the library canceled this transaction because of other transactions' deadlocks."""


class EmptyKey(TransactionLimit):
    """A key attribute is None or empty. When a file's rows are being loaded, this means that the file is invalid."""


def commit[Answer](
    write: Callable[[], Answer], deadline: Deadline, runtime: Runtime, **log_fields: str | float | None
) -> Answer:
    """Call ``write`` until it stops raising `Unavailable`. Raise `CommitUnavailable` if time runs out first."""
    deadline.check()
    began = runtime.monotonic()
    failures = 0
    while True:
        try:
            with span("commit"), deadline.timeout_explained_by(_unanswered), blocking_call():
                return write()
        except Unavailable as error:
            failures += 1
            pause = _COMMIT_BACKOFF.pause(failures, runtime.random())
            if deadline.remaining() <= pause:
                raise CommitUnavailable(str(error)) from None
            is_conflict = error._aws_code == "TransactionConflict"  # noqa: SLF001 - not public API
            is_usual = is_conflict and runtime.monotonic() - began < _USUAL_CONFLICT_SECONDS
            report_repeat(error, failures, runtime, log_fields, is_usual=is_usual)
            with blocking_call():
                runtime.sleep(pause)


def _unanswered() -> CommitUnavailable:
    return CommitUnavailable("the database did not respond to the commit before the function's timeout")


def report_repeat(
    error: ConsumeError,
    failures: int,
    runtime: Runtime,
    log_fields: Mapping[str, str | float | None],
    *,
    is_usual: bool = False,
) -> None:
    """Log a commit that's repeated after ``failures`` failures in a row, and count it unless it ``is_usual``."""
    if failures.bit_count() == 1 or failures % _LOG_EVERY == 0:  # a worker can retry a commit for hours
        fix = ". Fix: sort the rows by key before you write them" if isinstance(error, Deadlock) else ""
        runtime.telemetry.log(
            "warning", f"the commit is repeated: {error}{fix}", errorCode=error.code, attempts=failures, **log_fields
        )
    if failures >= _COUNTED_FROM and not is_usual:
        runtime.telemetry.count(error.code)


# --- Races with other writers ---------------------------------------------------------------------------------------

MAX_CALLS: Final = 20
"""The most times that a handler is called in one attempt if it keeps losing races."""


class LostRace(Exception):
    """Another writer may have changed the data first. Nothing was committed, and calling the handler again may succeed.

    Attributes:
        error: The error that fails the attempt if the handler isn't called again.
        condition: The handler's write condition that failed. If it fails again in the next call of the handler,
            ``error`` is raised. The value is None when the cause was a change to an item that the handler read with
            ``tx.get``. Such a change is always a race.
    """

    def __init__(self, error: ConsumeError, *, condition: object = None) -> None:
        super().__init__()
        self.error = error
        self.condition = condition


class ItemChanged(CommitFailed):
    """An item changed between ``tx.get`` and the commit."""


class Outraced(CommitFailed):
    """Other writers changed the handler's data first. The attempt doesn't count, but this isn't an outage."""

    refunded = True


class NoTimeAfterRace(Outraced):
    """Another writer may have changed the handler's data first, and there's no time to call the handler again."""


def is_interruption(error: BaseException) -> bool:
    """Whether an error comes from the consumer or the infrastructure, rather than from the data being processed."""
    is_refunded = isinstance(error, ConsumeError) and error.refunded
    return is_refunded or isinstance(error, LostLease | DeadlineExceeded | StartOver)
