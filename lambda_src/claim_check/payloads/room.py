"""The interface for reserving the memory, temporary storage, and paths that a payload needs."""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import NamedTuple
lazy from pathlib import Path

from claim_check.errors import ConsumeError
lazy from claim_check.payloads.download_note import DownloadNote


class Amount(NamedTuple):
    """An amount of memory and of temporary storage, in bytes."""

    memory: int = 0
    disk: int = 0

    def at_least(self, other: Amount) -> Amount:
        return Amount(max(self.memory, other.memory), max(self.disk, other.disk))

    def at_most(self, other: Amount) -> Amount:
        return Amount(min(self.memory, other.memory), min(self.disk, other.disk))


class StartOver(ConsumeError):
    """Raised to abort a handler and call it again in the same attempt.

    This happens if waiting for memory, disk space, or a path could deadlock, if another handler may have deleted the
    downloaded file, or if the payload would have to be downloaded while a SQL transaction is open. The consumer rolls
    back, and makes the reservation or downloads the payload.

    A load raises it too, after a conflict that may have left rolled-back writes in the handler's variables.

    Attributes:
        spooled: Whether the payload must be in a temporary file before the handler is called again.
    """

    def __init__(self, *, spooled: bool = False) -> None:
        super().__init__("the handler will be called again; do not catch this error")
        self.spooled = spooled

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (), vars(self)


class Paths:
    """The paths that a payload is saved to, if nobody competes for them. Consumers use `claim_check.sharing.paths`."""

    def reserve(self, path: Path, *, before_waiting: Callable[[], None]) -> None:
        """Reserve a path, waiting while another message has it. Raise `StartOver` if that takes too long."""

    def note_retry(self) -> None:
        """Record that the handler has caught `StartOver` and saves the payload again. That call won't commit."""

    def writing(self, path: Path) -> AbstractContextManager[None]:  # noqa: ARG002 - for the subclass
        """Mark a reserved file as incomplete until the block ends, and then record its version for `check`."""
        return nullcontext()

    def check(self) -> None:
        """Raise `StartOver` if another message's handler may have changed or deleted a saved file."""

    def remove(self, path: Path) -> None:
        """Delete an incomplete file, unless another message has taken over its path."""
        path.unlink(missing_ok=True)


class Room:
    """An unlimited budget of memory and disk space. Consumers use `claim_check.sharing.permits.Permit` instead."""

    concurrency = 1
    unshared_memory = 0
    """The bytes that a payload can reserve without keeping any other message waiting."""
    downloads: DownloadNote | None = None

    @property
    def paths(self) -> Paths:
        return Paths()

    def check(self, need: Amount, *, is_minimum: bool = False) -> None:
        """Raise `PayloadTooLarge` if ``need`` exceeds the consumer's total budget of memory or temporary storage.

        With ``is_minimum``, the payload may need much more memory than ``need``, so the error suggests no size.
        """

    def hold(self, need: Amount, *, before_waiting: Callable[[], None]) -> None:
        """Reserve memory and temporary storage for a payload, waiting until enough of both is free.

        ``need`` is the payload's new total, not an increment, and is capped at the consumer's total budget. If waiting
        is necessary, ``before_waiting`` is called first. That callback can raise `StartOver` to avoid the wait.
        """
