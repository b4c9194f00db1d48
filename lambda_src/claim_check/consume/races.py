"""Calls a handler again after another writer has changed what it read, without using an attempt."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, TypeVar

from claim_check.backoff import Backoff
from claim_check.consume.progress import is_interruption
from claim_check.errors import CommitFailed, ConsumeError
from claim_check.runtime import Deadline, Runtime

if TYPE_CHECKING:
    from claim_check.consume.inbox import HandlerTransaction

MAX_CALLS: Final = 20
"""Calls of a handler in one attempt."""

_SHORTEST_CALL_SECONDS: Final = 0.02
_LONGEST_DELAY_IN_CALLS: Final = 4
_LONGEST_DELAY_SECONDS: Final = 1.0
"""The longest delay is the larger of these two."""

_TORN_READS: Final = (
    "the handler raised an error, but the items it read with tx.get() kept changing on every call. Fix: put the "
    "messages that change these items into one FIFO group"
)

_Result = TypeVar("_Result")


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


def repeat_lost_races(
    call: Callable[[], _Result], deadline: Deadline, runtime: Runtime, log_fields: Mapping[str, str | float | None]
) -> _Result:
    """Call a function until it does not raise `LostRace`, or raise the error of the last one."""
    calls = 0
    previous_condition = None
    while True:
        began = runtime.monotonic()
        try:
            return call()
        except LostRace as lost:
            race = lost
        calls += 1
        is_certain = race.condition is None
        if calls >= MAX_CALLS or (not is_certain and race.condition == previous_condition):
            raise race.error
        previous_condition = race.condition
        seconds = max(_SHORTEST_CALL_SECONDS, runtime.monotonic() - began)
        delay = _delay(calls, seconds, runtime.random())
        if deadline.stopping or deadline.remaining() <= delay + 2 * seconds:
            if is_certain:
                raise NoTimeAfterRace("an item changed after tx.get(), and no time is left to call the handler again")
            raise race.error
        runtime.telemetry.log("debug", "a condition failed; the handler is called again", attempts=calls, **log_fields)
        runtime.sleep(delay)


def _delay(calls: int, call_seconds: float, fraction: float) -> float:
    """Anything from zero to a ceiling, which spreads the losers over more time than one call takes."""
    cap = max(_LONGEST_DELAY_SECONDS, _LONGEST_DELAY_IN_CALLS * call_seconds)
    return fraction * Backoff(base=call_seconds, cap=cap).ceiling(calls)
