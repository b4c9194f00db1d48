"""An in-memory DynamoDB outbox table, with rows, groups, transactions, and a stream of inserts."""

import threading
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain

from claim_check.dynamodb.writes import TableWrite
from claim_check.inbox.row_filter import RowFilter
from claim_check.outbox.items import Group, OutboxItems, outbox_row
from claim_check.outbox.leases import ItemLeases
from claim_check.outbox.rows import OutboxRow, Run
from claim_check.spec.tables import OUTBOX_GROUP_MARK, PARTITION_KEY, OutboxState
from claim_check.testing.faults import Faults

OUTBOX = "outbox"


@dataclass
class FakeOutboxTable(OutboxItems):
    """An `OutboxStore`. Its calls are named like their methods in `faults`.

    Conditions of an application's own writes are not evaluated: `refuse_write` says which write is refused.

    Attributes:
        name: Name of the table.
        faults: Injects failures into its calls.
        items: Rows by key.
        groups: Groups by key.
        applied: Writes to other tables that were committed, in order.
        stream: Keys of what was inserted, in order, group items too.
        refuse_write: The index of the write whose condition fails, if any.
    """

    name: str = OUTBOX
    faults: Faults = field(default_factory=Faults)
    items: dict[str, OutboxRow] = field(default_factory=dict)
    groups: dict[str, Group] = field(default_factory=dict)
    applied: list[TableWrite] = field(default_factory=list)
    stream: list[str] = field(default_factory=list)
    refuse_write: int | None = None
    _tokens: set[str] = field(default_factory=set)
    _lock: threading.RLock = field(default_factory=threading.RLock)

    # --- Reads ------------------------------------------------------------------------------------------------------

    def rows(self, keys: Sequence[str], tx: object = None) -> Mapping[str, OutboxRow]:  # noqa: ARG002 - it is not needed
        with self.faults.around("rows"), self._lock:
            return {key: self.items[key] for key in keys if key in self.items}

    shared = False

    def open_rows(self, state: OutboxState, destinations=None) -> Iterator[OutboxRow]:
        """Rows of a state, oldest first."""
        with self.faults.around("open_rows"), self._lock:
            found = [row for row in self.items.values() if row.state == state]
        found = [row for row in found if destinations is None or row.destination in destinations]
        yield from sorted(found, key=lambda row: (row.due_at if state == "SCHEDULED" else 0, row.staged_at))

    def due_rows(self, now: float, destinations=None) -> Iterator[OutboxRow]:
        with self.faults.around("due_rows"), self._lock:
            found = [row for row in self.items.values() if row.state == "SCHEDULED" and row.due_at <= now]
        found = [row for row in found if destinations is None or row.destination in destinations]
        yield from sorted(found, key=lambda row: (row.due_at, row.staged_at))

    def open_shards(self, destination: str) -> list[Iterator[OutboxRow]]:
        unsent = chain(self.open_rows("PENDING", [destination]), self.open_rows("FAILED", [destination]))
        return [unsent, self.open_rows("SCHEDULED", [destination])]

    def changed_rows(self, wanted: RowFilter) -> Iterator[OutboxRow]:
        """Rows that were changed since a time, in one page."""
        rows = [row for row in self.items.values() if row.updated_at >= wanted.after]
        rows = [row for row in rows if not wanted.tenants or row.tenant_id in wanted.tenants]
        rows = [row for row in rows if not wanted.correlations or row.correlation_id in wanted.correlations]
        wanted.on_skipped(len(self.items) - len(rows))
        return iter(rows)

    def tenant_rows(self, tenant_id: str) -> Iterator[OutboxRow]:
        return iter([row for row in self.items.values() if row.tenant_id == tenant_id])

    def delete(self, key: str) -> None:
        del self.items[key]

    def replace_scheduled(self, stored: OutboxRow, row: OutboxRow) -> bool:
        with self.faults.around("replace_scheduled"), self._lock:
            if self.items.get(row.key) == stored:
                self.items[row.key] = row
            return self.items.get(row.key) == row

    def end_backoff(self, key: str, *, now: float) -> bool:
        with self.faults.around("end_backoff"), self._lock:
            row = self.items.get(key)
            if row is None or row.state != "PENDING" or row.due_at <= now:
                return False
            self.items[key] = replace(row, due_at=0.0)
            return True

    def leases(self, run: Run) -> ItemLeases:
        return ItemLeases(self, run)

    def wait(self, seconds: float) -> bool:  # noqa: ARG002 - the stream reports new rows
        """Do nothing, because the stream reports new rows."""
        return False

    # --- Leases -----------------------------------------------------------------------------------------------------

    def lease_row(self, key: str, *, owner: str, now: float, until: float) -> OutboxRow | None:
        with self.faults.around("lease_row"), self._lock:
            row = self.items.get(key)
            if row is None or row.state != "PENDING" or row.due_at > now:
                return None
            if row.owner not in {None, owner} and row.lease_until > now:
                return None
            self.items[key] = replace(row, owner=owner, lease_until=until)
            return self.items[key]

    def lease_group(self, key: str, *, owner: str, now: float, until: float) -> Group | None:
        with self.faults.around("lease_group"), self._lock:
            group = self.groups.get(key)
            if group is None or (group.owner not in {None, owner} and group.lease_until > now):
                return None
            self.groups[key] = replace(group, owner=owner, lease_until=until)
            return self.groups[key]

    def release_group(self, key: str, *, owner: str, emptied: bool, ttl: int) -> bool:
        assert not emptied or ttl > 0
        with self.faults.around("release_group"), self._lock:
            group = self.groups.get(key)
            if group is None or group.owner != owner or (emptied and group.pending):
                return False
            self.groups[key] = replace(group, owner=None, lease_until=0.0)
            return True

    # --- What became of a row ---------------------------------------------------------------------------------------

    def settle_row(self, row: OutboxRow, *, owner: str | None) -> bool:
        with self.faults.around("settle_row"), self._lock:
            present = self.items.get(row.key)
            if present is None or present.state != "PENDING" or (owner is not None and present.owner != owner):
                return present == row
            self.items[row.key] = row
            return True

    def settle_head(self, row: OutboxRow, *, group: str, owner: str) -> bool:
        """Record the outcome of a group's first row, and remove it from the group."""
        with self.faults.around("settle_head"), self._lock:
            present = self.items.get(row.key)
            if present is None or present.state != "PENDING" or not self._pop(row.place, group, owner):
                return self._once(owner, group, row.place, row.state)
            self.items[row.key] = row
            self._tokens.add(f"{owner} {group} {row.place} {row.state}")
            return True

    def drop_head(self, key: str, *, group: str, owner: str) -> bool:
        """Remove a group's first entry, whose row no longer needs to be sent."""
        with self.faults.around("drop_head"), self._lock:
            present, place = self.items.get(key), key.partition("#")[2]
            if present is not None and present.state not in {"SENT", "DISCARDED", "SCHEDULED"}:
                return False
            if not self._pop(place, group, owner):
                return self._once(owner, group, place, "drop")
            self._tokens.add(f"{owner} {group} {place} drop")
            return True

    def _once(self, owner: str, group: str, place: str, what: str) -> bool:
        """Return whether a request with the same client token has already been committed."""
        return f"{owner} {group} {place} {what}" in self._tokens

    def _pop(self, place: str, key: str, owner: str) -> bool:
        group = self.groups.get(key)
        if group is None or group.owner != owner or group.pending[:1] != (place,):
            return False
        self.groups[key] = replace(group, pending=group.pending[1:])
        return True

    # --- Transactions -----------------------------------------------------------------------------------------------

    def commit(self, writes: Sequence[TableWrite], *, token: str) -> int | None:
        """Apply the writes atomically."""
        assert 0 < len(token) <= 36
        with self.faults.around("commit"), self._lock:
            if token in self._tokens:
                return None
            refused = self.refused(writes)
            if refused is None:
                self._tokens.add(token)
                self.apply(writes)
            return refused

    def refused(self, writes: Sequence[TableWrite]) -> int | None:
        """The first write whose condition does not hold."""
        for index, write in enumerate(writes):
            if self.refuse_write == index or (
                write.action == "Put" and self._is_row(write) and not self._may_put(write)
            ):
                return index
            group = self.groups.get(str(write.key.get(PARTITION_KEY)))
            if ":most" in write.values and group is not None and len(group.pending) > write.values[":most"]:
                return index
            if ":place" in write.values and (group is None or write.values[":place"] not in group.pending):
                return index
        return None

    def apply(self, writes: Sequence[TableWrite]) -> None:
        """Apply writes without checking their conditions, which the inbox's transaction has already done."""
        with self._lock:
            for write in writes:
                key = str(write.key.get(PARTITION_KEY))
                if write.action == "ConditionCheck":
                    continue
                if self._is_row(write):
                    assert write.item is not None
                    if key not in self.items:
                        self.stream.append(key)
                    self.items[key] = outbox_row(write.item)
                elif write.table == OUTBOX:
                    if key not in self.groups:
                        self.stream.append(key)
                    group = self.groups.get(key, Group(key=key))
                    self.groups[key] = replace(group, pending=(*group.pending, *write.values[":more"]))
                else:
                    self.applied.append(write)

    def _is_row(self, write: TableWrite) -> bool:
        key = str(write.key.get(PARTITION_KEY))
        return write.table == OUTBOX and not key.startswith(OUTBOX_GROUP_MARK)

    def _may_put(self, write: TableWrite) -> bool:
        """Allow a new row if none exists, or the replacement of a row that is still failed or scheduled."""
        present = self.items.get(str(write.key[PARTITION_KEY]))
        if ":failed" in write.values:
            return present is not None and present.state == "FAILED"
        if ":scheduled" in write.values:
            return present is not None and (present.state, present.staged_at) == (
                "SCHEDULED",
                float(write.values[":at"]),
            )
        return present is None
