"""Tells a race with another writer, and an interruption, from an error of the handler."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from claim_check.errors import CommitFailed, ConsumeError, DeadlineExceeded, LostLease
from claim_check.payloads.room import StartOver

if TYPE_CHECKING:
    from claim_check.consume.inbox import HandlerTransaction

MAX_CALLS: Final = 20
"""Calls of a handler in one attempt."""

_TORN_READS: Final = (
    "the handler raised an error, but the items it read with tx.get() kept changing on every call. Fix: put the "
    "messages that change these items into one FIFO group"
)


class LostRace(Exception):
    """Nothing was committed, and another call may read something else.

    Attributes:
        error: What the attempt fails with if no further call is made.
        condition: The handler's own condition that failed. It is a race only if the next call makes a different one.
            None if ``tx.get`` has shown that it is a race.
    """

    def __init__(self, error: ConsumeError, *, condition: object = None) -> None:
        super().__init__()
        self.error = error
        self.condition = condition


class NoTimeAfterRace(CommitFailed):
    """A race was lost, and there is no time for another call. The attempt is refunded."""

    refunded = True


class RacingTransaction(ABC):
    """A transaction that holds no locks, and learns at its commit that another writer was faster."""

    @abstractmethod
    def _error_of_refusal(self, index: int) -> Exception:
        """What to raise for a rejected write: a `LostRace` if another call of the handler may succeed."""

    @abstractmethod
    def _has_torn_reads(self) -> bool:
        """Whether the items that were read may never have been in that state at the same time."""


def is_interruption(error: BaseException) -> bool:
    """Whether an error comes from the consumer or the infrastructure, so that no item of a load is at fault."""
    is_refunded = isinstance(error, ConsumeError) and error.refunded
    return is_refunded or isinstance(error, LostLease | DeadlineExceeded | StartOver)


def error_of_refusal(transaction: HandlerTransaction, index: int) -> Exception:
    """What to raise for a rejected write."""
    if isinstance(transaction, RacingTransaction):
        return transaction._error_of_refusal(index)  # noqa: SLF001 - its module
    return transaction.refusal(index)


@contextmanager
def errors_of_consistent_reads(transaction: object) -> Iterator[None]:
    """Turn an error into a `LostRace` if the code in the block has read some items before a commit, and some after."""
    try:
        yield
    except Exception as error:
        if is_interruption(error) or not isinstance(transaction, RacingTransaction):
            raise
        if transaction._has_torn_reads():  # noqa: SLF001 - its module
            raise LostRace(CommitFailed(_TORN_READS)) from error
        raise
