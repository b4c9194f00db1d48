"""Tracks errors that a handler caught or never saw.

Most of these errors prevent the commit. The others are only logged.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Hashable, Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final

from claim_check.errors import AlreadyStaged, CommitFailed, InvalidSetting, TransactionLimit, Unavailable

if TYPE_CHECKING:
    from claim_check.telemetry import Telemetry

_WITH_OTHER_WRITES: Final = (
    "{} was staged before, and the handler also writes or loads, which could be applied twice. "
    "Fix: catch AlreadyStaged around outbox.stage(). Put the writes that belong to the event after stage() in the try "
    "block, and those that must be committed in any case outside of it"
)
_CAUGHT_OUTAGE: Final = (
    "{} failed during an outage, and the error was caught, so nothing was committed. "
    "Fix: catch only the errors that you expect"
)
_CAUGHT_DENIAL: Final = "an error was caught, so nothing was committed: {}"
_OTHER_PROCESS: Final = (
    "the transaction belongs to the process that forked this one, so this write would be lost. Fix: return the data "
    "to that process, and write it there"
)

LEFT_OUT: Final = "the commit is incomplete"
"""The start of the log line for a commit that left out some reads or writes. See `LeftOut`."""


class Outages:
    """Tracks a transaction's calls that failed because of an outage or denied access, until each call succeeds."""

    def __init__(self) -> None:
        self._calls: dict[tuple[str, Hashable], str | None] = {}
        """The error message for each call that was denied, or None if the call failed because of an outage."""

    @contextmanager
    def watching(self, call: str, subject: Hashable, *outages: type[Exception]) -> Iterator[None]:
        """Mark ``call`` as failed for ``subject`` if the ``with`` block raises one of the ``outages`` exceptions.

        Otherwise, clear any earlier failure of the same call and subject.
        """
        self._calls.pop((call, subject), None)
        try:
            yield
        except outages:
            self._calls[call, subject] = None
            raise

    def note_denial(self, call: str, subject: Hashable, error: CommitFailed) -> None:
        """Record that a call failed because of a permission or table problem, which would affect every item."""
        self._calls[call, subject] = str(error)

    def check(self) -> None:
        """Raise if any call is still marked as failed, because the writes that depended on it are missing.

        Raises:
            Unavailable: The first such call failed because of an outage.
            CommitFailed: The first such call was denied. This counts as an attempt, as if the error hadn't been caught.
        """
        if not self._calls:
            return
        (call, _), denial = next(iter(self._calls.items()))
        if denial is None:
            raise Unavailable(_CAUGHT_OUTAGE.format(call))
        raise CommitFailed(_CAUGHT_DENIAL.format(denial))


class LeftOut:
    """Tracks reads and writes that exceeded a transaction's limits.

    A handler may catch those errors on purpose, so they're logged but don't prevent the commit.
    """

    def __init__(self) -> None:
        self._writes: Counter[Hashable] = Counter()
        self._reads: set[Hashable] = set()
        self._errors: dict[Hashable, str] = {}

    @contextmanager
    def watching(self, item: Hashable, *, is_write: bool) -> Iterator[None]:
        """Record an item as left out if the ``with`` block raises `TransactionLimit` while reading or writing it."""
        try:
            yield
        except TransactionLimit as error:
            self._errors.setdefault(item, str(error))
            if is_write:
                self._writes[item] += 1
            else:
                self._reads.add(item)
            raise

    def settle(self, item: Hashable) -> None:
        """Stop counting an item as left out, because the handler has now written it."""
        if self._errors.pop(item, None) is not None:
            del self._writes[item]
            self._reads.discard(item)

    def describe(self) -> str | None:
        """Return a log message that contains no keys or values, or None if nothing was left out."""
        if not self._errors:
            return None
        counts = {"write": self._writes.total(), "read": len(self._reads)}
        calls = " and ".join(f"{count} {call}{'s' if count > 1 else ''}" for call, count in counts.items() if count)
        return (
            f"{LEFT_OUT}: it leaves out {calls}, because errors were caught or never seen, as when the results of "
            f"pool.map() aren't read. The first error: {next(iter(self._errors.values()))}"
        )


def outages_of(transaction: object) -> Outages:
    """Return a transaction's `Outages`.

    For an application's own database connection, return a new `Outages` object, which is never checked.
    """
    outages: Outages = getattr(transaction, "_outages", None) or Outages()
    return outages


def check_commit(transaction: Any, *, has_loaded: bool = False) -> None:
    """Raise if the handler swallowed an outage, or would commit other writes along with a duplicate outbox event."""
    outages_of(transaction).check()
    event_type = min(getattr(transaction, "_uncaught_duplicates", ()), default=None)
    if event_type is not None and (has_loaded or transaction._has_writes()):  # noqa: SLF001 - private to hide it from handlers
        raise duplicate_with_other_writes(event_type)


def duplicate_with_other_writes(event_type: str | None) -> AlreadyStaged:
    """Build the error for a handler that stages a duplicate event, doesn't catch the error, and makes other writes.

    ``event_type`` is None if the duplicate was skipped in an earlier batch of a load.
    """
    event = "an event of the load" if event_type is None else f"an event of type {event_type}"
    return AlreadyStaged(_WITH_OTHER_WRITES.format(event))


def report_left_out(transaction: object, telemetry: Telemetry, log_fields: Mapping[str, str | float | None]) -> None:
    """Log an error if a transaction was committed without some of its writes."""
    left_out: LeftOut | None = getattr(transaction, "_left_out", None)
    if left_out is not None and (text := left_out.describe()):
        telemetry.log("error", text, **log_fields)


def check_process(owner: int) -> None:
    """Raise if a forked process is using its parent's transaction. Call this before taking the transaction's locks."""
    if os.getpid() != owner:
        raise InvalidSetting(_OTHER_PROCESS)
