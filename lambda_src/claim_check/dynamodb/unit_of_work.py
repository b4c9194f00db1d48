"""Collects a DynamoDB transaction's reads and writes, which are committed in one request with the inbox row.

Nothing is locked. Instead, each read becomes a condition of the commit, and the handler is called again if one fails.
"""

import sys
import threading
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final, NoReturn

from claim_check.dynamodb.writes import Attributes, Table, TableWrite, checked_write, condition_alone, size_of
from claim_check.errors import CommitFailed, ConsumeError, InvalidSetting, RetryLater, TransactionLimit, Unavailable
from claim_check.handler.commit import ItemChanged, LostRace
from claim_check.handler.decorated_writes import check_write
from claim_check.handler.unit_of_work import UnitOfWork, check_process, refuse
from claim_check.runtime import Deadline, blocking_call
from claim_check.spec.limits import TRANSACTION_MAX_BYTES, TRANSACTION_MAX_ITEMS
lazy from claim_check.dynamodb.reads import ItemReader, Read

_INBOX_ROW_BYTES: Final = 16 * 1024
"""The space reserved for the inbox row, which is part of every transaction."""

_MAX_WRITES: Final = TRANSACTION_MAX_ITEMS - 1
_MAX_BYTES: Final = TRANSACTION_MAX_BYTES - _INBOX_ROW_BYTES

_NO_READER: Final = "tx.get() was called on a transaction that cannot read. Fix: pass dynamodb= to run_exported"
_CHANGED: Final = (
    "table {}: an item changed between tx.get() and the commit, every time the handler was called. Fix: write that "
    "item only through tx; if many messages change it at once, use tx.update() with ADD, or one FIFO group"
)
_INVALID_KEY: Final = "ValidationException"
_TWICE: Final = "table {}: cannot write one item twice in a transaction. Fix: {}"


def _caller() -> object:
    if asyncio := sys.modules.get("asyncio"):
        with suppress(RuntimeError):  # there is no event loop
            return asyncio.current_task()
    return threading.current_thread()


class DynamoDbUnit(UnitOfWork):
    """The reads and writes that have been added to a transaction so far. Without a ``reader``, it can only write."""

    def __init__(self, deadline: Deadline, reader: ItemReader | None = None) -> None:
        super().__init__(deadline)
        self.writes: list[TableWrite] = []
        self._declared_errors: list[ConsumeError | None] = []
        """Each write's ``if_condition_fails``."""
        self._identities: dict[object, None] = {}
        """The item that each write affects, in the same order."""
        self._reader = reader
        self._reads: dict[object, Read] = {}
        self._read_again: dict[object, set[object]] = {}
        """For each item, the threads or tasks that have read it since it was written. Only they may write it again."""
        self._size = 0
        self._changes = 0
        self._lock = threading.RLock()  # the threads of a handler can share it

    # --- Reading ----------------------------------------------------------------------------------------------------

    def get(self, table: Table, key: Attributes) -> dict[str, Any] | None:
        self._check_open()
        if self._reader is None:
            raise InvalidSetting(_NO_READER)
        lookup = checked_write("Delete", table, key, None, unit=self)  # a delete validates only the key
        identity = lookup.identity
        with self._lock:
            if (own := self._own_version(identity)) is not None:
                self._read_again.setdefault(identity, set()).add(_caller())
                return self._reads[identity].copy_of(own.item)
            self._check_not_written(lookup)
        if identity not in self._reads:
            read = Read(table.name, lookup.key, self._fetch(self._reader, lookup))
            with self._lock:
                self._check_open()
                self._check_not_written(lookup)
                if identity not in self._reads:  # another thread may have read it in the meantime
                    self._check_count(identity)
                    self._grow(read.size)
                    self._reads[identity] = read
        return self._reads[identity].copy()

    def _fetch(self, reader: ItemReader, lookup: TableWrite) -> Mapping[str, Any] | None:
        try:
            with self.outages.watching("tx.get()", lookup.identity, Unavailable), blocking_call():
                return reader.get(lookup.table, lookup.key)
        except CommitFailed as error:
            # An invalid key may come from one bad row, which a handler can skip.
            if error._aws_code != _INVALID_KEY:  # noqa: SLF001 - not public API
                self.outages.note_denial("tx.get()", lookup.identity, error)
            raise

    def _own_version(self, identity: object) -> TableWrite | None:
        """Return the pending put or delete of an item that this transaction has read, which the handler may reuse.

        In a load's batch of several items, return None, because combining their writes is risky. The batch is then
        split.
        """
        if self.batch_items > 1 or identity not in self._reads or identity not in self._identities:
            return None
        write = self.writes[self._index_of(identity)]
        return write if write.action in {"Put", "Delete"} else None

    def _check_not_written(self, lookup: TableWrite) -> None:
        """Raise if this transaction has written the item, because a read wouldn't reflect that write."""
        with self._lock:
            if lookup.identity not in self._identities:
                return
            write = self.writes[self._index_of(lookup.identity)]
        if write.action != "ConditionCheck":
            self._reject(
                f"table {write.table}: tx.get() was called after writing the same item. Fix: read it before you write, "
                "make the change and check any condition in Python, and save it with tx.put() instead of tx.update(). "
                "Keep this tx.get() too, which then returns the changed item"
            )

    # --- Writing ----------------------------------------------------------------------------------------------------

    def add(self, write: TableWrite, if_condition_fails: ConsumeError | None) -> None:
        check_process(self.process)
        self._check_decorators(write)
        with self._lock:
            self._check_open()
            identity = write.identity
            if identity in self._identities:
                self._replace(write)
            else:
                self._check_count(identity)
                self._grow(size_of(write))
                self._identities[identity] = None
                self.writes.append(write)
                self._declared_errors.append(if_condition_fails)

    def _replace(self, write: TableWrite) -> None:
        """Replace an earlier write to the same item, keeping the earlier write's condition."""
        earlier = self._own_version(write.identity)
        if earlier is None or write.action not in {"Put", "Delete"}:
            self._reject(_TWICE.format(write.table, "merge the two writes, unless Table() lacks the table's sort_key"))
        if write.condition:  # DynamoDB would evaluate it without the first write
            fix = "replace the second write's condition with a check in Python, on the item that tx.get() returns"
            self._reject(_TWICE.format(write.table, fix))
        if _caller() not in self._read_again.get(write.identity, ()):  # the write may be based on a stale read
            fix = "call tx.get() again, and base the second write on its result, or merge the two"
            self._reject(_TWICE.format(write.table, fix))
        self._grow(size_of(write) - size_of(replace(earlier, values={})))
        del self._read_again[write.identity]
        self.writes[self._index_of(write.identity)] = replace(earlier, action=write.action, item=write.item)

    def append(self, write: TableWrite, if_full: ConsumeError | None) -> None:
        """Add a write from `checked_append`, or merge it into an earlier one for the same list."""
        check_process(self.process)
        with self._lock:
            present = self._earlier_append(write)
            if present is None:
                self.add(write, if_full)
            else:
                self._extend_append(present, write, if_full)

    def _earlier_append(self, write: TableWrite) -> int | None:
        for index, earlier in enumerate(self.writes):
            if (earlier.identity, earlier.update, earlier.names) == (write.identity, write.update, write.names):
                return index
        return None

    def _extend_append(self, index: int, write: TableWrite, if_full: ConsumeError | None) -> None:
        """Merge an append into the earlier one at ``index``, keeping the lower ``most`` and its ``if_full``.

        In a load's batch of several items, the earlier append may be another item's, so its values count toward
        ``most``. If that's too strict, the batch fails and is split, until each item has its own transaction.
        """
        self._check_decorators(write)
        self._check_open()
        earlier, earlier_error = self.writes[index], self._declared_errors[index]
        most = write.values[":most"]
        if self.batch_items > 1:
            most -= len(earlier.values[":more"])
            if most < 0:  # the condition would still hold for a list that doesn't exist yet
                self._reject(f"table {write.table}: a batch appends more than most allows. Fix: lower the load's size")
        self._grow(size_of(write))
        more = [*earlier.values[":more"], *write.values[":more"]]
        most = min(earlier.values[":most"], most)
        self.writes[index] = replace(write, values={**write.values, ":more": more, ":most": most})
        is_stricter = most < earlier.values[":most"]
        self._declared_errors[index] = (if_full or earlier_error) if is_stricter else (earlier_error or if_full)

    def _index_of(self, identity: object) -> int:
        return list(self._identities).index(identity)

    # --- Limits -----------------------------------------------------------------------------------------------------

    def _check_open(self) -> None:
        if self.has_ended:
            raise ValueError("the handler has returned, so this write would be lost. Fix: wait for threads and tasks")
        self.check_not_suspended()
        self.deadline.check()

    def _check_decorators(self, write: TableWrite) -> None:
        if not self.is_standalone and write.action != "ConditionCheck":
            check_write(self, self._changes)
            self._changes += 1

    def _check_count(self, identity: object) -> None:
        if identity not in self._identities and identity not in self._reads and self._count() >= _MAX_WRITES:
            self._reject_excess(f"more than {_MAX_WRITES} writes{' and reads' if self._reads else ''}")

    def _count(self) -> int:
        return len(self.writes) + sum(identity not in self._identities for identity in self._reads)

    def _grow(self, size: int) -> None:
        if self._size + size > _MAX_BYTES:
            self._reject_excess(f"more than {_MAX_BYTES} bytes in one transaction")
        self._size += size

    def _reject_excess(self, problem: str) -> NoReturn:
        if self.call is None:
            fix = "write less; to load the files in a bucket row by row, use pipeline.load_from() and tx.load()"
        elif self.batch_items:
            fix = "pass smaller items to tx.load(); the writes of one item must fit into a transaction"
        else:
            fix = (
                "if the writes must succeed or fail together, split the event or use PostgreSQL. Otherwise write the "
                "records with tx.load(records, save), which is not atomic: its batches stay if a later one fails"
            )
        self._reject(f"{problem}. Fix: {fix}")

    def _reject(self, text: str) -> NoReturn:
        """Raise a `TransactionLimit` that also fails the commit. A load then retries with a smaller batch."""
        refuse(TransactionLimit(text), self)

    # --- Committing -------------------------------------------------------------------------------------------------

    def end(self) -> tuple[TableWrite, ...]:
        """Close the transaction and return its writes, plus a check for each item read."""
        with self._lock:
            self.has_ended = True
        reads = self._reads
        if not reads:
            return tuple(self.writes)
        written = zip(self._identities, self.writes, strict=True)
        writes = [reads[identity].guarded(write) if identity in reads else write for identity, write in written]
        checks = [read.check() for identity, read in reads.items() if identity not in self._identities]
        return (*writes, *checks)

    def error_of_condition(self, index: int) -> ConsumeError:
        """Return the error for a failed condition on the write at ``index``, without asking if it lost a race."""
        if index >= len(self.writes):  # this is the check on an item that was only read
            return CommitFailed(_CHANGED.format(self.end()[index].table))
        declared = self._declared_errors[index]
        if declared is not None:
            return declared
        write = self.writes[index]
        return CommitFailed(f"the condition of write {index + 1} ({write.action} on {write.table}) does not hold")

    def error_of_rejected_write(self, index: int) -> Exception:
        write = self.end()[index]
        changed = LostRace(ItemChanged(_CHANGED.format(write.table)))
        if index >= len(self.writes) or not self.writes[index].condition:
            return changed
        own = self.writes[index]
        if self._reads and not self._reads_hold(despite=own):
            return changed
        error = self.error_of_condition(index)
        if error.permanent or error.refunded or isinstance(error, RetryLater):
            return error
        return LostRace(error, condition=condition_alone(own))

    def has_torn_reads(self) -> bool:
        return len(self._reads) > 1 and not self._reads_hold()

    def _reads_hold(self, *, despite: TableWrite | None = None) -> bool:
        """Return whether all items that the handler read are unchanged.

        Pass ``despite`` if DynamoDB rejected that write at commit. If the handler read the write's item, the write's
        condition is tested again. A condition that now passes shows that the item has changed in the meantime, even if
        its values look the same.
        """
        assert self._reader is not None  # noqa: S101 - there are no reads without one
        checks = {identity: read.check() for identity, read in self._reads.items()}
        if despite is not None and despite.identity in checks:  # the item may have changed and then changed back
            checks[despite.identity] = self._reads[despite.identity].check_that_fails(despite)
        return self._reader.holds(list(checks.values()))

    # --- Writing in batches -----------------------------------------------------------------------------------------

    def end_reads(self) -> str | None:
        if self.writes:
            return "written"
        return "called tx.get()" if self._reads else None

    def count_writes(self) -> int:
        return sum(write.action != "ConditionCheck" for write in self.writes)

    def count_writes_by_table(self) -> Counter[str]:
        return Counter(write.table for write in self.writes if write.action != "ConditionCheck")

    def count_reads(self) -> int:
        return len(self._reads)

    def capacity(self) -> int | None:
        count = self._count()
        if not count:
            return None
        return min(self.batch_items * _MAX_WRITES // count, self.batch_items * _MAX_BYTES // self._size)
