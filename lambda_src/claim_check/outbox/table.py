"""The outbox in DynamoDB. Every state transition is a single conditional request."""

import hashlib
import heapq
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from claim_check.dynamodb.client import (
    ConditionFailed,
    DynamoDbItems,
    get_items,
    query,
    scan,
    scan_changed,
    transact,
    update,
    write,
)
from claim_check.dynamodb.writes import TableWrite
from claim_check.outbox.items import Group, OutboxItems, outbox_group, outbox_item, outbox_row, still_scheduled
from claim_check.outbox.leases import ItemLeases
from claim_check.outbox.rows import OutboxRow, Run
from claim_check.spec import tables
from claim_check.spec.tables import OPEN_INDEX, PARTITION_KEY, OutboxState, is_outbox_row
lazy from claim_check.inbox.row_filter import RowFilter
lazy from claim_check.stub_types import DynamoDBClient

_FREE: Final = "(attribute_not_exists(#owner) OR #owner = :owner OR leaseUntil <= :now)"
_LEASE: Final = "SET #owner = :owner, leaseUntil = :until"
_OWNER: Final = {"#owner": "owner"}
_STATE: Final = {"#state": "state"}

_INDEX_RANGES: Final = {
    "PENDING": [("begins_with(openSince, :state)", "PENDING#")],
    "FAILED": [("openSince < :state", "PENDING#"), ("openSince > :state", "PENDING$")],  # "$" follows "#"
}
"""The index ranges that hold each state's rows. ``FAILED`` covers every indexed row that isn't pending."""

_DUE_PAGE_ROWS: Final = 200
"""Pages of scheduled rows are small, because one is read from every shard before the first row is known."""


class DynamoDbOutbox(OutboxItems):
    """Implements `claim_check.outbox.rows.OutboxStore` on one DynamoDB table."""

    shared = False

    def __init__(self, client: DynamoDBClient, table: str, *, sleep: Callable[[float], object] = time.sleep) -> None:
        self._client = client
        self.name = table
        self._sleep = sleep

    def rows(self, keys: Sequence[str], tx: object = None) -> Mapping[str, OutboxRow]:  # noqa: ARG002 - only SQL stores need it
        wanted = [{PARTITION_KEY: key} for key in dict.fromkeys(keys)]
        items = get_items(self._client, self.name, wanted, sleep=self._sleep)
        return {row.key: row for row in map(outbox_row, filter(is_outbox_row, items))}

    def reader(self) -> DynamoDbItems:
        return DynamoDbItems(self._client, of_handler=False)

    def open_rows(self, state: OutboxState, destinations: Collection[str] | None = None) -> Iterator[OutboxRow]:
        if state == "SCHEDULED":
            yield from self._scheduled(tables.due_order(), destinations)
            return
        for shard in tables.outbox_open_shards():
            parts = [self._indexed(shard, condition, bound) for condition, bound in _INDEX_RANGES.get(state, ())]
            for row in heapq.merge(*parts, key=lambda row: row.staged_at):
                if destinations is None or row.destination in destinations:
                    yield row

    def due_rows(self, now: float, destinations: Collection[str] | None = None) -> Iterator[OutboxRow]:
        return self._scheduled(tables.due_order(now), destinations)

    def open_shards(self, destination: str) -> list[Iterator[OutboxRow]]:  # noqa: ARG002 - destinations share the shards
        return [
            map(outbox_row, query(self._client, self.name, "openShard = :shard", {":shard": one}, IndexName=OPEN_INDEX))
            for one in tables.outbox_open_shards() + tables.outbox_due_shards()
        ]

    def _scheduled(self, last: str, destinations: Collection[str] | None) -> Iterator[OutboxRow]:
        """Yield the scheduled rows earliest first, up to those whose sort key starts with ``last``."""
        shards = [
            self._indexed(shard, "openSince < :state", f"{last}$", Limit=_DUE_PAGE_ROWS)
            for shard in tables.outbox_due_shards()
        ]
        for row in heapq.merge(*shards, key=lambda row: (row.due_at, row.staged_at)):
            if destinations is None or row.destination in destinations:
                yield row

    def _indexed(self, shard: str, condition: str, bound: str, **options: Any) -> Iterator[OutboxRow]:
        condition = f"openShard = :shard AND {condition}"
        values = {":shard": shard, ":state": bound}
        return map(outbox_row, query(self._client, self.name, condition, values, IndexName=OPEN_INDEX, **options))

    def changed_rows(self, wanted: RowFilter) -> Iterator[OutboxRow]:
        return map(outbox_row, scan_changed(self._client, self.name, is_outbox_row, wanted))

    def tenant_rows(self, tenant_id: str) -> Iterator[OutboxRow]:
        values = {":id": tenant_id, ":inKey": f"#{tenant_id}#"}  # a damaged row may name its tenant only in its key
        items = scan(self._client, self.name, "#id = :id OR contains(pk, :inKey)", values, names={"#id": "tenantId"})
        return (outbox_row(item) for item in items if tables.is_outbox_row_of(item, tenant_id))

    def delete(self, key: str) -> None:
        self._client.delete_item(TableName=self.name, Key={PARTITION_KEY: {"S": key}})

    def commit(self, writes: Sequence[TableWrite], *, token: str) -> int | None:
        failed = transact(self._client, writes, token=token, of_handler=False)
        return None if failed is None else failed.index

    def replace_scheduled(self, stored: OutboxRow, row: OutboxRow) -> bool:
        condition = still_scheduled(stored)
        put = replace(self._put(row), condition=condition.expression, values=condition.values)
        return self._write(put, row)

    def end_backoff(self, key: str, *, now: float) -> bool:
        condition = "#state = :pending AND dueAt > :now"
        values = {":pending": "PENDING", ":now": now, ":due": 0}
        key_of_item = {PARTITION_KEY: key}
        item = update(self._client, self.name, key_of_item, "SET dueAt = :due", condition=condition, values=values)
        return item is not None

    def leases(self, run: Run) -> ItemLeases:
        return ItemLeases(self, run)

    def wait(self, seconds: float) -> bool:  # noqa: ARG002 - the stream reports new rows
        return False

    # --- Leases -----------------------------------------------------------------------------------------------------

    def lease_row(self, key: str, *, owner: str, now: float, until: float) -> OutboxRow | None:
        condition = f"#state = :pending AND dueAt <= :now AND {_FREE}"
        values = {":pending": "PENDING", ":owner": owner, ":now": now, ":until": until}
        item = update(self._client, self.name, {PARTITION_KEY: key}, _LEASE, condition=condition, values=values)
        return None if item is None else outbox_row(item)

    def lease_group(self, key: str, *, owner: str, now: float, until: float) -> Group | None:
        condition = f"attribute_exists(pk) AND {_FREE}"
        values = {":owner": owner, ":now": now, ":until": until}
        item = update(self._client, self.name, {PARTITION_KEY: key}, _LEASE, condition=condition, values=values)
        return None if item is None else outbox_group(item)

    def release_group(self, key: str, *, owner: str, emptied: bool, ttl: int) -> bool:
        change = "REMOVE #owner, leaseUntil"
        condition = "#owner = :owner"
        values: dict[str, Any] = {":owner": owner}
        if emptied:
            change = f"SET #ttl = :ttl {change}"
            condition += " AND (attribute_not_exists(pending) OR size(pending) = :none)"
            values |= {":ttl": ttl, ":none": 0}
        item = update(self._client, self.name, {PARTITION_KEY: key}, change, condition=condition, values=values)
        return item is not None

    # --- Results ----------------------------------------------------------------------------------------------------

    def settle_row(self, row: OutboxRow, *, owner: str | None) -> bool:
        put = self._put(row)
        if owner is not None:
            put = replace(
                put,
                condition=f"{put.condition} AND #owner = :owner",
                names={**put.names, **_OWNER},
                values={**put.values, ":owner": owner},
            )
        return self._write(put, row)

    def settle_head(self, row: OutboxRow, *, group: str, owner: str) -> bool:
        return self._pop(row.place, group, owner, self._put(row), what=row.state)

    def drop_head(self, key: str, *, group: str, owner: str) -> bool:
        check = TableWrite(
            action="ConditionCheck",
            table=self.name,
            key={PARTITION_KEY: key},
            condition="attribute_not_exists(pk) OR #state IN (:sent, :discarded, :scheduled)",
            names=_STATE,
            values={":sent": "SENT", ":discarded": "DISCARDED", ":scheduled": "SCHEDULED"},
        )
        return self._pop(key.partition("#")[2], group, owner, check, what="drop")

    def _write(self, put: TableWrite, row: OutboxRow) -> bool:
        """Return whether ``row`` is stored now, by this request or by an earlier one whose response was lost."""
        answer = write(self._client, put)
        if isinstance(answer, ConditionFailed):
            return answer.item is not None and outbox_row(answer.item) == row
        return True

    def _put(self, row: OutboxRow) -> TableWrite:
        return TableWrite(
            action="Put",
            table=self.name,
            key={PARTITION_KEY: row.key},
            item=outbox_item(row),
            condition="#state = :pending",
            names=_STATE,
            values={":pending": "PENDING"},
        )

    def _pop(self, entry: str, group: str, owner: str, other: TableWrite, *, what: str) -> bool:
        """Remove the first entry from a FIFO group, in one idempotent transaction with the write ``other``."""
        pop = TableWrite(
            action="Update",
            table=self.name,
            key={PARTITION_KEY: group},
            update="REMOVE pending[0]",
            condition="#owner = :owner AND pending[0] = :place",
            names=_OWNER,
            values={":owner": owner, ":place": entry},
        )
        token = hashlib.sha256(f"{owner} {group} {entry} {what}".encode()).hexdigest()[:32]
        return self.commit([pop, other], token=token) is None
