"""Keeps the deprecated `tx.resumable` loop working for handlers that were written for release 0.3 or 0.4.

A handler writes ``for item in tx.resumable(items)``. The loop commits the handler's writes in parts, and saves its
position in the inbox row, so that a later attempt can skip the committed items.

The writes for one item form a *step*, and so do the writes before the loop. A finished step is *kept* (buffered) until
the next commit, and is never split across commits.

The saved position advances only when a step writes something. A handler may collect several items in memory before it
writes them, and a later attempt must not skip those unwritten items.

If the loop ends before its first commit, its writes are committed together with the writes that follow the loop. A
small file is therefore all or nothing, which matches release 0.3. Once the loop has made a commit, it also commits when
it ends or fails, which matches release 0.4.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import cached_property
from hashlib import sha256
from opcode import opname
from typing import TYPE_CHECKING, Any, Final, Generic, Protocol, TypeVar

from claim_check._compat.kept_writes import KeptWrites
from claim_check.consume.handler_transaction import NO_INBOX_ROW
from claim_check.consume.inbox.rows import Position
from claim_check.consume.progress import LOOP_MARK, SKIP_FIX, is_of_load
from claim_check.consume.races import is_interruption
from claim_check.dynamodb.transaction import Transaction
from claim_check.errors import ConsumeError, DeadlineExceeded, InvalidSetting

if TYPE_CHECKING:
    from types import FrameType

    from claim_check.consume.progress import Progress

COMMIT_SECONDS: Final = 1.0
"""The longest time between commits if items are quick. It limits how long locks last, and what a crash repeats."""

_NAN_SUFFIX: Final = "-nan"
"""Ends a loop's mark if the handler has read a bare ``NaN``. Release 0.8 also saves marks, but rejects such rows."""

_LONG_SUFFIX: Final = "-long"
"""Comes before `_NAN_SUFFIX` if a row was rejected for a number's length. Release 0.14 may have counted that row."""

_Item = TypeVar("_Item")

_NOT_IN_A_FOR_STATEMENT: Final = (
    "tx.resumable() was passed to a function, which would count from the start or read ahead after an interruption. "
    "Fix: use it directly in a for statement, and put the function inside: tx.resumable(enumerate(rows))"
)
_NESTED: Final = (
    "a loop over tx.resumable() began before the previous loop had ended. Fix: use it only for the innermost loop, "
    "and leave only the last loop with break"
)
_WRITING_ITERATOR: Final = (
    "the iterator that was passed to tx.resumable() has written, which it would do again after an interruption. "
    "Fix: write in the body of the loop"
)
_NOTHING_COMMITTED: Final = (
    "no time is left, and tx.resumable() has committed no item. Fix: let each item write to tx; with SQLAlchemy, call "
    "commit() at the end of an item; raise the timeout if one item, or skipping the committed ones, takes that long"
)
_COUNTED_DIFFERENTLY: Final = (
    "an earlier release began this tx.resumable() loop, and releases differ in whether rows() rejects numbers "
    "such as 1E+08, 1e5000, or NaN, which this file has. Resuming could lose or repeat rows, so nothing more was "
    f"written. Fix: finish it with the release that began it, {SKIP_FIX}"
)
_OTHER_FILE: Final = (
    "tx.resumable() began with a different file, and cannot verify that this one has the same rows. Fix: run "
    f"claim-check dlq replace with the original file, {SKIP_FIX}"
)
_BEGUN_AS_LOAD: Final = f"this load was started with tx.load(). Fix: finish it with that handler, {SKIP_FIX}"


class Steps(Protocol):
    """Holds the writes of a ``tx.resumable`` loop until they're committed.

    The writes for one item form a *step*, and so do the writes that come before the loop. A finished step is *kept*
    until the next commit. DynamoDB and PostgreSQL each have their own implementation.
    """

    def begin_loop(self, *, repeated: bool) -> None:
        """Check the writes that the handler made before a ``tx.resumable`` loop began.

        ``repeated`` means that an earlier attempt already committed the same writes. The DynamoDB implementation then
        drops this attempt's copies, so that nothing is written twice. The PostgreSQL implementation never allows writes
        before a loop.

        Raises:
            InvalidSetting: The writes can't be applied exactly once, or a commit isn't possible at this point.
        """

    def has_new_writes(self) -> bool:
        """Return whether the handler has made any writes since the last call to `keep`."""

    def keep(self, item: int | None) -> bool:
        """Hold the handler's latest writes for a later commit. Return False if earlier writes must be committed first.

        ``item`` is the number of the loop item that the handler just processed. It's None for writes that the handler
        made outside the ``tx.resumable`` loop.
        """

    def is_full(self) -> bool:
        """Return whether the ``tx.resumable`` loop should commit its pending writes before it starts another item."""

    def can_commit(self) -> bool:
        """Return whether a commit now would contain only finished loop items and writes from before the loop."""

    def drop_step(self) -> bool:
        """Discard the writes for the loop item that just failed, so that the earlier items can still be committed.

        Return False if the failed item's writes can't be separated from the writes for the earlier items.
        """

    def needs_rest_of_transaction(self) -> bool:
        """Return whether a ``tx.resumable`` loop's pending writes may depend on writes that follow the loop.

        A deferred constraint in PostgreSQL is one example. Release 0.3 committed both sets of writes in one
        transaction, so a handler may rely on that.
        """

    def before_reading(self, commit: Callable[[], None]) -> None:
        """Arrange for ``commit`` to be called before the handler next reads from the database.

        A DynamoDB read can't see the uncommitted writes of a ``tx.resumable`` loop, so those writes must be committed
        first. A PostgreSQL transaction sees its own writes, so the PostgreSQL implementation does nothing.
        """

    def join_handlers_commit(self) -> bool:
        """Try to add a ``tx.resumable`` loop's pending writes to the handler's final commit.

        Return True if the writes were added. Return False if they weren't, in which case the caller must commit them
        separately.
        """

    def item_of_write(self, index: int) -> int:
        """Return the number of the ``tx.resumable`` iteration in which the handler made a given write.

        ``index`` is the write's position in the handler's final commit. Iterations are numbered from 1. Return 0 if the
        write was made outside the loop, or if the iteration is unknown.
        """

    def kept(self) -> Any:
        """Return the writes that are waiting for the next commit of the ``tx.resumable`` loop.

        They include any uncommitted writes that the handler made before the loop.
        """

    def forget(self) -> None:
        """Clear the ``tx.resumable`` loop's pending writes, because they've just been committed."""

    def refusal(self, index: int) -> tuple[ConsumeError, int | None]:
        """Describe a write that the database rejected, as an ``(error, iteration)`` tuple.

        Args:
            index: The index of the rejected write among the writes that were being committed.

        Returns:
            The error to raise, and the number of the ``tx.resumable`` iteration that made the write. The number is 0 if
            the write was made outside the loop, and None if the iteration is unknown.
        """


def resumable(transaction: Any, items: Iterable[_Item]) -> Resumable[_Item]:
    """Loop over any number of items, committing between items. After an interruption, skip the committed items."""
    if transaction._progress is None:
        raise InvalidSetting(NO_INBOX_ROW)
    if isinstance(items, set | frozenset):
        raise InvalidSetting("items: a set's order differs between processes. Fix: pass sorted(items)")
    return Resumable(items, transaction._progress.loader(Loops, transaction))


def steps_of(transaction: Any) -> Steps:
    """Create the object that holds a ``tx.resumable`` loop's uncommitted writes, for either DynamoDB or PostgreSQL."""
    if isinstance(transaction, Transaction):
        return KeptWrites(transaction)
    from claim_check._compat.kept_statements import KeptStatements  # psycopg is optional

    return KeptStatements(transaction)


class Resumable(Generic[_Item]):
    """An iterable over the items that aren't committed yet, for use in a ``for`` statement.

    Attributes:
        count: The number of items so far, including those that earlier attempts committed. Inside the loop, it's the
            current item's number, starting at 1. After the loop, it's the total.
    """

    def __init__(self, items: Iterable[_Item], loops: Loops) -> None:
        self.count = 0
        self._items = items
        self._loops = loops

    def __iter__(self) -> Iterator[_Item]:
        """Start iterating over the items, skipping those that an earlier attempt committed."""
        if _is_calling(sys._getframe(1)):
            raise InvalidSetting(_NOT_IN_A_FOR_STATEMENT)
        self.count = 0
        return self._loops.loop(self._counted())

    def _counted(self) -> Iterator[_Item]:
        for item in self._items:
            self.count += 1
            yield item


def _is_calling(frame: FrameType) -> bool:
    """Return whether ``frame`` is executing a function call.

    This distinguishes ``enumerate(tx.resumable(items))`` from a ``for`` statement that iterates over
    ``tx.resumable(items)`` directly.
    """
    return "CALL" in opname[frame.f_code.co_code[frame.f_lasti]]


class Loops:
    """Runs the ``for item in tx.resumable(items)`` loops in one call of a handler, committing between items."""

    def __init__(self, progress: Progress, transaction: object) -> None:
        self._progress = progress
        self._steps = steps_of(transaction)
        self._kept = progress.start
        self._commit_at = 0.0
        self._slowest_seconds = 0.0
        self._loops = 0
        self._items = 0
        self._in_loop = False

    @property
    def reached(self) -> Position:
        rules = self._progress.row_rules
        if not rules.may_count_differently:
            return Position(self._loops, self._items, "")
        mark = self._mark + (_LONG_SUFFIX if rules.has_refused_long_number else "")
        return Position(self._loops, self._items, mark + (_NAN_SUFFIX if rules.has_read_missing_number else ""))

    @cached_property
    def _mark(self) -> str:
        """A hash that identifies the file being read, so that a later attempt can check that it has the same file.

        The hash also serves as a version marker. Some earlier releases counted rows differently, because `rows()` had
        different rules for numbers such as ``1E+08``. Those releases never saved this hash. So if the saved progress
        includes the hash, its row count follows the current rules.
        """
        return LOOP_MARK + sha256(self._progress.content_id().encode()).hexdigest()[:16]

    @property
    def _has_committed(self) -> bool:
        return self._progress.committed.loops > 0

    def loop(self, items: Iterator[_Item]) -> Iterator[_Item]:
        """Yield the uncommitted items, committing between them when a commit is due."""
        progress = self._progress
        monotonic = progress.runtime.monotonic
        with self._final_errors():
            self._begin_loop()
        while True:
            began = monotonic()
            progress.place = f"item {self._items + 1}"
            try:
                item = next(items)
            except StopIteration:
                break
            is_committed = self._items < progress.start.items
            with self._final_errors():  # errors in the loop's body don't reach this block
                self._check_iterator()
                if is_committed:
                    self._check_counted_alike()
                    progress.deadline.check()
                else:
                    self._commit_or_pause(began)
                self._items += 1
                if not is_committed:
                    yield item
                    self._end_step(self._items, began)
                    self._slowest_seconds = max(self._slowest_seconds, monotonic() - began)
        with self._final_errors():
            self._check_iterator()
            if not self._has_committed:
                self._steps.before_reading(self._commit_before_read)
            elif not self._steps.needs_rest_of_transaction():
                self._commit_if_possible()
        self._in_loop = False
        progress.place = None

    def finish(self, error: Exception | None) -> None:
        """Deal with the uncommitted writes of ``tx.resumable`` loops, after the handler has returned or raised.

        If the handler returned, the writes are added to the handler's final commit. If that isn't possible, they're
        committed separately.

        If the handler raised ``error``, the writes of the finished iterations are committed only if all of these hold:

        - A loop has already made a commit.
        - The error isn't an interruption, as defined by `is_interruption`.
        - The writes of the failed iteration can be discarded on their own.
        """
        progress = self._progress
        if type(progress.failure or error) is DeadlineExceeded and self._in_loop and not progress.has_advanced:
            progress.failure = DeadlineExceeded(_NOTHING_COMMITTED)
        if progress.failure is not None:
            raise progress.failure
        if error is None:
            progress.place = None
            if not self._steps.join_handlers_commit():
                self._commit_if_possible()
        elif self._has_committed and not is_interruption(error) and self._steps.drop_step():
            self._commit_if_possible()

    def place_of_write(self, index: int) -> str | None:
        item = self._steps.item_of_write(index)
        return f"item {item}" if item else None

    def _commit_before_read(self) -> None:
        with self._final_errors():
            self._commit_if_possible()

    def _begin_loop(self) -> None:
        start = self._progress.start
        if is_of_load(start):
            raise InvalidSetting(_BEGUN_AS_LOAD)
        if self._in_loop:
            raise InvalidSetting(_NESTED)
        self._in_loop = True
        self._loops += 1
        self._progress.verify()
        if start.digest and start.digest.removesuffix(_NAN_SUFFIX).removesuffix(_LONG_SUFFIX) != self._mark:
            raise InvalidSetting(_OTHER_FILE)
        self._steps.begin_loop(repeated=self._loops <= start.loops)
        self._end_step(None, self._progress.runtime.monotonic())

    def _check_counted_alike(self) -> None:
        progress = self._progress
        rules = progress.row_rules
        mark = progress.start.digest
        has_current_rules = mark.endswith(_NAN_SUFFIX) if rules.has_read_missing_number else bool(mark)
        if rules.has_refused_long_number:
            has_current_rules = _LONG_SUFFIX in mark
        if rules.may_count_differently and not has_current_rules:
            progress.place = None
            raise InvalidSetting(_COUNTED_DIFFERENTLY)

    def _check_iterator(self) -> None:
        if self._steps.has_new_writes():
            raise InvalidSetting(_WRITING_ITERATOR)

    def _end_step(self, item: int | None, began: float) -> None:
        steps = self._steps
        if not steps.has_new_writes():
            return
        if not steps.keep(item):
            self._commit()
            steps.keep(item)
        if self._kept == self._progress.committed:
            self._commit_at = began + COMMIT_SECONDS
        self._kept = self.reached

    def _commit_or_pause(self, now: float) -> None:
        """Commit the loop's pending writes if a commit is due, and pause the handler if it has to stop.

        The ``tx.resumable`` loop calls this only when it's about to yield another item. A paused handler therefore
        always has at least one item left when it resumes.
        """
        progress = self._progress
        must_end = progress.is_time_to_pause(self._slowest_seconds)
        if must_end or now >= self._commit_at or self._steps.is_full() or self._is_due_after_failure():
            self._commit_if_possible()
        if must_end or progress.deadline.stopping:  # a stop can arrive during the commit
            progress.pause()
        progress.deadline.check()

    def _is_due_after_failure(self) -> bool:
        """Return whether an early commit is due because a previous attempt failed.

        After a failure, the loop commits after 1, 2, 4, ... items, so that another failure loses little work.
        """
        progress = self._progress
        if not (progress.has_failed_before and self._has_committed):
            return False
        committed = progress.committed.items - progress.start.items
        return self._kept.items - progress.start.items >= 2 * committed

    def _commit_if_possible(self) -> None:
        if self._kept != self._progress.committed and self._steps.can_commit():
            self._commit()

    def _commit(self) -> None:
        progress = self._progress
        place = progress.place
        progress.place = self._kept_items()
        refused = progress.commit(self._steps.kept(), self._kept)
        if refused is not None:
            error, item = self._steps.refusal(refused)
            if item is not None:
                progress.place = f"item {item}" if item else None
            raise error
        self._steps.forget()
        progress.place = place

    def _kept_items(self) -> str | None:
        first = self._progress.committed.items + 1
        last = self._kept.items
        if first > last:
            return None
        return f"item {last}" if first == last else f"items {first} to {last}"

    @contextmanager
    def _final_errors(self) -> Iterator[None]:
        if self._progress.failure is not None:
            raise self._progress.failure
        try:
            yield
        except Exception as error:
            self._progress.failure = error
            raise
