"""Remembers a transaction's calls that failed because of an outage, in case the handler catches the error."""

from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from typing import Final

from claim_check.errors import CommitFailed, ConsumeError, DeadlineExceeded, LostLease, Unavailable
from claim_check.handler.commit import LostRace
from claim_check.payloads.room import StartOver

_CAUGHT_OUTAGE: Final = (
    "{} failed during an outage, and the error was caught, so nothing was committed. "
    "Fix: catch only the errors that you expect"
)
_CAUGHT_DENIAL: Final = "an error was caught, so nothing was committed: {}"


class Outages:
    """Tracks calls in a transaction that failed because of an outage or denied access.

    A recorded failure prevents the commit, even if the handler caught the error. If the same call succeeds later,
    that may be a retry, or the next row's call after a row was skipped, so the handler is called again at once.
    """

    def __init__(self) -> None:
        self._calls: dict[tuple[str, Hashable], str | None] = {}
        """The error message for each call that was denied, or None if the call failed because of an outage."""
        self._doubtful_call: str | None = None

    @contextmanager
    def watching(
        self, call: str, subject: Hashable, *outages: type[Exception], invites_retry: bool = False
    ) -> Iterator[None]:
        """Record a failure in this tracker if the ``with`` block raises one of the ``outages`` exceptions.

        ``call`` names the operation, such as ``"tx.get()"``. ``subject`` identifies what the operation acts on, such as
        a DynamoDB item. ``invites_retry`` marks an operation that's documented to allow the commit once it's repeated.
        """
        if (call, subject) in self._calls and not invites_retry:
            self._doubtful_call = call
        self._calls.pop((call, subject), None)
        try:
            yield
        except outages:
            self._calls[call, subject] = None
            raise

    def note_denial(self, call: str, subject: Hashable, error: CommitFailed) -> None:
        """Record that a call failed because of a permission or table problem, which would affect every item."""
        self._calls[call, subject] = str(error)

    def check(self, *, can_repeat: bool = True) -> None:
        """Raise if a call hit an outage or was denied, because the writes that depended on it are missing.

        If each failed call succeeded later, raise `LostRace` to call the handler again. If ``can_repeat`` is false, the
        transaction may then commit instead.
        """
        if not self._calls:
            if self._doubtful_call and can_repeat:
                raise LostRace(Unavailable(_CAUGHT_OUTAGE.format(self._doubtful_call)))
            return
        (call, _), denial = next(iter(self._calls.items()))
        if denial is None:
            raise Unavailable(_CAUGHT_OUTAGE.format(call))
        raise CommitFailed(_CAUGHT_DENIAL.format(denial))


def is_interruption(error: BaseException) -> bool:
    """Whether an error comes from the consumer or the infrastructure, rather than from the data being processed."""
    is_refunded = isinstance(error, ConsumeError) and error.refunded
    return is_refunded or isinstance(error, LostLease | DeadlineExceeded | StartOver)
