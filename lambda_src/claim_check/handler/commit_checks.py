"""Tracks errors from a transaction's reads and writes, in case the handler doesn't let them propagate.

A handler may catch such an error, or the error may be raised in a thread whose result the handler never reads. The
recorded errors prevent the commit.
"""

from __future__ import annotations

import os
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final, NoReturn

from claim_check.errors import CommitFailed, InvalidSetting, Unavailable
from claim_check.handler.commit import LostRace

_REFUSAL: Final = "_first_refusal"

_CAUGHT_OUTAGE: Final = (
    "{} failed during an outage, and the error was caught, so nothing was committed. "
    "Fix: catch only the errors that you expect"
)
_CAUGHT_DENIAL: Final = "an error was caught, so nothing was committed: {}"
_OTHER_PROCESS: Final = (
    "the transaction belongs to the process that forked this one, so this write would be lost. Fix: return the data "
    "to that process, and write it there"
)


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


_current: Final[ContextVar[object]] = ContextVar("the transaction of a handler", default=None)


def current_transaction() -> object:
    """Return the transaction of the running handler or ``apply`` function, or None."""
    return _current.get()


def refuse(error: Exception, transaction: object = None) -> NoReturn:
    """Raise an error, and record it so that the transaction fails even if the application catches it.

    By default, that's the transaction of the running handler or ``apply`` function. Without one, this only raises.
    """
    transaction = transaction or _current.get()
    if transaction is not None:
        vars(transaction).setdefault(_REFUSAL, error)
    raise error


def check_refusals(transaction: object) -> None:
    if (error := vars(transaction).get(_REFUSAL)) is not None:
        raise error


@contextmanager
def recording_refusals(transaction: object) -> Iterator[None]:
    """Make a transaction the default for `refuse` in this block, and raise any refusal that the block swallows.

    Any other object, such as a decoder's argument, leaves the default as it is.
    """
    if not hasattr(transaction, "_outages"):
        yield
        return
    token = _current.set(transaction)
    try:
        yield
    finally:
        _current.reset(token)
    check_refusals(transaction)


def outages_of(transaction: object) -> Outages:
    """Return a transaction's `Outages`, or a throwaway for an application's own connection, which has none."""
    outages: Outages = getattr(transaction, "_outages", None) or Outages()
    return outages


def check_commit(transaction: object) -> None:
    """Raise if a handler's transaction isn't safe to commit, because it swallowed a refusal, an outage, or a denial."""
    check_refusals(transaction)
    outages_of(transaction).check()


def check_process(owner: int) -> None:
    """Raise if a forked process is using its parent's transaction. Call this before taking the transaction's locks."""
    if os.getpid() != owner:
        raise InvalidSetting(_OTHER_PROCESS)
