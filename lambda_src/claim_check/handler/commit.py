"""Retries a commit until the database responds, and defines the errors that a commit can end in.

A request that timed out may still have committed. Repeating it is safe, because every commit requires the inbox row to
be ``IN_PROGRESS`` with the attempt's token, and a success changes one of the two. The final commit sets the row to
``COMPLETED``. A batch of a load leaves it ``IN_PROGRESS``, but appends its position to the token.

What follows a failure depends on its error. An indented error is a subclass, and *refunded* means that the attempt
doesn't count toward ``max_attempts``::

    Unavailable                  `commit` repeats the request, without calling the handler again
    LostRace                     `CallLoop` calls the handler again, because its data may be stale
    LostLease                    This delivery stops, because another one has taken over the event
    CommitFailed                 The attempt fails
        CommitUnavailable        The attempt fails, and is refunded
            TransactionConflict  `CallLoop` calls the handler again, as for `LostRace`, but in PostgreSQL
                Deadlock         The same
        ItemChanged              The attempt fails, because `CallLoop` has lost too many races
        Outraced                 The attempt fails, and is refunded. It's `ItemChanged` in the first ten deliveries
            NoTimeAfterRace      The attempt fails, and is refunded
"""

from collections.abc import Callable, Mapping
from typing import Final

from claim_check.errors import CommitFailed, ConsumeError, TransactionLimit, Unavailable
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


def commit[Result](
    write: Callable[[], Result], deadline: Deadline, runtime: Runtime, **log_fields: str | float | None
) -> Result:
    """Call ``write`` until it stops raising `Unavailable`. Raise `CommitUnavailable` if time runs out first."""
    deadline.check()  # a handler that overran its deadline may already have been reported as failed
    began = runtime.monotonic()
    failures = 0
    while True:
        try:
            # `blocking_call` lets other messages' async handlers run while this thread waits.
            with span("commit"), deadline.timeout_explained_by(_no_response), blocking_call():
                return write()
        except Unavailable as error:
            failures += 1
            delay = _COMMIT_BACKOFF.pause(failures, runtime.random())
            if deadline.remaining() <= delay:
                raise CommitUnavailable(str(error)) from None
            # DynamoDB's code means only that an item was busy. Our class of that name is for PostgreSQL's rollbacks.
            is_conflict = error._aws_code == "TransactionConflict"  # noqa: SLF001 - not public API
            is_usual = is_conflict and runtime.monotonic() - began < _USUAL_CONFLICT_SECONDS
            report_repeat(error, failures, runtime, log_fields, is_usual=is_usual)
            with blocking_call():
                runtime.sleep(delay)


def _no_response() -> CommitUnavailable:
    """Return the error to report if Lambda times out during a commit, so that the handler isn't blamed."""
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
    if failures.bit_count() == 1 or failures % _LOG_EVERY == 0:  # 1, 2, 4, 8, ...: a worker can retry for hours
        fix = ". Fix: sort the rows by key before you write them" if isinstance(error, Deadlock) else ""
        runtime.telemetry.log(
            "warning", f"the commit is repeated: {error}{fix}", errorCode=error.code, attempts=failures, **log_fields
        )
    if failures >= _COUNTED_FROM and not is_usual:
        runtime.telemetry.count(error.code)


class CommitUnavailable(CommitFailed):
    """The commit failed because of conflicts, throttling, or an outage. The attempt doesn't count."""

    refunded = True


class TransactionConflict(CommitUnavailable):
    """PostgreSQL rolled the transaction back, because another one changed the same rows."""

    may_be_from_heartbeat = False
    """Whether the other one may have been this worker's own renewal of its lease, rather than another message's."""


class Deadlock(TransactionConflict):
    """Two transactions waited for each other's locks."""

    gave_way = False
    """Whether the library canceled this transaction because of other transactions' deadlocks."""


class LostRace(Exception):
    """Another writer may have changed the data first. Nothing was committed, and calling the handler again may succeed.

    Attributes:
        error: The error that fails the attempt if the handler isn't called again.
        condition: The handler's write condition that failed, or None if an item changed after ``tx.get``. A condition
            that fails twice in a row is simply false, so ``error`` is then raised.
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


class EmptyKey(TransactionLimit):
    """A key attribute is None or empty. When a file's rows are being loaded, this means that the file is invalid."""
