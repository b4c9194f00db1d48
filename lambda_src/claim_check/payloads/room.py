"""The interface for reserving the memory and temporary storage that a payload needs."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from claim_check.errors import ConsumeError


class Amount(NamedTuple):
    """An amount of memory and of temporary storage, in bytes."""

    memory: int = 0
    disk: int = 0

    def at_least(self, other: Amount) -> Amount:
        """Return the field-by-field maximum of two amounts."""
        return Amount(max(self.memory, other.memory), max(self.disk, other.disk))

    def at_most(self, other: Amount) -> Amount:
        """Return the field-by-field minimum of two amounts."""
        return Amount(min(self.memory, other.memory), min(self.disk, other.disk))


class StartOver(ConsumeError):
    """Raised to abort a handler and call it again once its payload is ready.

    This happens in two cases. In the first, waiting for memory or disk space could deadlock. In the second, the payload
    would have to be downloaded while a SQL transaction is open. The consumer rolls back, and reserves the space or
    downloads the payload. Then it calls the handler again in the same attempt.

    Attributes:
        spooled: Whether the payload must be in a temporary file before the handler is called again.
    """

    def __init__(self, *, spooled: bool = False) -> None:
        super().__init__("the handler is called again when its payload is ready; do not catch this error")
        self.spooled = spooled

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (), vars(self)


class Room:
    """An unlimited budget of memory and disk space. Consumers use `claim_check.consume.permits.Permit` instead."""

    concurrency = 1

    def check(self, need: Amount) -> None:
        """Raise `PayloadTooLarge` if ``need`` exceeds the consumer's total budget of memory or temporary storage."""

    def hold(self, need: Amount, *, before_waiting: Callable[[], None]) -> None:
        """Reserve memory and temporary storage for a payload, waiting until enough of both is free.

        ``need`` is the payload's new total, not an increment, and is capped at the consumer's total budget. If waiting
        is necessary, ``before_waiting`` is called first. That callback can raise `StartOver` to avoid the wait.
        """
