"""Interrupts a handler's loads in the two ways that occur in production: a transaction conflict and a shutdown."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from claim_check.handler.call_loop import Paused
from claim_check.handler.loads.loads import SimulatedConflict
from claim_check.handler.loads.progress import Progress
from claim_check.inbox import Position
from claim_check.inbox.store import WriteRefused

DEFAULT_INTERRUPTIONS: Final = 20


@contextmanager
def interrupting(transaction: Any, progress: Progress) -> Iterator[None]:
    """Interrupt a handler's resumable loads after items 1, 2, 4, and so on, and again after the last item.

    Each interruption ends the handler call. The load resumes when the message is redelivered.
    """
    interruptions = _Interruptions(transaction, progress)
    progress.advance = interruptions.advance
    transaction.load = interruptions.load
    progress.has_failed_before = True  # makes a load start with a batch of one item
    try:
        yield
    finally:
        progress.deadline.stopping = False


class _Interruptions:
    def __init__(self, transaction: Any, progress: Progress) -> None:
        self._progress = progress
        self._commit = progress.advance
        self._load = transaction.load
        self._is_first_batch = False
        self._items_before = 0
        """The total number of items in the handler's earlier loads."""

    def load(self, *arguments: object, **options: object) -> int:
        """Run a load, and then raise `Paused` if the load made progress.

        `Paused` ends the handler call, and the message is delivered again. The code after the load therefore runs in a
        new handler call, which exposes any reliance on in-memory state.
        """
        self._is_first_batch = True
        items: int = self._load(*arguments, **options)
        self._items_before += items
        if self._progress.has_advanced:
            self._progress.failure = Paused("resumes after the load")
            raise self._progress.failure
        return items

    def advance(self, writes: object, position: Position) -> WriteRefused | None:
        """Commit a batch of a load, and simulate conflicts and shutdowns.

        The load's first batch in each handler call fails with a conflict, so that the batch is repeated. This exposes
        an ``apply`` function that keeps in-memory state from a batch that was never committed.

        Later batches are committed. The load is asked to pause whenever its number of committed items has doubled:
        after 1, 2, 4, and so on.
        """
        if self._is_first_batch:
            self._is_first_batch = False
            raise SimulatedConflict("the test repeats the first batch")
        refused = self._commit(writes, position)
        if refused is None and self._has_doubled(position):
            self._progress.deadline.stopping = True
        return refused

    def _has_doubled(self, position: Position) -> bool:
        committed_earlier = self._progress.start.items - self._items_before
        return position.items - self._items_before >= max(1, 2 * committed_earlier)
