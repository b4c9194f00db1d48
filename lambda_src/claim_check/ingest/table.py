"""An ingester's ledger in DynamoDB.

To distribute writes, each bucket's rows are spread over a few partitions by a hash of the object key. The number of
partitions can't be changed for an existing ledger.

The object key is the sort key, so merging the partitions yields all rows in S3's listing order. The merge uses
consistent reads and constant memory. A reconciliation can therefore compare the ledger with the S3 listing in a single
pass.

A secondary index with a single partition could provide the same order. The ledger doesn't use such an index, because it
would double every write, and cap writes at 1,000 per second.
"""

import heapq
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, cast

from claim_check.dynamodb.client import ConditionFailed, DynamoDbItems, get_item, query, transact, write
from claim_check.dynamodb.transaction import Transaction
from claim_check.dynamodb.unit_of_work import DynamoDbUnit
from claim_check.dynamodb.writes import TableWrite
from claim_check.errors import CommitFailed
from claim_check.inbox import WriteRefused
from claim_check.ingest.ledger import LedgerRefused, LedgerRow
from claim_check.runtime import Deadline
from claim_check.spec import tables
from claim_check.spec.stored_formats import former_failure_count
from claim_check.spec.tables import LEDGER_ONLY, PARTITION_KEY, SORT_KEY, TTL
lazy from claim_check.stub_types import DynamoDBClient

_PAGE_ROWS: Final = 500
"""How many rows from each partition are held in memory at once."""


def ledger_item(row: LedgerRow) -> dict[str, Any]:
    item = {**tables.to_item(row), **_key(tables.ledger_shard(bucket=row.bucket, key=row.key), row.key)}
    del item["bucket"]
    return item


def ledger_row(item: Mapping[str, Any]) -> LedgerRow:
    bucket = item[PARTITION_KEY].rpartition("#")[0]
    return tables.from_item(LedgerRow, item, bucket=bucket, key=item[SORT_KEY])


class DynamoDbLedger:
    """Implements `claim_check.ingest.ledger.LedgerTable` on one DynamoDB table."""

    def __init__(self, client: DynamoDBClient, table: str) -> None:
        self._client = client
        self._table = table

    def transaction(self, deadline: Deadline) -> Transaction:
        return Transaction(DynamoDbUnit(deadline, DynamoDbItems(self._client)))

    def read(self, *, bucket: str, key: str) -> LedgerRow | None:
        item = get_item(self._client, self._table, _key(tables.ledger_shard(bucket=bucket, key=key), key))
        return ledger_row(item) if item else None

    def write(
        self, row: LedgerRow, *, seen: str | None, writes: Sequence[TableWrite]
    ) -> LedgerRefused | WriteRefused | None:
        item = ledger_item(row)
        key = _key(item[PARTITION_KEY], row.key)
        put = TableWrite(action="Put", table=self._table, key=key, item=item, condition="attribute_not_exists(pk)")
        if seen is not None:
            names = {"#revision": "revision"}
            values = {":seen": seen}
            put = replace(put, condition="#revision = :seen", names=names, values=values)
        answer: object
        if writes:
            answer = transact(self._client, [put, *writes], token=row.revision, library_writes=1)
        else:
            answer = write(self._client, put, refused=CommitFailed)
        if not isinstance(answer, ConditionFailed):
            return None
        if answer.index > 0:
            return WriteRefused(answer.index - 1)
        return LedgerRefused(ledger_row(answer.item) if answer.item else None)

    def count_failure(self, sqs_message_id: str, *, receive_count: int, expires_at: int) -> int:
        """Store the receive count in a set, so that repeating the call doesn't count a failure twice."""
        answer = self._note(sqs_message_id, "ADD failedReceives :value SET #ttl = :ttl", {receive_count}, expires_at)
        return len(answer["failedReceives"]) + former_failure_count(answer)

    def first_failure(self, sqs_message_id: str, *, now: float, expires_at: int) -> float:
        change = "SET firstFailedAt = if_not_exists(firstFailedAt, :value), #ttl = :ttl"
        return float(self._note(sqs_message_id, change, math.ceil(now), expires_at)["firstFailedAt"])

    def replace_code(self, sqs_message_id: str, code: str, *, expires_at: int) -> str | None:
        before = self._note(sqs_message_id, "SET lastCode = :value, #ttl = :ttl", code, expires_at, returned="ALL_OLD")
        return cast("str | None", before.get("lastCode"))

    def _note(
        self, sqs_message_id: str, change: str, value: object, expires_at: int, *, returned: str = "ALL_NEW"
    ) -> Any:
        """Update the item that records a message's failures, and return its attributes."""
        note = TableWrite(
            action="Update",
            table=self._table,
            key=_key(f"failures#{sqs_message_id}", LEDGER_ONLY),
            update=change,
            names={"#ttl": TTL},
            values={":value": value, ":ttl": expires_at},
        )
        return write(self._client, note, returned=returned)

    def rows(self, *, bucket: str, prefix: str, start_after: str) -> Iterator[LedgerRow]:
        """Iterate over a bucket's rows in the byte order of their keys, by merging all partitions."""
        shards = (self._shard(shard, prefix, start_after) for shard in tables.ledger_shards(bucket))
        return heapq.merge(*shards, key=lambda row: row.key.encode())

    def _shard(self, shard: str, prefix: str, start_after: str) -> Iterator[LedgerRow]:
        condition = "pk = :pk"
        values = {":pk": shard}
        if prefix:
            condition += " AND begins_with(sk, :prefix)"
            values[":prefix"] = prefix
        start = _key(shard, start_after) if start_after else None  # the start key doesn't have to exist
        options = {"ConsistentRead": True, "Limit": _PAGE_ROWS}
        return map(ledger_row, query(self._client, self._table, condition, values, start=start, **options))


def _key(partition: str, sort: str) -> dict[str, str]:
    return {PARTITION_KEY: partition, SORT_KEY: sort}
