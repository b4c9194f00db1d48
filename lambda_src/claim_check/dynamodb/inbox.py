"""The inbox in DynamoDB. `claim_check.inbox` explains the protocol.

The gate is one ``UpdateItem`` with `_TAKE_CONDITION`. The commit is one ``TransactWriteItems`` that holds a conditional
put of the inbox row, followed by the handler's writes. If the row's owner token has changed, DynamoDB cancels all of
them. When the handler wrote nothing, the put is sent on its own.

See docs/internals/protocol.md#at-the-commit.
"""

import heapq
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import cache, partial
from typing import Any, Final

from claim_check.dynamodb.client import (
    ConditionFailed,
    DynamoDbItems,
    environment_fix,
    get_item,
    get_items,
    query,
    sample,
    scan,
    scan_changed,
    transact,
    write,
)
from claim_check.dynamodb.message_compression import with_compressed_message, with_plain_message
from claim_check.dynamodb.transaction import Transaction
from claim_check.dynamodb.unit_of_work import DynamoDbUnit
from claim_check.dynamodb.writes import TableWrite
from claim_check.errors import InvalidEnvelope, ReadRefused
from claim_check.inbox import Guard, InboxRow, Refused, Taken, WriteRefused, taken
from claim_check.inbox.rows import DIGEST_MARK, ERASED, POSITION_MARK
from claim_check.runtime import Deadline
from claim_check.spec import tables
from claim_check.spec.stored_formats import FORMER_INBOX_STATES, current_inbox_item, stored_names
from claim_check.spec.tables import OPEN_INDEX, OPEN_SHARD, OPEN_SINCE, PARTITION_KEY, InboxState, plain
lazy from claim_check.inbox.row_filter import RowFilter
lazy from claim_check.spec.state_settings import STATE_ATTRIBUTES
lazy from claim_check.stub_types import DynamoDBClient

_IS_DEAD_LETTERED, _DEAD_LETTERED = tables.state_condition(":deadLettered", "DEAD_LETTERED", FORMER_INBOX_STATES)
_IS_DEAD_LETTERING, _DEAD_LETTERING = tables.state_condition(":deadLettering", "DEAD_LETTERING", FORMER_INBOX_STATES)

_TAKE_CONDITION: Final = (
    "attribute_not_exists(pk) OR ("
    "(fingerprint = :fingerprint OR begins_with(fingerprint, :withPosition) OR begins_with(fingerprint, :withDigest))"
    " AND attempts < :maxAttempts AND ("
    "#state = :failed"
    " OR (#state = :inProgress AND leaseUntil <= :now)"
    f" OR ({_IS_DEAD_LETTERED} AND sqsMessageId <> :sqsMessageId)"
    f" OR ({_IS_DEAD_LETTERING} AND sqsMessageId <> :sqsMessageId AND leaseUntil <= :now)))"
)
"""`claim_check.inbox.may_take` as a condition expression. Contract tests check that the two agree."""

_STATES: Final = {":failed": "FAILED", ":inProgress": "IN_PROGRESS", **_DEAD_LETTERED, **_DEAD_LETTERING}

_HISTORY: Final = (PARTITION_KEY, "fingerprint", "attempts", "attemptsSpent", "lastCode", "lastMessage", "firstSeenAt")
"""Attributes that the gate doesn't overwrite with the new delivery's values."""

_KEPT: Final = frozenset({*_HISTORY, "redriven"})
"""Attributes that the gate never removes. Once a row is marked as redriven, it stays marked."""

STEADY_SECONDS: Final = 120
"""A process stops indexing first attempts once it has been busy this long, with no gap of over half this time.

See docs/internals/decisions.md#a-busy-process-does-not-index-first-attempts.
"""


def inbox_item(row: InboxRow) -> dict[str, Any]:
    """Convert an inbox row to a DynamoDB item. The ``redriven`` attribute is omitted unless the event was redriven."""
    item = tables.to_item(row)
    if not row.redriven:
        del item["redriven"]
    if not row.is_completed:
        item[OPEN_SHARD] = tables.inbox_open_shard(consumer=row.consumer, key=row.key)
        item[OPEN_SINCE] = tables.open_since(row.state, row.updated_at)
    return with_compressed_message(item)


def inbox_row(item: Mapping[str, Any]) -> InboxRow:
    """Convert a DynamoDB item to an `InboxRow`, decompressing its message and translating any obsolete state name."""
    return tables.from_item(InboxRow, current_inbox_item(with_plain_message(item)))


class DynamoDbInbox:
    """Implements `claim_check.inbox.InboxStore` on one DynamoDB table."""

    try_turn_lock = None

    def __init__(self, client: DynamoDBClient, table: str, *, sleep: Callable[[float], object] = time.sleep) -> None:
        self._client = client
        self._table = table
        self._reader = DynamoDbItems(client)
        self._sleep = sleep
        self._busy_since = 0.0
        self._taken_at = 0.0

    # --- InboxTable -------------------------------------------------------------------------------------------------

    def transaction(self, deadline: Deadline, end_reading: object) -> AbstractContextManager[Transaction]:  # noqa: ARG002 - DynamoDB takes no locks
        return nullcontext(Transaction(DynamoDbUnit(deadline, self._reader)))

    def take(self, wanted: InboxRow, *, now: float, max_attempts: int) -> Taken | Refused:
        item = inbox_item(wanted)
        if now - self._taken_at > STEADY_SECONDS / 2:
            self._busy_since = now
        self._taken_at = now
        if now - self._busy_since > STEADY_SECONDS:
            del item[OPEN_SHARD]  # a row that's already indexed stays in the index
        assigned = {name: value for name, value in item.items() if name not in _HISTORY}
        update, names = _take_expression(*assigned)
        numbers = {":zero": 0, ":one": 1, ":now": plain(now), ":maxAttempts": max_attempts}
        before = write(
            self._client,
            TableWrite(
                action="Update",
                table=self._table,
                key={PARTITION_KEY: wanted.key},
                update=update,
                condition=_TAKE_CONDITION,
                names=names,
                values={
                    **{f":{name}": value for name, value in assigned.items()},
                    **_STATES,
                    **numbers,
                    ":firstSeenAt": item["firstSeenAt"],
                    ":fingerprint": wanted.fingerprint,
                    ":withPosition": f"{wanted.fingerprint}{POSITION_MARK}",
                    ":withDigest": f"{wanted.fingerprint}{DIGEST_MARK}",
                },
            ),
            returned="ALL_OLD",
            invalid=InvalidEnvelope,
        )
        if isinstance(before, ConditionFailed):
            return _refused(before)
        return taken(wanted, inbox_row(before) if before else None)

    def replace(self, row: InboxRow, *, guard: Guard | None) -> Refused | None:
        answer = write(self._client, self._guarded_put(row, guard))
        return _refused(answer) if isinstance(answer, ConditionFailed) else None

    def delete(self, key: str) -> None:
        self._client.delete_item(TableName=self._table, Key={PARTITION_KEY: {"S": key}})

    def complete(
        self, row: InboxRow, *, guard: Guard, writes: Sequence[TableWrite], token: str
    ) -> Refused | WriteRefused | None:
        if not writes:
            return self.replace(row, guard=guard)
        failed = transact(self._client, [self._guarded_put(row, guard), *writes], token=token, library_writes=1)
        if failed is None:
            return None
        if failed.index == 0:  # the inbox row is the first write
            return _refused(failed)
        return WriteRefused(failed.index - 1)

    def _guarded_put(self, row: InboxRow, guard: Guard | None) -> TableWrite:
        """Build a put that requires the stored row to match ``guard``, or, without one, not to exist."""
        item = inbox_item(row)
        put = partial(TableWrite, action="Put", table=self._table, key={PARTITION_KEY: row.key}, item=item)
        if guard is None:
            return put(condition="attribute_not_exists(pk)")
        has_state, states = tables.state_condition(":state", guard.state, FORMER_INBOX_STATES)
        has_owner = "#owner = :owner"
        if not guard.owner:  # a damaged row may have none
            has_owner = f"({has_owner} OR attribute_not_exists(#owner))"
        condition = f"{has_owner} AND {has_state}"
        values: dict[str, Any] = {":owner": guard.owner, **states}
        if guard.lease_until is not None:
            has_lease = "leaseUntil = :leaseUntil"
            if guard.lease_until == 0:  # a row with a compressed message omits a zero
                has_lease = f"({has_lease} OR attribute_not_exists(leaseUntil))"
            condition += f" AND {has_lease}"
            values[":leaseUntil"] = plain(guard.lease_until)
        if guard.fingerprint is not None:
            condition += " AND fingerprint = :fingerprint"
            values[":fingerprint"] = guard.fingerprint
        return put(condition=condition, names={"#owner": "owner", "#state": "state"}, values=values)

    # --- InboxReader ------------------------------------------------------------------------------------------------

    def rows(self, keys: Sequence[str]) -> Mapping[str, InboxRow]:
        wanted = [{PARTITION_KEY: key} for key in dict.fromkeys(keys)]
        rows = map(inbox_row, get_items(self._client, self._table, wanted, sleep=self._sleep))
        return {row.key: row for row in rows}

    def state_row(self, key: str) -> InboxRow | None:
        try:
            item = get_item(self._client, self._table, {PARTITION_KEY: key}, attributes=STATE_ATTRIBUTES)
        except ReadRefused as error:
            fix = "check table and Region, and allow this role and tenant with pipeline.grant_read_state"
            raise ReadRefused(f"{error}. Fix: {environment_fix(error.__context__) or fix}") from None
        return inbox_row(item) if item else None

    def open_rows(self, consumer: str, *, state: InboxState | None = None) -> Iterator[InboxRow]:
        for shard in tables.inbox_open_shards(consumer):
            if state is None:
                yield from self._indexed("openShard = :shard", {":shard": shard})
                continue
            condition = "openShard = :shard AND begins_with(openSince, :state)"
            names = stored_names(state, FORMER_INBOX_STATES)
            by_name = [self._indexed(condition, {":shard": shard, ":state": f"{name}#"}) for name in names]
            yield from heapq.merge(*by_name, key=lambda row: row.updated_at)

    def open_shards(self, consumer: str) -> list[Iterator[InboxRow]]:
        return [self._indexed("openShard = :shard", {":shard": shard}) for shard in tables.inbox_open_shards(consumer)]

    def _indexed(self, condition: str, values: Mapping[str, str]) -> Iterator[InboxRow]:
        return map(inbox_row, query(self._client, self._table, condition, values, IndexName=OPEN_INDEX))

    def completed_rows(self, consumer: str, *, after: float, before: float) -> Iterator[InboxRow]:
        condition = "#consumer = :consumer AND #state = :state AND updatedAt >= :after AND updatedAt < :before"
        values = {":consumer": consumer, ":state": "COMPLETED", ":after": plain(after), ":before": plain(before)}
        names = {"#consumer": "consumer", "#state": "state"}
        return _rows_among(scan(self._client, self._table, condition, values, names=names))

    def changed_rows(self, wanted: RowFilter) -> Iterator[InboxRow]:
        return map(inbox_row, scan_changed(self._client, self._table, tables.is_inbox_row, wanted))

    def tenant_rows(
        self, tenant_id: str, *, _on_outbox_row: Callable[[str], None] = lambda _key: None
    ) -> Iterator[InboxRow]:
        # A damaged row may name its tenant only in its key. So does an erased row, which is left out.
        condition = "#id = :id OR (contains(pk, :inKey) AND NOT lastCode = :erased)"
        values = {":id": tenant_id, ":inKey": f"#{tenant_id}#", ":erased": ERASED}
        for item in scan(self._client, self._table, condition, values, names={"#id": "tenantId"}):
            if tables.is_inbox_row(item):
                yield inbox_row(item)
            elif tables.is_outbox_row_of(item, tenant_id):
                _on_outbox_row(item[tables.PARTITION_KEY])

    def consumers(self, *, rows: int) -> set[str]:
        return {row.consumer for row in _rows_among(sample(self._client, self._table, rows)) if row.consumer}


def _rows_among(items: Iterator[dict[str, Any]]) -> Iterator[InboxRow]:
    return map(inbox_row, filter(tables.is_inbox_row, items))


@cache
def _take_expression(*assigned: str) -> tuple[str, Mapping[str, str]]:
    """Return the gate's update expression for these attributes, and its attribute names."""
    absent = [name for name in tables.attribute_names(InboxRow).values() if name not in {*assigned, *_KEPT}]
    sets = [f"#{name} = :{name}" for name in assigned]
    sets.append("fingerprint = if_not_exists(fingerprint, :fingerprint)")
    sets.append("attempts = if_not_exists(attempts, :zero) + :one")
    sets.append("attemptsSpent = if_not_exists(attemptsSpent, :zero)")
    sets.append("firstSeenAt = if_not_exists(firstSeenAt, :firstSeenAt)")
    update = "SET " + ", ".join(sets)
    if absent:
        update += " REMOVE " + ", ".join(f"#{name}" for name in absent)
    return update, {f"#{name}": name for name in [*assigned, *absent]}


def _refused(failed: ConditionFailed) -> Refused:
    return Refused(inbox_row(failed.item) if failed.item else None)
