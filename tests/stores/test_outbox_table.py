"""The contract that every `OutboxStore` must meet: leases, fenced writes, group order, and transactions."""

import itertools
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from typing import Any

import pytest

from claim_check.aws.session import Clients
from claim_check.dynamodb.client import from_dynamodb
from claim_check.dynamodb.transaction import Transaction
from claim_check.dynamodb.unit_of_work import DynamoDbUnit
from claim_check.dynamodb.writes import Condition, Table
from claim_check.errors import (
    AlreadyStaged,
    CommitFailed,
    Conflict,
    OutboxFull,
    PermanentError,
    ReadRefused,
    Unavailable,
)
from claim_check.inbox.row_filter import RowFilter
from claim_check.outbox.failed import FailedRows
from claim_check.outbox.items import Group, OutboxItems, outbox_group, outbox_item
from claim_check.outbox.rows import OutboxRow, OutboxStore, Run
from claim_check.outbox.table import DynamoDbOutbox
from claim_check.runtime import Deadline, Runtime
from claim_check.settings import OnPoison
from claim_check.spec import tables
from claim_check.spec.limits import OUTBOX_GROUP_MAX_PENDING
from claim_check.spec.tables import TTL
from claim_check.sql import Database, PostgresOutbox
from claim_check.testing.clock import ManualClock
from claim_check.testing.objects import InMemoryObjects
from tests.support.cli import run_cli
from tests.support.fakes.outbox_table import FakeOutboxTable
from tests.support.outbox_rows import NOW, row_of
from tests.support.outbox_world import relay_settings
from tests.support.tables import create_table

UNTIL = NOW + 60.5


@dataclass
class Case:
    """The outbox table under test, with direct access to its stored data.

    Attributes:
        table: The table.
        group: Reads a group's item.
        inserted: Returns the keys of the inserts that the stream reports, in order for each item.
    """

    table: OutboxStore
    group: Callable[[str], Group | None]
    inserted: Callable[[], list[str]]
    runtime: Runtime = field(default_factory=lambda: ManualClock().runtime(new_id=lambda: uuid.uuid4().hex))

    def stage(self, *rows: OutboxRow) -> None:
        """Commit rows, and add them to their groups."""
        with self.table.transaction(self.runtime) as tx:
            for row in rows:
                self.table.stage(row, tx)

    @property
    def requests(self) -> DynamoDbOutbox | FakeOutboxTable:
        assert isinstance(self.table, DynamoDbOutbox | FakeOutboxTable)
        return self.table

    def row(self, key: str) -> OutboxRow | None:
        return self.table.rows([key]).get(key)


_numbers = itertools.count(1)


def group_name() -> str:
    return f"g-{next(_numbers)}-{uuid.uuid4().hex[:8]}"


@pytest.fixture(scope="module")
def fake() -> Case:
    table = FakeOutboxTable()
    return Case(table, table.groups.get, lambda: list(table.stream))


@pytest.fixture(scope="module")
def postgres(database: Database) -> Case:
    """The PostgreSQL adapter, with its own database."""

    def group(key: str) -> Group | None:
        found = database.execute(
            b"SELECT key FROM claim_check.outbox WHERE group_key = %s AND group_position > 0 ORDER BY group_position",
            [key],
        )
        return Group(key=key, pending=tuple(str(one).partition("#")[2] for (one,) in found))

    return Case(PostgresOutbox(database), group, list)


@pytest.fixture(scope="module")
def real(clients: Clients) -> Case:
    """The DynamoDB adapter, with its own table."""
    stream: Any = {"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"}
    client, name = clients.dynamodb, create_table(clients, StreamSpecification=stream)

    def group(key: str) -> Group | None:
        item = client.get_item(TableName=name, Key={"pk": {"S": key}}).get("Item")
        return outbox_group(from_dynamodb(item)) if item else None

    def inserted() -> list[str]:
        return [
            one["dynamodb"]["Keys"]["pk"]["S"] for one in stream_records(clients, name) if one["eventName"] == "INSERT"
        ]

    return Case(DynamoDbOutbox(client, name), group, inserted)


def stream_records(clients: Clients, table: str) -> Iterator[dict[str, Any]]:
    assert clients._session is not None
    streams = clients._session.client("dynamodbstreams", endpoint_url=clients.dynamodb.meta.endpoint_url)
    arn = clients.dynamodb.describe_table(TableName=table)["Table"]["LatestStreamArn"]
    for shard in streams.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"]:
        iterator = streams.get_shard_iterator(
            StreamArn=arn, ShardId=shard["ShardId"], ShardIteratorType="TRIM_HORIZON"
        )["ShardIterator"]
        yield from streams.get_records(ShardIterator=iterator)["Records"]


def test_a_staged_row_reads_back_as_it_was(case: Case) -> None:
    row = row_of()
    case.stage(row)
    assert case.row(row.key) == row
    assert case.table.rows([row.key, "nothing#t-1#there"]) == {row.key: row}


def test_staging_an_existing_row_fails_and_commits_nothing(case: Case) -> None:
    row = row_of()
    other = row_of()
    case.stage(row)
    with pytest.raises(AlreadyStaged if case.table.takes_locks else CommitFailed):
        case.stage(other, replace(row, body="other"))
    with pytest.raises(Conflict if case.table.takes_locks else CommitFailed):
        case.stage(other, replace(row, fingerprint="0" * 64))
    assert case.row(row.key) == row
    assert case.row(other.key) is None  # nothing of them is committed


def test_a_failed_condition_on_the_applications_own_item_raises_its_error(real: Case) -> None:
    orders = Table(real.table.name, partition_key="pk")
    is_new = Condition(expression="attribute_not_exists(pk)")

    def place_order() -> None:
        with real.table.transaction(real.runtime) as tx:
            tx.put(orders, {"pk": "order-1"}, condition=is_new, if_condition_fails=PermanentError("exists"))
            real.table.stage(row_of(), tx)

    place_order()
    with pytest.raises(PermanentError, match="exists"):
        place_order()


def test_a_commit_repeated_with_the_same_token_succeeds(items: Case) -> None:
    assert isinstance(items.table, OutboxItems)
    tx = Transaction(DynamoDbUnit(Deadline(items.runtime, 60)))
    items.table.stage(row_of(), tx)
    assert [items.table.commit(tx.writes, token="a" * 36) for _ in range(2)] == [None, None]


def test_a_group_lists_its_rows_in_commit_order(case: Case) -> None:
    group = group_name()
    rows = [row_of(group) for _ in range(5)]
    for row in (rows[:1], rows[1:4], rows[4:]):
        case.stage(*row)
    found = case.group(rows[0].group_key or "")
    assert found is not None
    assert found.pending == tuple(row.place for row in rows)


def test_staging_into_a_full_group_raises_outbox_full(items: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("claim_check.outbox.items._MOST_BEFORE", 1)
    group = group_name()
    rows = [row_of(group) for _ in range(3)]
    items.stage(*rows[:2])
    with pytest.raises(OutboxFull):
        items.stage(rows[2])
    assert items.row(rows[2].key) is None


def test_a_staged_row_and_its_group_appear_in_the_stream(items: Case) -> None:
    row = row_of(group_name())
    items.stage(row)
    assert {row.key, row.group_key} <= set(items.inserted())


def test_concurrent_writers_all_get_a_place_in_the_group(case: Case) -> None:
    rows = [row_of("crowded") for _ in range(24)]

    def stage(row: OutboxRow) -> None:
        for _ in range(200):
            try:
                case.stage(row)
            except Unavailable:
                continue
            return
        pytest.fail("never committed")

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(stage, rows))
    found = case.group(rows[0].group_key or "")
    assert found is not None
    assert sorted(found.pending) == sorted(row.place for row in rows)


def test_only_one_relay_can_lease_a_row_at_a_time(items: Case) -> None:
    row = row_of()
    items.stage(row)
    ours = items.requests.lease_row(row.key, owner="me", now=NOW, until=UNTIL)
    assert ours == replace(row, owner="me", lease_until=UNTIL)
    assert items.requests.lease_row(row.key, owner="you", now=NOW, until=UNTIL) is None
    again = items.requests.lease_row(row.key, owner="me", now=NOW, until=UNTIL)  # the reply was lost
    assert again == replace(row, owner="me", lease_until=UNTIL)
    assert items.requests.lease_row(row.key, owner="you", now=UNTIL, until=UNTIL + 1) is not None


def test_a_row_leased_by_a_dead_relay_can_be_taken_over_and_settled(items: Case) -> None:
    row = row_of()
    items.stage(row)
    items.requests.lease_row(row.key, owner="dead", now=NOW, until=UNTIL)
    taken = items.requests.lease_row(row.key, owner="me", now=UNTIL, until=UNTIL + 60)
    assert taken == replace(row, owner="me", lease_until=UNTIL + 60)
    failed = replace(row, state="FAILED")
    assert items.requests.settle_row(failed, owner="me")
    assert items.requests.settle_row(failed, owner="me")  # the reply was lost
    assert items.table.rows([row.key])[row.key] == failed


@pytest.mark.parametrize("change", [{"state": "SENT"}, {"state": "FAILED"}, {"due_at": NOW + 0.5}], ids=str)
def test_a_row_that_is_not_pending_and_due_cannot_be_leased(items: Case, change: dict[str, Any]) -> None:
    row = row_of(**change)
    items.stage(row)
    assert items.requests.lease_row(row.key, owner="me", now=NOW, until=UNTIL) is None


def test_a_missing_row_or_group_cannot_be_leased_or_settled(items: Case) -> None:
    assert items.requests.lease_row("invoices#t-1#none", owner="me", now=NOW, until=UNTIL) is None
    assert items.requests.lease_group("@invoices#none", owner="me", now=NOW, until=UNTIL) is None
    assert not items.requests.settle_row(row_of(), owner=None)


def sent(row: OutboxRow) -> OutboxRow:
    return replace(row, state="SENT", body=None, attributes={}, owner=None, lease_until=0.0, ttl=99, sqs_message_id="s")


def test_a_relay_that_lost_its_lease_cannot_settle_the_row(items: Case) -> None:
    row = row_of()
    items.stage(row)
    items.requests.lease_row(row.key, owner="me", now=NOW, until=UNTIL)
    items.requests.lease_row(row.key, owner="you", now=UNTIL, until=UNTIL + 60)
    assert not items.requests.settle_row(replace(sent(row), sqs_message_id="mine"), owner="me")
    assert items.requests.settle_row(sent(row), owner="you")
    assert items.requests.settle_row(sent(row), owner="you")  # the reply was lost
    assert items.row(row.key) == sent(row)


def test_a_sent_row_cannot_be_marked_as_failed(items: Case) -> None:
    row = row_of()
    items.stage(row)
    assert items.requests.settle_row(sent(row), owner=None)
    assert not items.requests.settle_row(replace(row, state="FAILED"), owner=None)
    assert items.row(row.key) == sent(row)


def test_unsent_rows_are_found_by_their_state_oldest_first(case: Case) -> None:
    rows = [row_of(staged_at=NOW + place, key=f"invoices#t-{uuid.uuid4().hex}#{place}") for place in (3, 1, 2)]
    failed, done = row_of(), row_of()
    case.stage(*rows, failed, done)
    run = Hand(case, failed, done)
    run.next()
    run.leases.settle([replace(failed, state="FAILED"), sent(done)])
    pending = list(case.table.open_rows("PENDING"))
    assert {row.key for row in rows} <= {row.key for row in pending}
    assert {failed.key, done.key}.isdisjoint(row.key for row in pending)
    assert failed.key in {row.key for row in case.table.open_rows("FAILED")}
    assert failed.key in {row.key for row in case.table.open_rows("FAILED", [failed.destination])}
    assert list(case.table.open_rows("FAILED", ["another"])) == []
    for shard in tables.outbox_open_shards():
        ages = [row.staged_at for row in pending if tables.outbox_open_shard(row.key) == shard]
        assert ages == sorted(ages)


def test_changed_rows_are_found_by_time_and_tenant(case: Case) -> None:
    tenant = uuid.uuid4().hex
    old, new = (row_of(tenant_id=tenant, updated_at=NOW + seconds) for seconds in (0, 2))
    other = row_of(updated_at=NOW + 2)
    case.stage(old, new, other)

    def changed(after: float, *tenants: str) -> set[str]:
        rows = case.table.changed_rows(RowFilter(after=after, tenants=tenants))
        return {row.key for row in rows} & {old.key, new.key, other.key}

    assert changed(0, tenant, "absent") == {old.key, new.key}
    assert changed(NOW + 1, tenant) == {new.key}
    assert changed(NOW + 1) == {new.key, other.key}


def leased(items: Case, *rows: OutboxRow, owner: str = "me") -> str:
    """Stage a group's rows, lease the group, and return its key."""
    items.stage(*rows)
    key = rows[0].group_key or ""
    found = items.requests.lease_group(key, owner=owner, now=NOW, until=UNTIL)
    assert found == Group(key=key, pending=tuple(row.place for row in rows), owner=owner, lease_until=UNTIL)
    return key


def two(group: str | None = None) -> tuple[OutboxRow, OutboxRow]:
    group = group or group_name()
    return row_of(group), row_of(group)


def test_only_one_relay_can_lease_a_group_at_a_time(items: Case) -> None:
    key = leased(items, *two())
    assert items.requests.lease_group(key, owner="you", now=NOW, until=UNTIL) is None
    assert items.requests.lease_group(key, owner="me", now=NOW, until=UNTIL) is not None
    assert items.requests.lease_group(key, owner="you", now=UNTIL, until=UNTIL + 60) is not None


def test_a_sent_row_is_removed_from_its_group(items: Case) -> None:
    first, second = two()
    key = leased(items, first, second)
    assert items.requests.settle_head(sent(first), group=key, owner="me")
    assert items.requests.settle_head(sent(first), group=key, owner="me")  # the reply was lost: the same request
    found = items.group(key)
    assert found is not None
    assert found.pending == (second.place,)
    assert items.row(first.key) == sent(first)


def test_row_cannot_be_marked_as_sent_before_an_earlier_row_of_its_fifo_group(items: Case) -> None:
    first, second = two()
    key = leased(items, first, second)
    assert not items.requests.settle_head(sent(second), group=key, owner="me")
    assert items.row(second.key) == second


def test_a_relay_that_lost_its_lease_cannot_advance_or_release_the_group(items: Case) -> None:
    first, second = two()
    key = leased(items, first, second)
    items.requests.lease_group(key, owner="you", now=UNTIL, until=UNTIL + 60)
    assert not items.requests.settle_head(sent(first), group=key, owner="me")
    assert not items.requests.drop_head(first.key, group=key, owner="me")
    assert not items.requests.release_group(key, owner="me", emptied=False, ttl=99)
    assert items.row(first.key) == first
    assert items.requests.lease_group(key, owner="me", now=UNTIL, until=UNTIL + 60) is None


@pytest.mark.parametrize("state, dropped", [("SENT", True), ("DISCARDED", True), ("PENDING", False)])
def test_a_pending_row_cannot_be_removed_from_the_head_of_a_fifo_group(items: Case, state: Any, dropped: bool) -> None:
    group = group_name()
    row = row_of(group, state=state)
    key = leased(items, row)
    assert items.requests.drop_head(row.key, group=key, owner="me") is dropped
    found = items.group(key)
    assert found is not None
    assert (found.pending == ()) is dropped


def test_marking_a_fifo_group_as_empty_fails_if_a_row_was_just_staged(items: Case) -> None:
    first, second = two()
    key = leased(items, first)
    items.requests.settle_head(sent(first), group=key, owner="me")
    items.stage(second)  # while the relay believes the group is empty
    assert not items.requests.release_group(key, owner="me", emptied=True, ttl=99)
    again = items.requests.lease_group(key, owner="me", now=NOW, until=UNTIL)
    assert again is not None
    assert again.pending == (second.place,)
    items.requests.settle_head(sent(second), group=key, owner="me")
    assert items.requests.release_group(key, owner="me", emptied=True, ttl=99)
    assert items.requests.lease_group(key, owner="you", now=NOW, until=UNTIL) is not None


@pytest.mark.parametrize("state", ["PENDING", "FAILED"])
def test_the_item_of_an_unsent_row_has_no_ttl_attribute(state: Any) -> None:
    """A TTL of 0 would be in the past."""
    assert TTL not in outbox_item(row_of(state=state))


def test_staging_an_event_removes_the_ttl_from_the_item_of_an_empty_fifo_group(real: Case, clients: Clients) -> None:
    assert isinstance(real.table, DynamoDbOutbox)
    table = real.table.name
    first, second = two()
    key = leased(real, first)
    real.requests.settle_head(sent(first), group=key, owner="me")
    real.requests.release_group(key, owner="me", emptied=True, ttl=99)

    def ttl() -> object:
        item = clients.dynamodb.get_item(TableName=table, Key={"pk": {"S": key}})["Item"]
        return item.get(TTL)

    assert ttl() == {"N": "99"}
    real.stage(second)
    assert ttl() is None


class Hand:
    """One run of a relay, limited to the rows of one test."""

    def __init__(self, case: Case, *rows: OutboxRow, now: float = NOW, on_poison: OnPoison = "block") -> None:
        """Start a run whose leases expire after a minute."""
        self._ours = [row.key for row in rows]
        run = Run(
            owner=uuid.uuid4().hex,
            until=now + 60,
            has_time=lambda: True,
            settings=relay_settings({"invoices": "https://sqs/invoices"}, on_poison=on_poison),
            runtime=ManualClock(now).runtime(),
            keys=self._ours,
        )
        self.leases = case.table.leases(run)

    def next(self) -> list[str]:
        """Return the keys of the rows that are ready to send."""
        return [row.key for row in self.leases.next() if row.key in self._ours]


@pytest.mark.parametrize("group", [False, True], ids=["row", "group"])
def test_another_relay_takes_over_when_the_lease_has_ended(case: Case, *, group: bool) -> None:
    row, behind = two() if group else (row_of(), row_of())
    case.stage(row)
    stalled = Hand(case, row)
    assert stalled.next() == [row.key]
    assert Hand(case, row, now=NOW + 59).next() == []
    case.stage(behind)
    other = Hand(case, row, now=NOW + 60)
    assert other.next() == [row.key]
    assert not stalled.leases.settle([replace(sent(row), sqs_message_id="mine")])
    assert set(other.leases.settle([sent(row)])) == {row.key}
    assert case.row(row.key) == sent(row)


def test_a_group_waits_while_its_first_row_is_backing_off(case: Case) -> None:
    first, second = rows = two()
    case.stage(*rows)
    run = Hand(case, *rows)
    assert run.next() == [first.key]
    run.leases.settle([sent(first)])
    assert run.next() == [second.key]
    run.leases.settle([replace(second, due_at=NOW + 15, attempts=1)])
    assert run.next() == []
    run.leases.release()
    assert Hand(case, *rows, now=NOW + 14).next() == []
    assert Hand(case, *rows, now=NOW + 15).next() == [second.key]


def test_a_fifo_group_stays_in_order_when_an_operator_cancels_a_retry_delay(case: Case) -> None:
    first, second = rows = [replace(row, due_at=NOW + 300, attempts=3) for row in two()]
    case.stage(*rows)
    assert case.table.end_backoff(second.key, now=NOW)
    waiting = Hand(case, *rows)
    assert waiting.next() == []
    waiting.leases.release()
    assert case.table.end_backoff(first.key, now=NOW)
    assert case.row(first.key) == replace(first, due_at=0.0)
    run = Hand(case, *rows)
    assert run.next() == [first.key]
    run.leases.settle([sent(first)])
    assert run.next() == [second.key]


@pytest.mark.parametrize("group", [False, True], ids=["row", "group"])
def test_a_relay_keeps_its_lease_on_a_row_when_an_operator_cancels_the_retry_delay(case: Case, *, group: bool) -> None:
    """The operator's clock is behind, so that the row seems to wait."""
    row = replace(row_of(group_name()) if group else row_of(), due_at=NOW)
    case.stage(row)
    holder = Hand(case, row)
    assert holder.next() == [row.key]
    assert not case.table.end_backoff(row.key, now=NOW)
    assert case.table.end_backoff(row.key, now=NOW - 5)
    assert Hand(case, row).next() == []
    assert set(holder.leases.settle([sent(row)])) == {row.key}
    assert not case.table.end_backoff(row.key, now=NOW - 5)
    assert not case.table.end_backoff(row_of().key, now=NOW)


@pytest.mark.parametrize("on_poison", ["block", "continue"])
def test_retrying_a_failed_row_twice_adds_the_row_to_its_fifo_group_only_once(case: Case, on_poison: OnPoison) -> None:
    first, second = rows = two()
    case.stage(*rows)
    run = Hand(case, *rows, on_poison=on_poison)
    assert run.next() == [first.key]
    failed = replace(first, state="FAILED")
    assert set(run.leases.settle([failed])) == {first.key}
    assert run.next() == ([second.key] if on_poison == "continue" else [])
    run.leases.release()
    settings = relay_settings({first.destination: "https://sqs/invoices"}, before_send_seconds=10**9)
    operator = FailedRows(case.table, InMemoryObjects(ManualClock()), settings, runtime=case.runtime)
    no_payload = replace(failed, payload_bucket=None, payload_key=None)
    assert operator.retry(first.key) == "payload gone"
    assert case.table.replace_failed(replace(no_payload, state="PENDING"), case.runtime)
    assert not case.table.replace_failed(replace(no_payload, state="PENDING"), case.runtime)
    found = case.group(first.group_key or "")
    assert found is not None
    assert found.pending == ((second.place, first.place) if on_poison == "continue" else (first.place, second.place))
    assert operator.discard(first.key) == "not failed"


@pytest.mark.integration
def test_a_missing_table_raises_read_refused_or_commit_failed(clients: Clients) -> None:
    table = DynamoDbOutbox(clients.dynamodb, "no-such-table")
    with pytest.raises(ReadRefused):
        table.rows(["a"])
    with pytest.raises(ReadRefused):
        list(table.open_rows("PENDING"))
    with pytest.raises(CommitFailed):
        table.settle_head(row_of("g"), group="@g", owner="me")


def test_the_pending_keys_of_a_full_fifo_group_fit_in_one_dynamodb_item() -> None:
    longest = len(f"{'t' * 128}#{'f' * 32}") + 1
    assert OUTBOX_GROUP_MAX_PENDING * longest < 400_000 - 1000  # DynamoDB's 400 KB, and the rest of the item


def test_outbox_full_is_a_retryable_error_with_its_own_code() -> None:
    assert OutboxFull.code == "OutboxFull"
    assert not OutboxFull.permanent


def test_retrying_all_rows_restores_the_commit_order_of_a_group(case: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    group = group_name()
    # The transaction that staged its row first commits last.
    rows = [row_of(group, staged_at=NOW - number, payload_key=None) for number in range(8)]
    case.stage(*rows)
    relay = Hand(case, *rows, on_poison="continue")
    for number, row in enumerate(rows):
        assert relay.next() == [row.key]
        relay.leases.settle([replace(row, state="FAILED", updated_at=NOW + number / 1000)])
    relay.leases.release()
    settings = relay_settings({"invoices": "https://sqs/invoices"})
    failed = FailedRows(
        case.table, InMemoryObjects(), settings, runtime=ManualClock(NOW + 1).runtime(new_id=case.runtime.new_id)
    )
    monkeypatch.setattr("claim_check_ops.cli.outbox._opened", lambda *_: (failed, settings))

    run_cli("outbox", "retry", "--all")

    found = case.group(rows[0].group_key or "")
    assert found is not None
    assert found.pending == tuple(row.place for row in rows)
