"""The library's side of a transaction.

A handler's ``tx`` has only the documented methods. Everything else is in the `UnitOfWork` behind it, which `unit_of`
returns. Each store has a subclass, and a feature keeps its own state in `UnitOfWork.attachment`.

A handler may catch an error from ``tx``, or the error may be raised in a thread whose result nobody reads. So an error
that means a write is missing is also recorded in the unit, and prevents the commit. See `refuse` and `Outages`.
"""

import inspect
import os
import threading
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final, NoReturn, Protocol

from claim_check.errors import CommitFailed, InvalidSetting, PermanentError
from claim_check.handler.commit import LostRace
from claim_check.handler.outages import Outages, is_interruption
from claim_check.runtime import Deadline
from claim_check.serialization.refusals import running_units
lazy from claim_check.handler.loads.progress import Progress
lazy from claim_check.handler.message import Message
lazy from claim_check.sharing.turns import Turn

SAME_ITEM: Final = "writes with different keys are to the same item"
"""Text in a `CommitFailed`. A load that finds it splits its batch, so that the later write overwrites the earlier."""

_OUTER_TRANSACTION: Final = (
    "the handler's transaction was used while tx.load() was applying a batch. Fix: use only the tx that "
    "apply(batch, tx) receives, and create cursors and sessions from it"
)
_OTHER_PROCESS: Final = (
    "the transaction belongs to the process that forked this one, so this write would be lost. Fix: return the data "
    "to that process, and write it there"
)
_TORN_READS: Final = (
    "the handler raised an error, but the items it read with tx.get() kept changing on every call. Fix: put the "
    "messages that change these items into one FIFO group. Changing a deployed queue to FIFO replaces it and its DLQ"
)


class UnitOfWork(ABC):
    """The state of one transaction.

    Attributes:
        process: The ID of the process that opened it.
        call: The handler's call that it belongs to, or None if it has no inbox row.
        batch_items: The number of items, if it's for one batch of a load. Otherwise, 0.
        is_standalone: Whether the application opened it, rather than receiving it in a handler.
        has_ended: Whether it no longer accepts writes.
        has_met_duplicate: Whether a write raised an error because the same work was done before. Code that caught
            the error may have skipped the writes after it.
        first_refusal: The first error that `refuse` raised for it.
    """

    def __init__(self, deadline: Deadline) -> None:
        self.deadline = deadline
        self.process = os.getpid()
        self.call: HandlerCall | None = None
        self.batch_items = 0
        self.is_standalone = False
        self.has_ended = False
        self.has_met_duplicate = False
        self.first_refusal: Exception | None = None
        self.outages = Outages()
        self._attachments: dict[object, Any] = {}

    def attachment[State](self, kind: type[State]) -> State:
        """Return a feature's state for this transaction: one instance of ``kind``, which is created on first use."""
        if kind not in self._attachments:
            self._attachments.setdefault(kind, kind())  # another thread may get there first
        state: State = self._attachments[kind]
        return state

    # --- Committing -------------------------------------------------------------------------------------------------

    @abstractmethod
    def end(self) -> object:
        """Accept no more writes, and return what the store needs to commit them."""

    @abstractmethod
    def error_of_rejected_write(self, index: int) -> Exception:
        """Return the error for a write that the commit rejected. It's a `LostRace` if another call may succeed."""

    def check_commit(self) -> None:
        """Raise if a commit isn't safe, because the application swallowed a refusal, an outage, or a denial."""
        self.check_refusals()
        self.outages.check()

    def check_refusals(self) -> None:
        if self.first_refusal is not None:
            raise self.first_refusal

    def check_statements(self) -> None:  # noqa: B027 - only a SQL transaction has statements
        """Raise if the application has swallowed the error of a statement that aborted the transaction."""

    def check_not_suspended(self) -> None:
        """Raise if this is a handler's own transaction, while the handler is writing to a batch's."""
        call = self.call
        if call is not None and call.unit is self and call.writing_to is not self:
            call.progress.failure = InvalidSetting(_OUTER_TRANSACTION)  # fails the attempt even if `apply` catches it
            raise call.progress.failure

    @contextmanager
    def as_current(self, tx: object) -> Iterator[None]:
        """Make this the `current_unit` in a block that receives ``tx``, and raise any refusal that it swallows."""
        with _current.set((self, tx)), running_units.set((self,)):
            yield
        self.check_refusals()

    @contextmanager
    def retrying_after_torn_reads(self) -> Iterator[None]:
        """Convert an error in the block to `LostRace` if inconsistent reads may have caused it."""
        try:
            yield
        except Exception as error:
            if not is_interruption(error) and self.has_torn_reads():
                raise LostRace(CommitFailed(_TORN_READS)) from error
            raise

    def has_torn_reads(self) -> bool:
        """Whether another writer committed between the reads. Only a store that takes no locks has to check."""
        return False

    # --- Writing in batches -----------------------------------------------------------------------------------------

    @abstractmethod
    def end_reads(self) -> str | None:
        """Release what the handler's reads hold in the database, so that a load can start, and return None.

        If the handler has done more than read, return a phrase such as ``written`` instead, for use in an error.
        """

    def check_flushed(self) -> None:  # noqa: B027 - only PostgreSQL has such libraries
        """Raise if a library, such as an ORM, is holding writes that it hasn't flushed to this transaction."""

    def may_lack_items(self) -> bool:
        """Whether ``apply`` has caught an error from the database that may have affected several items."""
        return False

    @abstractmethod
    def count_writes(self) -> int:
        """Return the number of rows that a load's ``apply`` has tried to write."""

    @abstractmethod
    def count_writes_by_table(self) -> Counter[str]:
        """Return that number for each table."""

    @abstractmethod
    def count_reads(self) -> int:
        """Return the number of rows that a load's ``apply`` has read."""

    def capacity(self) -> int | None:
        """Estimate how many items like this batch's would fit in one transaction. None is any number."""
        return None


class HandlerCall:
    """One call of a consumer's handler, which its transaction and those of its loads' batches share.

    Attributes:
        unit: The handler's own transaction.
        writing_to: The transaction that is being written to: the handler's own, or that of a batch.
        service: The consumer's service name, which tells it from a consumer of the same name in another stack.
        is_rerun: Whether an operator reopened the event after it was completed.
    """

    def __init__(
        self,
        message: Message,
        unit: UnitOfWork,
        turn: Turn,
        new_progress: Callable[[], Progress],
        *,
        service: str,
        is_rerun: bool,
    ) -> None:
        self.message = message
        self.unit = unit
        self.writing_to = unit
        self.turn = turn
        self.service = service
        self.is_rerun = is_rerun
        self._new_progress = new_progress
        self._progress: Progress | None = None
        self._lock = threading.Lock()
        unit.call = self

    @property
    def progress(self) -> Progress:
        """The state of the call's loads. Most handlers have none, and never build it."""
        with self._lock:
            self._progress = self._progress or self._new_progress()
            return self._progress

    @property
    def place(self) -> str | None:
        return None if self._progress is None else self._progress.place

    def run(self, handler: Callable[..., object], tx: object, *, is_resumed: bool) -> None:
        """Call the handler, and raise if its transaction isn't safe to commit."""
        if is_resumed:
            self.progress.check_start()
        try:
            handler(self.message, tx)
        except Exception as error:
            if self._progress is not None:
                self._progress.finish(error)
            if isinstance(error, PermanentError):  # the handler may have mistaken an outage for a bad row
                self.unit.outages.check()
            raise
        if self._progress is not None:
            self._progress.finish(None)
        self.unit.check_commit()

    @contextmanager
    def writing_batch(self, batch: UnitOfWork, *, items: int) -> Iterator[None]:
        """Suspend the handler's own transaction in favor of ``batch``, which ends with the block."""
        batch.call = self
        batch.batch_items = items
        self.writing_to = batch
        try:
            yield
        finally:
            self.writing_to = self.unit
            batch.end()


# --- Finding a unit -------------------------------------------------------------------------------------------------


class _Transaction[Unit: UnitOfWork](Protocol):
    @property
    def _unit(self) -> Unit: ...


def unit_of[Unit: UnitOfWork](tx: _Transaction[Unit]) -> Unit:
    """Return the unit behind a ``tx``, with the type of its store."""
    return tx._unit  # noqa: SLF001 - the only way from a `tx` to the library's side


def find_unit(value: object) -> UnitOfWork | None:
    """Return the unit of a ``tx``, or None for anything else, such as an application's own connection."""
    unit = getattr(value, "_unit", None)
    return unit if isinstance(unit, UnitOfWork) else None


_current: Final[ContextVar[tuple[UnitOfWork | None, object]]] = ContextVar("a handler's tx", default=(None, None))
"""The running function's unit, and the ``tx`` that it received, which may be the application's proxy."""


def current_unit() -> UnitOfWork | None:
    """Return the unit of the running handler or ``apply`` function, or None."""
    return _current.get()[0]


def is_current_tx(value: object) -> bool:
    """Whether a value is the running function's ``tx``. Unlike `find_unit`, this never evaluates a lazy object."""
    unit, tx = _current.get()
    return unit is not None and (value is tx or inspect.getattr_static(value, "_unit", None) is unit)


# --- Rejecting a write ----------------------------------------------------------------------------------------------


def refuse(error: Exception, unit: UnitOfWork | None = None) -> NoReturn:
    """Raise an error, and record it so that the transaction fails even if the application catches it.

    By default, that's the `current_unit`. Without one, this only raises.
    """
    unit = unit or current_unit()
    if unit is not None and unit.first_refusal is None:
        unit.first_refusal = error
    raise error


def check_process(owner: int) -> None:
    """Raise if a forked process is using its parent's transaction. Call this before taking the transaction's locks."""
    if os.getpid() != owner:
        raise InvalidSetting(_OTHER_PROCESS)
