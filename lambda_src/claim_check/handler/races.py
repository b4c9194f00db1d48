"""Distinguishes a handler's own errors from races with other writers, and from interruptions."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from claim_check.errors import CommitFailed, ConsumeError, DeadlineExceeded, LostLease
from claim_check.payloads.room import StartOver

if TYPE_CHECKING:
    from claim_check.inbox import HandlerTransaction

MAX_CALLS: Final = 20
"""The most times that a handler is called in one attempt if it keeps losing races."""

_REFUNDED_FAILURES: Final = 10
"""How often a message can lose to other writers without using an attempt. Their backoffs add up to over 15 minutes.

There has to be a limit, because a handler that changes the item through its own client looks the same, and never wins.
"""

_TORN_READS: Final = (
    "the handler raised an error, but the items it read with tx.get() kept changing on every call. Fix: put the "
    "messages that change these items into one FIFO group. Changing a deployed queue to FIFO replaces it and its DLQ"
)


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


class RacingTransaction(ABC):
    """An optimistic transaction, which holds no locks and detects conflicting writers when it commits."""

    @abstractmethod
    def _error_of_refusal(self, index: int) -> Exception:
        """Return the error for a rejected write. It's a `LostRace` if calling the handler again may succeed."""

    @abstractmethod
    def _has_torn_reads(self) -> bool:
        """Whether the reads may be inconsistent, because another writer committed between them."""


def refunded_if_outraced(error: Exception, *, failures: int) -> Exception:
    """Return the error that fails an attempt. ``failures`` counts the message's deliveries that have failed."""
    if isinstance(error, ItemChanged) and failures <= _REFUNDED_FAILURES:
        return Outraced(f"this loss uses no attempt yet: {error}").with_traceback(error.__traceback__)
    return error


def is_interruption(error: BaseException) -> bool:
    """Whether an error comes from the consumer or the infrastructure, rather than from the data being processed."""
    is_refunded = isinstance(error, ConsumeError) and error.refunded
    return is_refunded or isinstance(error, LostLease | DeadlineExceeded | StartOver)


def error_of_refusal(transaction: HandlerTransaction, index: int) -> Exception:
    """Return the error to raise for the rejected write at ``index``."""
    if isinstance(transaction, RacingTransaction):
        return transaction._error_of_refusal(index)  # noqa: SLF001 - same module
    return transaction.refusal(index)


@contextmanager
def errors_of_consistent_reads(transaction: object) -> Iterator[None]:
    """Convert an error in the block to `LostRace` if inconsistent reads may have caused it."""
    try:
        yield
    except Exception as error:
        if is_interruption(error) or not isinstance(transaction, RacingTransaction):
            raise
        if transaction._has_torn_reads():  # noqa: SLF001 - same module
            raise LostRace(CommitFailed(_TORN_READS)) from error
        raise
