"""Stores an `InMemoryOutbox`'s rows in memory, in place of a DynamoDB table."""

import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

from claim_check.dynamodb.transaction import Transaction
from claim_check.dynamodb.writes import TableWrite
from claim_check.handler.unit_of_work import find_unit
from claim_check.outbox.items import OutboxItems, outbox_row
from claim_check.outbox.rows import OutboxRow, refused_type
from claim_check.runtime import Runtime
from claim_check.spec.tables import PARTITION_KEY
from claim_check.testing.committed_items import CommittedItems, WatchedReads, identity_of
from claim_check.testing.inbox import UnitOfRun, is_event
from claim_check.testing.results import OUTBOX_TABLE
lazy from claim_check.testing.tables import TablesOfClient


class OutboxRows(OutboxItems):
    """The in-memory store behind an `InMemoryOutbox`."""

    name = OUTBOX_TABLE

    def __init__(self, writes: list[TableWrite], tables: TablesOfClient | None) -> None:
        self._writes = writes
        self._tables = tables
        self.items = CommittedItems(writes)
        self._runs: dict[int, CommittedItems] = {}
        """The writes of each call of `run`, or a function like it, whose handler has used this outbox."""
        self._lock = threading.RLock()

    def reader(self) -> TablesOfClient | None:
        return self._tables

    @contextmanager
    def transaction(self, runtime: Runtime) -> Iterator[Transaction]:
        if self._tables is not None:
            with super().transaction(runtime) as tx:
                yield tx
            return
        store = _StoreOfTransaction(self)
        with store.transaction(runtime) as tx:
            yield tx
            store.own_writes = tx.writes

    def commit_after(self, reads: WatchedReads, writes: Sequence[TableWrite], *, token: str) -> int | None:
        with self._lock:
            return self.commit(writes, token=token) if reads.holds() else 0

    def join(self, tx: object) -> Transaction:
        """Accept only a DynamoDB transaction. Otherwise, raise an error that explains how to test with PostgreSQL."""
        if not isinstance(tx, Transaction):
            raise refused_type(
                tx,
                limit="the tx of a handler that writes to DynamoDB, or the one from outbox.transaction()",
                fix="to stage in a PostgreSQL transaction, pass the database URL: InMemoryOutbox(database=url)",
            )
        if isinstance(unit := find_unit(tx), UnitOfRun) and unit.committed is not self._writes:
            self._runs.setdefault(id(unit.committed), CommittedItems(unit.committed))
        return super().join(tx)

    def take_rows_of_runs(self) -> list[OutboxRow]:
        """Return the events that handlers have committed in runs of their own since the last call."""
        writes = [write for run in self._runs.values() for write in run.writes]
        self._runs.clear()
        return [outbox_row(write.item or {}) for write in writes if is_event(write)]

    def rows(self, keys: Sequence[str], tx: object = None) -> Mapping[str, OutboxRow]:
        """Return the committed rows that have these keys.

        Rows come from two places:

        - Transactions that were opened with ``outbox.transaction()``.
        - Handler transactions that committed earlier in the same test run as ``tx``.
        """
        places = [self.items]
        if isinstance(unit := find_unit(tx), UnitOfRun) and (run := self._runs.get(id(unit.committed))):
            places.append(run)
        found = (items.last_write(identity_of(self.name, {PARTITION_KEY: key})) for items in places for key in keys)
        return {write.key[PARTITION_KEY]: outbox_row(write.item) for write in found if write and write.item}

    def commit(self, writes: Sequence[TableWrite], *, token: str) -> int | None:  # noqa: ARG002 - commits are never retried
        with self._lock:
            for index, write in enumerate(writes):
                if is_event(write) and self.rows([write.key[PARTITION_KEY]]):
                    return index
            if self._tables is not None and (refused := self._tables.apply(writes)):
                return refused.index
            self._writes.extend(writes)
        return None


class _StoreOfTransaction(OutboxItems):
    """Answers one transaction's ``tx.get`` from memory. That adds no conditions, so that a put stays a put."""

    name = OUTBOX_TABLE

    def __init__(self, store: OutboxRows) -> None:
        self.own_writes: Sequence[TableWrite] = ()
        self._store = store
        self._reads = WatchedReads(store.items)

    def reader(self) -> WatchedReads:
        return self._reads

    def rows(self, keys: Sequence[str], tx: object = None) -> Mapping[str, OutboxRow]:
        return self._store.rows(keys, tx)

    def commit(self, writes: Sequence[TableWrite], *, token: str) -> int | None:  # noqa: ARG002 - they have the conditions
        return self._store.commit_after(self._reads, self.own_writes, token=token)
