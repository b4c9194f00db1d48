"""The base class of the transactions that handlers receive, and what loads and the outbox keep track of in them."""

from __future__ import annotations

import threading
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any, Final, Self, TypeVar

from claim_check.errors import AlreadyStaged, InvalidSetting, PermanentError
from claim_check.handler.commit_checks import check_commit, current_transaction, outages_of
from claim_check.handler.frameworks.decorators import check_write

if TYPE_CHECKING:
    from claim_check.handler.loads.loads import Loads
    from claim_check.handler.progress import Progress
    from claim_check.sharing.turns import Turn

_Item = TypeVar("_Item")

_NO_INBOX_ROW: Final = (
    "a load needs an event's inbox row, which this transaction does not have. Fix: call it from a pipeline or "
    "worker handler; to load files from a bucket, use pipeline.load_from() instead of S3Ingest"
)
_NESTED: Final = "tx.load() was called inside another load's apply function. Fix: call it in the handler itself"
_OUTER_TRANSACTION: Final = (
    "the handler's transaction was used while tx.load() was applying a batch. Fix: use only the tx that "
    "apply(batch, tx) receives, and create cursors and sessions from it"
)


class HandlerCall:
    """One call of a consumer's handler, which its transaction and those of its loads' batches share.

    Attributes:
        is_rerun: Whether an operator reopened the event after it was completed.
        transaction: The handler's own transaction.
        attached: The transaction that is being written to: the handler's own, or that of a load's batch.
    """

    def __init__(self, turn: Turn, new_progress: Callable[[], Progress], *, is_resumed: bool, is_rerun: bool) -> None:
        self.turn = turn
        self.is_rerun = is_rerun
        self.message: object = None
        self.transaction: object = None
        self.attached: object = None
        self._new_progress = new_progress
        self._is_resumed = is_resumed
        self._progress: Progress | None = None
        self._lock = threading.Lock()

    @property
    def progress(self) -> Progress:
        """The state of the call's loads. Most handlers have none, and never build it."""
        with self._lock:
            self._progress = self._progress or self._new_progress()
            return self._progress

    @property
    def place(self) -> str | None:
        return None if self._progress is None else self._progress.place

    def run(self, handler: Callable[..., object], message: object, transaction: Any) -> None:
        """Call the handler, and raise if its transaction isn't safe to commit."""
        if self._is_resumed:
            self.progress.check_start()
        self.message = message
        self.transaction = transaction
        self.attach(transaction)
        try:
            handler(message, transaction)
        except Exception as error:
            if self._progress is not None:
                self._progress.finish(error)
            if isinstance(error, PermanentError):  # the handler may have mistaken an outage for a bad row
                outages_of(transaction).check()
            raise
        if self._progress is not None:
            self._progress.finish(None)
        check_commit(transaction)

    def attach(self, transaction: BaseTransaction) -> None:
        """Make ``transaction`` the one that the handler is currently writing to."""
        transaction._call = self  # noqa: SLF001 - private to hide it from handlers
        self.attached = transaction


class BaseTransaction(ABC):
    """The base class of each store's transaction. Its private members are used by ``tx.load``."""

    _call: HandlerCall | None = None
    """The call that the transaction belongs to, or None if it has no inbox row."""

    _loads: Loads | None = None
    """Runs the handler's ``tx.load`` calls. It's None until the first one."""

    _batch_items = 0
    """The number of items in the load batch that this transaction is for, or 0 if it isn't for a batch."""

    _is_suspended = False
    """Whether a load is applying a batch in another transaction."""

    _has_done_work = False
    """Whether the outbox has raised `AlreadyStaged` in this transaction."""

    _staged_together: Sequence[Sequence[str | None]] = ()
    """See `note_staged_together`."""

    _is_standalone = False
    """Whether this transaction comes from ``outbox.transaction()``, rather than being passed to a handler."""

    @property
    def _progress(self) -> Progress | None:
        return None if self._call is None else self._call.progress

    def load(
        self, items: Iterable[_Item], apply: Callable[[list[_Item], Self], object], size: int | None = None
    ) -> int:
        """Write any number of items in batches, committing each item exactly once.

        ::

            def save(orders: list[Order], tx: Transaction) -> None:
                for order in orders:  # with PostgreSQL, write through tx.connection
                    tx.put(ORDERS, {"pk": f"{message.tenant_id}#{order.id}", "amount": order.amount})


            count = tx.load(message.rows(Order), save)

        Each call to ``apply`` gets its own transaction, which is committed together with the load's position when
        ``apply`` returns. After an interruption, your handler runs again and the load resumes after the last committed
        item. A batch that fails, is too large, or writes the same key twice is split and retried, so ``apply`` may see
        an item more than once. So is a batch whose loop ends early, or in which a caught error may have undone several
        items. ``apply`` must therefore not remember what it has written, or keep a total in a variable.

        Several loads in one handler share a position, so run them one after another, never nested or in parallel.

        Before a load resumes, it checks the items against a digest of the committed ones. With ``rows()``, the digest
        covers the file's cells, so you can change the model during a load as long as it accepts the same rows. You can
        also change the `FileFormat`, as long as the committed rows keep their values and column names.

        With PostgreSQL, a query before the load or in the iterator holds a second connection while the load runs. Fetch
        its results in full, because a server-side cursor or ``stream()`` can't stay open.

        Args:
            items: Strings, numbers, bytes, dates, UUIDs, enums, dataclasses, or pydantic models, or lists, tuples,
                sets, and dicts of these. Every attempt must produce the same items in the same order.
            apply: Your function ``apply(batch, tx)``, which writes a list of items to the transaction it's given.
            size: The maximum number of items in a batch. By default, batches start with one item and grow until they
                fill a transaction or take about a second. It's safe to change this while loads are unfinished.

        Returns:
            The total number of items committed, including those from earlier attempts.

        Raises:
            InvalidSetting: The handler wrote or locked something before the load, or the items differ from an earlier
                attempt's.
            CommitFailed: ``apply`` writes less when it's called again with the same batch.
            Exception: Whatever ``apply`` raises for a batch of one item. The attempt fails even if you catch it,
                although you can raise an error of your own instead.
        """
        from claim_check.handler.loads.loads import Loads  # shortens the cold start of other handlers

        if self._call is None:
            raise InvalidSetting(_NO_INBOX_ROW)
        if self._batch_items:
            raise InvalidSetting(_NESTED)
        if self._loads is None:
            self._loads = Loads(self._call, self)
        check_write(self, self._loads.items, commits_itself=True)
        return self._loads.run(items, apply, size)

    @abstractmethod
    def end(self) -> object:
        """Close the transaction to further writes, and return the writes to commit. Only the library calls this."""

    def _apply_batch(self, batch: Self, apply: Callable[[list[_Item], Self], object], items: list[_Item]) -> None:
        """Call ``apply`` with the transaction ``batch``, and raise if that transaction isn't safe to commit."""
        call = self._call
        assert call is not None  # noqa: S101 - `load` has checked it
        call.attach(batch)
        batch._batch_items = len(items)
        self._is_suspended = True
        try:
            apply(items, batch)
        except PermanentError:  # `apply` may have mistaken an outage for a bad row
            outages_of(batch).check()
            raise
        finally:
            self._is_suspended = False
            call.attach(self)
            batch.end()
        if batch._has_done_work and batch._batch_items > 1:  # `apply` caught AlreadyStaged, and may have skipped items
            raise AlreadyStaged
        outages_of(batch).check()
        batch._check_flushed()
        self._check_flushed()
        if call.progress.failure is not None:  # it was raised in another thread, or `apply` caught it
            raise call.progress.failure

    def _check_not_suspended(self) -> None:
        if self._is_suspended and self._progress is not None:
            self._progress.failure = InvalidSetting(_OUTER_TRANSACTION)  # fails the attempt even if `apply` catches it
            raise self._progress.failure

    @abstractmethod
    def _end_reads(self) -> str | None:
        """Release any database resources that the handler's reads hold, so that a load can start.

        A load can't start if the handler has already done certain things in this transaction, such as writing. In that
        case, return a phrase such as ``written``, which completes the error "the handler has ... before tx.load()".
        Otherwise, return None.
        """

    def _check_flushed(self) -> None:  # noqa: B027 - only the PostgreSQL transaction overrides it
        """Raise if a library, such as an ORM, is holding writes that it hasn't flushed to this transaction."""

    def _may_lack_items(self) -> bool:
        """Whether ``apply`` has caught an error from the database that may have affected several items."""
        return False

    @abstractmethod
    def _count_writes(self) -> int:
        """Return the number of rows that a load's ``apply`` has tried to write."""

    @abstractmethod
    def _count_writes_by_table(self) -> Counter[str]:
        """Return that number for each table."""

    def _count_reads(self) -> int:
        """Return the number of rows that a load's ``apply`` has read."""
        return 0

    def _capacity(self, items: int) -> int | None:  # noqa: ARG002 - by default, there is no limit
        """Estimate how many items would fit in one transaction, given that ``items`` made this one. None is any."""
        return None


def repeats_completed_work(transaction: object) -> bool:
    """Whether this transaction's handler is repeating committed work, because an operator has rerun its event."""
    call = transaction._call if isinstance(transaction, BaseTransaction) else None  # noqa: SLF001 - same module
    return call is not None and call.is_rerun


def attached_transaction() -> object:
    """Return the transaction that the running handler is writing to, even in a thread that an earlier batch started."""
    transaction = current_transaction()
    call = transaction._call if isinstance(transaction, BaseTransaction) else None  # noqa: SLF001 - same module
    return transaction if call is None else call.attached


def note_standalone(transaction: object) -> None:
    """Mark a transaction as one that commits independently, even if it was opened inside a handler."""
    if isinstance(transaction, BaseTransaction):
        transaction._is_standalone = True  # noqa: SLF001 - same module


def is_batch_of_several(transaction: object) -> bool:
    """Return whether a transaction is that of a load's batch that can still be split."""
    return isinstance(transaction, BaseTransaction) and transaction._batch_items > 1  # noqa: SLF001 - same module


def note_staged_together(transaction: object, keys: Sequence[str | None]) -> None:
    """Record the outbox keys of one ``stage_many`` call, with None for an event that has no ID."""
    if isinstance(transaction, BaseTransaction) and len(keys) > 1:
        transaction._staged_together = (*transaction._staged_together, keys)  # noqa: SLF001 - same module


def staged_together(transaction: object) -> Sequence[Sequence[str | None]]:
    return getattr(transaction, "_staged_together", ())


def note_done_work(transaction: object) -> None:
    """Record that ``outbox.stage`` raised `AlreadyStaged` or `Conflict`.

    If a load's ``apply`` caught that, it may have missed the rest of its batch, so a batch of several items is split.
    """
    if isinstance(transaction, BaseTransaction):
        transaction._has_done_work = True  # noqa: SLF001 - same module
