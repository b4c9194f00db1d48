"""Implements `tx.load`, which applies items in batches and can resume after an interruption.

Each batch is committed together with the load's *position*, which is stored in the inbox row. The position holds the
number of items committed so far, across all the handler's loads, and a digest (hash) of those items. A later attempt
reads the committed items again without applying them, and compares the digest before it writes anything.

Two more checks apply when a load resumes:

- If the payload file has been replaced since the last commit, each item must contain its own data, as a CSV row does.
  An item that is only an offset or a key is rejected, because it could point to different data in the new file without
  changing the digest.
- If the file or its specified format has changed, ambiguous dates and numbers must be parsed as they were before.
"""

import hashlib
import math
import threading
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Final, NamedTuple

from claim_check.errors import (
    AlreadyStaged,
    CommitFailed,
    DeadlineExceeded,
    InvalidPayload,
    InvalidSetting,
    NoTurn,
    PermanentError,
)
from claim_check.handler.call_loop import CallLoop
from claim_check.handler.calling import synchronous
from claim_check.handler.commit import EmptyKey, LostRace, TransactionConflict
from claim_check.handler.loads.items import Batch, BatchSize, ItemSource, are_lines_of_payload, carries_data
from claim_check.handler.loads.kept_state import Call, KeptState, Stop
from claim_check.handler.loads.progress import SKIP_FIX, START_OVER
from claim_check.handler.orms.outside_writes import watching_batch
from claim_check.handler.outages import is_interruption
from claim_check.handler.unit_of_work import SAME_ITEM, HandlerCall, UnitOfWork, unit_of
from claim_check.inbox.rows import Position
from claim_check.spec.stored_formats import current_digest

_DIGEST_LENGTH: Final = 32
_SHORT_LENGTH: Final = 16
_NEXT_LOAD: Final = b"\n"
"""Separates a handler's loads in the digest. An encoded item never contains a newline."""

_NO_INBOX_ROW: Final = (
    "a load needs an event's inbox row, which this transaction does not have. Fix: call it from a pipeline or "
    "worker handler; to load files from a bucket, use pipeline.load_from() instead of S3Ingest"
)
_NESTED: Final = "tx.load() was called inside another load's apply function. Fix: call it in the handler itself"
_BEFORE_LOAD: Final = (
    "the handler has {} before tx.load(), which commits each batch separately. Fix: to replace a table's rows, "
    "see docs/reference/loads.md#replace-a-snapshot. For another write that must run once and first, see that "
    "page's #write-before-the-load. If every batch needs it, like a lock or a setting, move it into apply(batch, tx). "
    "If it can wait, move it after the last load"
)
_IN_ITERATOR: Final = (
    "the iterator of tx.load() has {}, which it would do again after an interruption. Fix: do that in apply(batch, tx)"
)
_OTHER_ITEMS: Final = (
    "the items of tx.load() differ from the {:,} that an earlier attempt committed, so nothing more was written. Fix: "
    "pass the same items in the same order in each attempt, and create IDs and timestamps in apply(batch, tx). If "
    "you have changed the iterator, the file's format, or which rows a model rejects, undo that and deal with bad "
    "items in apply. If you have upgraded claim-check-sqs, deploy the previous version until the load has finished. "
    f"Then redrive the message if it's dead-lettered; {SKIP_FIX}. To start over, {START_OVER}"
)
_WITHOUT_DATA: Final = (
    "the file has changed, and the {:,} committed items cannot show that their data is the same: tx.load() was given "
    "plain values, such as offsets or keys, instead of records. None of the new file was loaded. Fix: deploy a "
    "handler whose apply corrects or skips the bad item, then run claim-check dlq replace with the exact file that "
    "these items came from"
)
_READ_DIFFERENTLY: Final = (
    "dates or numbers in the {:,} committed rows would be read differently in the new file, so none of it was "
    "loaded. Fix: run claim-check dlq replace with a file that keeps the old order of day and month, and the old "
    f"decimal mark. If the committed rows are the wrong ones, {START_OVER}"
)
_OTHER_FORMAT: Final = (
    "the format that rows() is given has changed, and the {:,} committed rows would now have other values, so nothing "
    "more was written. Fix: finish this load with the previous format, and with the previous version of "
    f"claim-check-sqs if you have upgraded it. If the committed values are the wrong ones, {START_OVER}"
)
_NO_PROGRESS: Final = (
    "time ran out before tx.load() committed any item in this attempt. Fix: raise the timeout or memory_size_mib if "
    "validating the file, reading past the committed items, or one batch takes that long; or lower size"
)
_AT_THE_SAME_TIME: Final = "tx.load() was called while another load was running. Fix: run them one after the other"
_STILL_RUNNING: Final = "the handler returned while tx.load() was running. Fix: wait for threads and tasks"

_IDLE_ITEMS: Final = 10
"""How many items a load must commit, and write nothing, before a loop that stops at its last item may be normal.

In a load that writes, ``apply`` may instead have caught an error after that loop.
"""

_SLOW_SPLITS: Final = 50
_KEEPS_SPLITTING: Final = (
    "the load is slow, because apply(batch, tx) keeps catching errors or leaving its loop early, which splits its "
    "batches down to single items. Fix: instead of catching the error for a row that already exists, insert it with ON "
    "CONFLICT DO NOTHING. Filter items in the iterator only for new files, because that stops a partly committed load. "
    "For other bad rows, see docs/reference/loads.md#skip-a-bad-item"
)


class SimulatedConflict(TransactionConflict):
    """A conflict that the test kit raises. No other writer is involved, so a repeat of the batch must write as much."""


class _MayLackItems(Exception):
    """``apply`` has returned, but may have skipped good items along with a bad one."""


class _Digest(NamedTuple):
    """The parts of `Position.digest`.

    Attributes:
        items: A hash of the committed items. For ``message.rows()``, the raw cells are hashed, so correcting the
            handler's row model doesn't change the hash.
        resolutions: A hash of how ambiguous dates and numbers were parsed, such as whether ``01/02/2026`` was taken to
            be in January or February.
        file: A hash of the payload that the last committed item came from.
        formats: A hash of the formats passed to ``message.rows()``. It's omitted if there were none.
    """

    items: str
    resolutions: str = ""
    file: str = ""
    formats: str = ""

    @classmethod
    def parse(cls, stored: str) -> _Digest:
        return cls(*current_digest(stored).split(".")[: len(cls._fields)])

    def __str__(self) -> str:
        return ".".join(self).removesuffix(".")


class Loads:
    """Runs a handler's ``tx.load`` calls, one after another. Each invocation of the handler has its own instance."""

    def __init__(self, call: HandlerCall) -> None:
        self._progress = progress = call.progress
        self._turn = call.turn
        self._runtime = progress.calls.runtime
        self._handler_call = call
        self._digest = hashlib.sha256()
        self._resolutions = hashlib.sha256()
        self._file = ""
        self._formats = ""
        self._loads = 0
        self._items = 0
        self._items_before = 0
        """The number of items in the loads before the current one."""
        self._slowest_seconds = 0.0
        self._split_pairs = 0
        self._idle_items = 0.0
        """How many items the current load has committed in this call, or minus infinity once it has written."""
        self._stop: Stop | None = None
        """Where a call stopped that made the current batch end earlier."""
        self._running = threading.Lock()

    @staticmethod
    def of(unit: UnitOfWork) -> Loads:
        """Return the loads of the handler that owns a transaction, or raise if the transaction can't start one."""
        if unit.call is None:
            raise InvalidSetting(_NO_INBOX_ROW)
        if unit.batch_items:
            raise InvalidSetting(_NESTED)
        progress = unit.call.progress
        if not isinstance(progress.loads, Loads):
            progress.loads = Loads(unit.call)
        return progress.loads

    @property
    def items(self) -> int:
        """The number of items that this call's loads have committed or skipped."""
        return self._items

    def finish(self, error: Exception | None) -> Position:
        """Check the state that the handler left its loads in, and return their position, including skipped items."""
        if self._running.locked():
            self._progress.failure = error or InvalidSetting(_STILL_RUNNING)
        return Position(self._loads, self._items)

    def run(self, items: Iterable[Any], apply: Callable[..., object], size: int | None) -> int:
        """Run one ``tx.load`` call. See `BaseTransaction.load` for the arguments and errors."""
        progress = self._progress
        if progress.failure is not None:
            raise progress.failure
        if not self._running.acquire(blocking=False):
            progress.failure = InvalidSetting(_AT_THE_SAME_TIME)
            raise progress.failure
        try:
            return self._run(items, apply, size)
        except Exception as error:
            self._turn.leave()
            progress.failure = error
            is_out_of_time = progress.deadline.remaining() <= 0  # a handler's own statement_timeout fires sooner
            if type(error) is DeadlineExceeded and is_out_of_time and not progress.has_advanced:
                progress.failure = DeadlineExceeded(_NO_PROGRESS)
            raise
        finally:
            self._running.release()

    def _run(self, items: Iterable[Any], apply: Callable[..., object], size: int | None) -> int:
        progress = self._progress
        if not callable(apply):
            raise InvalidSetting(f"apply: of type {type(apply).__name__}. Fix: pass a function: tx.load(items, save)")
        batch_size = BatchSize(size, begins_small=progress.has_failed_before)
        if progress.calls.has_restarted_load:  # fast growth would run into the same conflict again
            batch_size.shrink(1)
        self._check_only_read(_BEFORE_LOAD)
        self._turn.leave()  # each batch takes its own turn
        progress.verify()
        self._file = _short_hash(progress.content_id())
        state = KeptState(apply, (self._runtime, self._file))  # each test has its own runtime
        source = ItemSource(items, self._runtime.monotonic)
        if source.format:
            self._formats = _short_hash(self._formats + source.format)
        self._loads += 1
        self._items_before = self._items
        self._idle_items = 0
        self._digest.update(_NEXT_LOAD)
        self._skip_committed(source, size, are_lines=are_lines_of_payload(items))
        apply = synchronous(apply)
        while self._apply_next(source, apply, batch_size, state):
            pass
        progress.place = None
        progress.calls.take_turn()  # the handler's own, after the batches have taken theirs
        return self._items - self._items_before

    def _skip_committed(self, source: ItemSource, size: int | None, *, are_lines: bool) -> None:
        """Skip the items that earlier attempts committed, and then check that they match the stored digest."""
        start = self._progress.start
        if self._loads > start.loops:
            return
        committed = _Digest.parse(start.digest)
        is_other_file = committed.file != self._file
        self._progress.is_replacement |= is_other_file
        is_last = self._loads == start.loops
        most = start.items if is_last else start.items + 1  # an extra item reveals that a finished load has grown
        # With any other size, a load that reuses its items would advance by one item per retry instead of failing.
        only_hashed = size == 1 and not is_other_file
        while self._items < most and (batch := self._take(source, most - self._items, only_hashed=only_hashed)):
            if is_other_file and not (are_lines or batch.lines or all(map(carries_data, batch.items))):
                raise self._rejection(_WITHOUT_DATA)
            self._count(batch)
            self._progress.deadline.check()
        found = self._digest_after(Batch())
        if self._items > start.items or (is_last and (self._items, found.items) != (start.items, committed.items)):
            raise self._progress.other_items(_OTHER_ITEMS.format(start.items))
        if is_last and found.resolutions != committed.resolutions:  # fine if only the model now reads other columns
            if is_other_file:
                raise self._rejection(_READ_DIFFERENTLY)
            if found.formats != committed.formats:
                self._progress.place = None
                raise InvalidSetting(_OTHER_FORMAT.format(start.items))

    def _rejection(self, text: str) -> InvalidPayload:
        self._progress.place = None
        return InvalidPayload(text.format(self._progress.start.items))

    def _count(self, batch: Batch) -> None:
        self._digest.update(batch.encoded)
        self._resolutions.update(batch.resolutions)
        self._items += len(batch)

    def _apply_next(self, source: ItemSource, apply: Callable[..., object], size: BatchSize, state: KeptState) -> bool:
        """Commit the next batch, splitting or retrying it as needed. Return False if there are no more items."""
        progress = self._progress
        repeats = None
        self._stop = None
        while True:
            batch = self._take(source, size.current, bounded=size.is_automatic)
            if not batch:
                return False
            repeats = repeats or progress.calls.of_next_batch()  # a finished load must leave it to the interrupted one
            self._take_turn(repeats)
            began = self._runtime.monotonic() - batch.seconds
            if progress.is_time_to_pause(self._slowest_seconds):
                progress.pause()
            progress.place = self._place(len(batch), line=batch.first_line)
            call = Call(apply, self._stop)
            try:
                if self._commit_or_put_back(batch, source, call, size, state, began=began):
                    self._turn.win()
                    self._turn.leave()
                    return True
            except (LostRace, TransactionConflict) as error:
                repeats.wait_after(error, began)
                if not isinstance(error, SimulatedConflict):
                    call_again = partial(self._try_in_turn, repeats, source, apply, len(batch))
                    if not state.can_repeat_after_conflict(call, call_again, items=len(batch)):
                        progress.calls.start_over(repeats)

    def _take_turn(self, repeats: CallLoop) -> None:
        try:
            repeats.take_turn()
        except NoTurn:
            if self._progress.has_advanced:
                self._progress.pause()  # so that the load resumes without a backoff
            raise

    def _commit_or_put_back(
        self,
        batch: Batch,
        source: ItemSource,
        call: Call,
        size: BatchSize,
        state: KeptState,
        *,
        began: float,
    ) -> bool:
        """Commit a batch, or put its items back into ``source``, reduce ``size``, and return False.

        After `LostRace` or `TransactionConflict`, it does the same, but raises the error, and leaves the retry to the
        caller.
        """
        progress = self._progress
        put_back = source.preserve(batch)
        try:
            self._commit(batch, call, size)
        except Exception as error:
            if isinstance(error, CommitFailed) and SAME_ITEM in str(error):
                error.permanent = True  # type: ignore[misc]  # in smaller batches, one write would overwrite the other
            if isinstance(error, EmptyKey) and len(batch.lines) == 1:  # the cell is empty, so a retry can't help
                place = progress.place
                progress.place = None
                raise InvalidPayload(f"{place}: {error}") from error
            is_conflict = isinstance(error, TransactionConflict) or _is_race(error, items=len(batch))
            can_split = len(batch) > 1 and _may_be_split(error) and progress.failure is None
            if not (is_conflict or can_split):
                raise
            progress.verify()
            put_back()
            if isinstance(error, _MayLackItems) and call.stop is not None and self._idle_items >= _IDLE_ITEMS:
                self._stop = call.stop
                size.end_before(call.stop.item_index)
            else:
                size.shrink(len(batch))
            if not is_conflict or isinstance(error, SimulatedConflict):
                state.check_repeat(call, partial(self._try_again, source, call.apply, len(batch)), items=len(batch))
            if is_conflict:
                raise
            progress.log.step(f"{progress.place}: split after {type(error).__qualname__}")
            if isinstance(error, _MayLackItems) and size.current == 1:
                self._split_pairs += 1
                if self._split_pairs == _SLOW_SPLITS:
                    progress.log.telemetry.log("warning", _KEEPS_SPLITTING, **progress.log.fields)
            return False
        finally:
            self._slowest_seconds = max(self._slowest_seconds, self._runtime.monotonic() - began)
        return True

    def _try_in_turn(self, repeats: CallLoop, source: ItemSource, apply: Callable[..., object], count: int) -> Call:
        self._take_turn(repeats)
        if self._progress.is_time_to_pause(self._slowest_seconds):
            self._progress.pause()
        return self._try_again(source, apply, count)

    def _try_again(self, source: ItemSource, apply: Callable[..., object], count: int) -> Call:
        """Apply the next items in a transaction that's never committed, and put them back."""
        batch = source.take(count, bounded=False)
        put_back = source.preserve(batch)
        call = Call(apply)
        try:
            with self._progress.transaction() as trial:
                self._apply(call, batch, trial)
        except Exception as error:
            if self._progress.failure is not None or not (
                _may_be_split(error) or isinstance(error, TransactionConflict)
            ):
                raise
        put_back()
        return call

    def _take(self, source: ItemSource, count: int, *, bounded: bool = True, only_hashed: bool = False) -> Batch:
        self._progress.place = self._place(1)
        batch = source.take(count, bounded=bounded, only_hashed=only_hashed)
        self._check_only_read(_IN_ITERATOR)
        return batch

    def _commit(self, batch: Batch, call: Call, size: BatchSize) -> None:
        progress = self._progress
        began = self._runtime.monotonic()
        with progress.transaction() as tx:
            unit: UnitOfWork = unit_of(tx)
            with unit.retrying_after_torn_reads(), watching_batch():
                self._apply(call, batch, tx)
            if len(batch) > 1 and (call.is_cut_short or unit.may_lack_items()):
                raise _MayLackItems
            seconds = batch.seconds + self._runtime.monotonic() - began
            writes = unit.end()
            self._handler_call.unit.check_commit()
            refused = progress.commit(writes, self._position_after(batch))
            if refused is not None:
                raise unit.error_of_rejected_write(refused.index)
        self._count(batch)
        self._idle_items += -math.inf if call.writes else len(batch)
        size.grow(len(batch), seconds=seconds, capacity=unit.capacity())

    def _apply(self, call: Call, batch: Batch, tx: Any) -> None:
        """Apply a batch in its own transaction, and raise if that isn't safe to commit."""
        unit: UnitOfWork = unit_of(tx)
        with self._handler_call.writing_batch(unit, items=len(batch)):
            try:
                call(batch.items, tx)
            except PermanentError:  # `apply` may have mistaken an outage for a bad row
                unit.outages.check()
                raise
        if unit.has_met_duplicate and len(batch) > 1:  # `apply` caught the error, and may have skipped items
            raise AlreadyStaged
        unit.outages.check()
        unit.check_flushed()
        self._handler_call.unit.check_flushed()
        if self._progress.failure is not None:  # it was raised in another thread, or `apply` caught it
            raise self._progress.failure

    def _check_only_read(self, text: str) -> None:
        if done := self._handler_call.unit.end_reads():
            raise InvalidSetting(text.format(done))

    def _position_after(self, batch: Batch) -> Position:
        return Position(self._loads, self._items + len(batch), str(self._digest_after(batch)))

    def _digest_after(self, batch: Batch) -> _Digest:
        items = self._digest.copy()
        items.update(batch.encoded)
        resolutions = self._resolutions.copy()
        resolutions.update(batch.resolutions)
        return _Digest(
            items.hexdigest()[:_DIGEST_LENGTH], resolutions.hexdigest()[:_SHORT_LENGTH], self._file, self._formats
        )

    def _place(self, count: int, *, line: int | None = None) -> str:
        """Describe the next ``count`` items of the current load for an error message, such as ``item 7 (line 9)``."""
        first = self._items - self._items_before + 1
        place = f"item {first}" if count == 1 else f"items {first} to {first + count - 1}"
        if line is not None and count == 1:
            place += f" (line {line})"
        return place if self._loads == 1 else f"load {self._loads}, {place}"


def _short_hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:_SHORT_LENGTH]


def _is_race(error: Exception, *, items: int) -> bool:
    """Whether an error shows that another writer won a race, so that the batch should be retried.

    A failed condition counts as a race only in a batch of one item. A larger batch is split first, because one of its
    items may be at fault.
    """
    return isinstance(error, LostRace) and (error.condition is None or items == 1)


def _may_be_split(error: Exception) -> bool:
    """Whether to split a batch that failed with ``error``, and retry it as smaller batches.

    That's the case if a single item could have caused the error, and the batch certainly didn't commit.
    """
    may_have_committed = isinstance(error, CommitFailed) and error.permanent
    return not (is_interruption(error) or may_have_committed)
