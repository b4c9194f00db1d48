"""The contract that every `InboxTable` must meet: the gate, conditional writes, and transactions."""

import base64
import hashlib
import itertools
import uuid
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, fields, replace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from claim_check.aws.session import Clients
from claim_check.dynamodb.client import from_dynamodb, to_dynamodb
from claim_check.dynamodb.inbox import DynamoDbInbox, inbox_item, inbox_row
from claim_check.dynamodb.transaction import Transaction
from claim_check.dynamodb.writes import Condition, Table, TableWrite
from claim_check.handler.unit_of_work import unit_of
from claim_check.inbox import Guard, InboxRow, InboxTable, Refused, Taken, WriteRefused, may_take, taken
from claim_check.inbox.kept_messages import COPY_BYTES
from claim_check.inbox.repairs import InboxRepairs
from claim_check.inbox.rows import NEVER, Position
from claim_check.runtime import Deadline
from claim_check.spec import tables
from claim_check.spec.tables import OPEN_INDEX, OPEN_SHARD, OPEN_SINCE, TTL, InboxState
from claim_check.sql import Database, PostgresInbox
from claim_check.sql import Transaction as SqlTransaction
from claim_check.testing.clock import ManualClock
from claim_check.testing.inbox import InMemoryInbox
from tests.support.effort import effort, sampled
from tests.support.inbox_rows import NOW, row_of
from tests.support.tables import create_table

STATES: tuple[InboxState, ...] = ("IN_PROGRESS", "COMPLETED", "FAILED", "DEAD_LETTERING", "DEAD_LETTERED")


@dataclass
class Case:
    """The inbox table under test, with direct access to its rows and to the handler's table.

    Attributes:
        table: The table.
        documents: Name of the handler's own table.
        read: Reads a row.
        document: Reads an item of the handler's table.
        refuse: Makes the write at this index of the transaction fail. With None, all writes succeed again.
        write: Adds a new item of the handler's table to a handler's transaction.
    """

    table: InboxTable
    documents: str
    read: Callable[[str], InboxRow | None]
    document: Callable[[str], dict[str, Any] | None]
    refuse: Callable[[TableWrite | None, int], None]
    write: Callable[[Any, str], None]

    def seed(self, **changes: Any) -> InboxRow:
        row = row_of(**changes)
        assert self.table.replace(row, guard=None) is None
        return row


@pytest.fixture(scope="module")
def postgres(database: Database) -> Case:
    """The PostgreSQL adapter, with its own database."""
    database.execute(b"CREATE TABLE document (pk text PRIMARY KEY)")
    table = PostgresInbox(database)
    table._taken = itertools.count(1, 0)  # it never deletes expired rows, which it does at a random call otherwise

    def document(name: str) -> dict[str, Any] | None:
        return {"pk": name} if database.execute(b"SELECT 1 FROM document WHERE pk = %s", [name]) else None

    def write(tx: SqlTransaction, name: str) -> None:
        tx.connection.execute("INSERT INTO document VALUES (%s)", [name])

    return Case(table, "document", lambda key: table.rows([key]).get(key), document, lambda *_: None, write)


@pytest.fixture(scope="module")
def fake() -> Case:
    table = InMemoryInbox()

    def document(name: str) -> dict[str, Any] | None:
        return next((item for item in table.items("documents") if item["pk"] == name), None)

    def refuse(write: TableWrite | None, place: int) -> None:
        table.refuse_write = None if write is None else place

    return Case(table, "documents", table.rows.get, document, refuse, putting("documents"))


def putting(table: str) -> Callable[[Transaction, str], None]:
    """Return a function with which a handler writes an item that must not exist yet."""
    absent = Condition(expression="attribute_not_exists(pk)")
    return lambda tx, name: tx.put(Table(table, partition_key="pk"), {"pk": name}, condition=absent)


@pytest.fixture(scope="module")
def real(clients: Clients) -> Case:
    client = clients.dynamodb
    inbox, documents = create_table(clients), f"documents-{uuid.uuid4()}"
    client.create_table(
        TableName=documents,
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "pk", "AttributeType": "S"}],
    )

    def read(key: str) -> InboxRow | None:
        item = client.get_item(TableName=inbox, Key={"pk": {"S": key}}).get("Item")
        return inbox_row(from_dynamodb(item)) if item else None

    def document(name: str) -> dict[str, Any] | None:
        item = client.get_item(TableName=documents, Key={"pk": {"S": name}}).get("Item")
        return {name: next(iter(value.values())) for name, value in item.items()} if item else None

    def refuse(write: TableWrite | None, _: int) -> None:
        if write is not None:
            client.put_item(TableName=documents, Item={"pk": {"S": write.key["pk"]}, "there": {"S": "already"}})

    return Case(DynamoDbInbox(client, inbox), documents, read, document, refuse, putting(documents))


LEASES = (0.0, NOW - 0.000001, NOW, NOW + 0.000001, NOW + 60)


def gate_agrees(case: Case, before: InboxRow, wanted: InboxRow, *, now: float, max_attempts: int) -> None:
    """Check that the store's gate follows the in-memory rule, and returns the previous row."""
    reply = case.table.take(wanted, now=now, max_attempts=max_attempts)
    if may_take(before, wanted, now=now, max_attempts=max_attempts):
        after = taken(wanted, before)
        assert reply == after
        assert case.read(before.key) == after.row
    else:
        assert reply == Refused(before)
        assert case.read(before.key) == before


def test_the_gate_creates_and_leases_a_missing_row(case: Case) -> None:
    wanted = row_of(attempts=0, attempts_spent=0, last_code=None, last_message=None)
    after = replace(wanted, attempts=1)
    assert case.table.take(wanted, now=NOW, max_attempts=5) == Taken(after, interrupted=False)
    assert case.read(wanted.key) == after


def test_a_row_can_hold_a_message_copy_of_the_maximum_size(case: Case) -> None:
    copy = "c1" + base64.b64encode(hashlib.shake_128().digest(COPY_BYTES)).decode()
    row = case.seed(state="FAILED", attempts=1, last_message="x" * 1024, message=copy)
    assert case.read(row.key) == row
    assert isinstance(case.table.take(row_of(key=row.key), now=NOW, max_attempts=5), Taken)


@pytest.mark.partly_slow(keep_every=4)
@pytest.mark.parametrize("state", STATES)
def test_the_table_grants_a_lease_exactly_when_the_reference_implementation_does(case: Case, state: InboxState) -> None:
    corners = list(itertools.product(LEASES, (0, 4, 5, 6), (True, False)))
    cases = [*itertools.product(corners, [True]), *itertools.product(sampled(corners, every=3), [False])]
    for (lease_until, attempts, same_life), same_content in cases:
        before = case.seed(state=state, lease_until=lease_until, attempts=attempts)
        wanted = row_of(
            key=before.key,
            sqs_message_id=before.sqs_message_id if same_life else "sqs-2",
            fingerprint=before.fingerprint if same_content else "0" * 64,
            attempts=0,
        )
        gate_agrees(case, before, wanted, now=NOW, max_attempts=5)


@pytest.mark.parametrize("before, wanted, after", [(0, 0, 0), (0, 1, 1), (1, 0, 1), (1, 2, 2)])
def test_taking_a_lease_does_not_clear_the_redriven_marker_of_a_row(
    case: Case, before: int, wanted: int, after: int
) -> None:
    """Rows of an older version have no such attribute."""
    present = case.seed(state="FAILED", attempts=1, redriven=before)
    reply = case.table.take(row_of(key=present.key, redriven=wanted), now=NOW, max_attempts=5)
    assert isinstance(reply, Taken)
    stored = case.read(present.key)
    assert stored is not None
    assert reply.row.redriven == stored.redriven == after


times = st.floats(min_value=0, max_value=4e9, allow_nan=False).map(lambda value: round(value, 6))


@dataclass(frozen=True)
class Corner:
    """The fields that the gate compares, for an existing row and a requested one."""

    state: InboxState
    now: float
    lease: float | None
    attempts: int
    max_attempts: int
    same_life: bool
    same_content: bool
    absent: frozenset[str]


@given(
    corner=st.builds(
        Corner,
        state=st.sampled_from(STATES),
        now=times,
        lease=st.one_of(times, st.none()),
        attempts=st.integers(0, 12),
        max_attempts=st.integers(1, 12),
        same_life=st.booleans(),
        same_content=st.booleans(),
        absent=st.frozensets(st.sampled_from([field.name for field in fields(InboxRow) if field.default is None])),
    )
)
@settings(max_examples=effort(500, sample=40))
def test_the_gate_makes_the_same_decision_as_the_reference_implementation_for_random_rows(
    case: Case, corner: Corner
) -> None:
    nothing: dict[str, Any] = dict.fromkeys(corner.absent)
    lease = corner.now if corner.lease is None else corner.lease
    before = case.seed(state=corner.state, lease_until=lease, attempts=corner.attempts, **nothing)
    wanted = row_of(
        key=before.key,
        sqs_message_id=before.sqs_message_id if corner.same_life else "sqs-2",
        fingerprint=before.fingerprint if corner.same_content else "0" * 64,
        payload_version=None,
        correlation_id=None,
    )
    gate_agrees(case, before, wanted, now=corner.now, max_attempts=corner.max_attempts)


def test_the_gate_rejects_a_duplicate_when_the_completed_row_is_expired_but_not_yet_deleted(case: Case) -> None:
    """DynamoDB can take days to remove an expired row."""
    before = case.seed(state="COMPLETED", ttl=int(NOW) - 86_400)
    wanted = row_of(key=before.key, attempts=0)
    assert case.table.take(wanted, now=NOW, max_attempts=5) == Refused(before)


def test_only_one_of_several_concurrent_lease_requests_succeeds(case: Case) -> None:
    wanted = [row_of(attempts=0) for _ in range(8)]
    wanted = [replace(one, key=wanted[0].key) for one in wanted]
    with ThreadPoolExecutor(len(wanted)) as pool:
        replies = list(pool.map(lambda one: case.table.take(one, now=NOW, max_attempts=5), wanted))
    (winner,) = [one.owner for one, reply in zip(wanted, replies, strict=True) if isinstance(reply, Taken)]
    refusals = [reply.row for reply in replies if isinstance(reply, Refused)]
    assert [row.owner for row in refusals if row] == [winner] * 7


def test_a_row_reads_back_as_it_was_written(case: Case) -> None:
    row = case.seed(last_message='äöü ✓ 𝄞 " \\ \n', first_seen_at=0.1, lease_until=1e-6, payload_bytes=0)
    assert case.read(row.key) == row
    bare = InboxRow(key=f"dead-letter#{uuid.uuid4()}", state="DEAD_LETTERING", consumer="documents", sqs_message_id="s")
    assert case.table.replace(bare, guard=None) is None
    assert case.read(bare.key) == bare


def test_a_write_without_a_guard_fails_if_the_row_exists(case: Case) -> None:
    row = case.seed()
    assert case.table.replace(replace(row, owner="another"), guard=None) == Refused(row)
    assert case.read(row.key) == row


@pytest.mark.parametrize("state", STATES)
@pytest.mark.parametrize("same_owner", [True, False])
@pytest.mark.parametrize("lease", ["same", "other", "any"])
def test_a_conditional_write_succeeds_only_if_the_row_has_the_expected_owner_and_state_and_lease(
    case: Case,
    state: InboxState,
    same_owner: bool,
    lease: str,
) -> None:
    row = case.seed(state="DEAD_LETTERING")
    guard = Guard(
        owner=row.owner if same_owner else "another",
        state=state,
        lease_until={"same": row.lease_until, "other": row.lease_until + 1, "any": None}[lease],
    )
    new = replace(row, state="DEAD_LETTERED", lease_until=0.0, owner="new", last_code=None)
    if same_owner and state == "DEAD_LETTERING" and lease != "other":
        assert case.table.replace(new, guard=guard) is None
        assert case.read(row.key) == new
    else:
        assert case.table.replace(new, guard=guard) == Refused(row)
        assert case.read(row.key) == row


@pytest.mark.parametrize("position", [Position(1, 5), Position(1, 5, "digest")], ids=["loop", "load"])
def test_taking_a_lease_preserves_the_checkpoint_of_a_resumable_load(case: Case, position: Position) -> None:
    first = row_of()
    case.seed(key=first.key, state="FAILED", fingerprint=first.fingerprint_at(position))
    row = case.table.take(first, now=first.updated_at, max_attempts=5).row
    assert (row.owner, row.position) == (first.owner, position)
    stale = Guard(owner=first.owner, state="IN_PROGRESS", fingerprint=first.fingerprint)
    assert case.table.replace(first, guard=stale) == Refused(case.read(first.key))
    with case.table.transaction(Deadline(ManualClock().runtime(), 60), lambda: None) as tx:
        case.write(tx, *names_of(1))
        assert isinstance(
            case.table.complete(done(first), guard=stale, writes=unit_of(tx).end(), token=first.owner), Refused
        )
    assert case.read(first.key).position == position
    assert case.table.replace(row, guard=replace(stale, fingerprint=row.fingerprint)) is None


def test_a_completed_row_can_be_kept_forever_even_if_its_message_is_compressed(case: Case) -> None:
    row = case.seed(state="COMPLETED", lease_until=0.0, message=f'{{"key":"{"folder/" * 140}"}}')
    assert "leaseUntil" not in inbox_item(row)
    assert case.table.replace(row, guard=Guard(owner=row.owner, state=row.state, lease_until=NOW)) == Refused(row)
    InboxRepairs(case.table, consumer=row.consumer, ttl_seconds=60).keep_forever(row, fingerprint="c" * 64)
    assert case.read(row.key) == replace(row, ttl=NEVER, fingerprint="c" * 64)


def test_a_guarded_write_fails_if_the_row_is_missing(case: Case) -> None:
    row = row_of()
    assert case.table.replace(row, guard=Guard(owner=row.owner, state=row.state)) == Refused(None)
    assert case.read(row.key) is None


def handle(
    case: Case, row: InboxRow, names: Sequence[str], *, owner: str | None = None
) -> Refused | WriteRefused | None:
    """Write items in a handler's transaction, and commit it with the row."""
    guard = Guard(owner=owner or row.owner, state="IN_PROGRESS")
    with case.table.transaction(Deadline(ManualClock().runtime(), 60), lambda: None) as tx:
        for name in names:
            case.write(tx, name)
        return case.table.complete(done(row), guard=guard, writes=unit_of(tx).end(), token=row.owner)


def names_of(number: int) -> list[str]:
    return [uuid.uuid4().hex for _ in range(number)]


def writes_of(case: Case, number: int) -> list[TableWrite]:
    """Build a handler's writes, each for an item that must not exist yet."""
    names = [uuid.uuid4().hex for _ in range(number)]
    return [
        TableWrite(
            action="Put",
            table=case.documents,
            key={"pk": name},
            item={"pk": name, "place": str(place)},
            condition="attribute_not_exists(#pk)",
            names={"#pk": "pk"},
        )
        for place, name in enumerate(names)
    ]


def commit(
    case: Case, row: InboxRow, writes: Sequence[TableWrite], *, owner: str | None = None
) -> Refused | WriteRefused | None:
    guard = Guard(owner=owner or row.owner, state="IN_PROGRESS")
    return case.table.complete(done(row), guard=guard, writes=writes, token=row.owner)


def done(row: InboxRow) -> InboxRow:
    return replace(row, state="COMPLETED", lease_until=0.0, last_code=None, last_message=None, updated_at=NOW)


@pytest.mark.parametrize("number", [0, 1, 3, 99])
def test_a_commit_writes_the_inbox_row_and_all_of_the_handlers_writes(case: Case, number: int) -> None:
    row, names = case.seed(), names_of(number)
    assert handle(case, row, names) is None
    assert case.read(row.key) == done(row)
    assert [case.document(name) for name in names] == [{"pk": name} for name in names]


@pytest.mark.parametrize("number", [0, 1, 3])
@pytest.mark.parametrize("state", STATES)
def test_without_the_lease_nothing_is_committed(case: Case, state: InboxState, number: int) -> None:
    row, names = case.seed(state=state), names_of(number)
    owner = "another" if state == "IN_PROGRESS" else None
    assert handle(case, row, names, owner=owner) == Refused(row)
    assert case.read(row.key) == row
    assert [case.document(name) for name in names] == [None] * number


@pytest.mark.parametrize("number", [0, 2])
def test_without_a_row_nothing_is_committed(case: Case, number: int) -> None:
    row, names = row_of(), names_of(number)
    assert handle(case, row, names) == Refused(None)
    assert case.read(row.key) is None
    assert [case.document(name) for name in names] == [None] * number


def test_a_failed_handlers_writes_are_rolled_back(case: Case) -> None:
    row, (name,) = case.seed(), names_of(1)

    def fail() -> None:
        with case.table.transaction(Deadline(ManualClock().runtime(), 60), lambda: None) as tx:
            case.write(tx, name)
            raise KeyError(name)

    with pytest.raises(KeyError):
        fail()
    assert case.read(row.key) == row
    assert case.document(name) is None


@pytest.mark.parametrize("place", [0, 2])
def test_a_failed_write_condition_is_identified_and_nothing_is_committed(items: Case, place: int) -> None:
    row, writes = items.seed(), writes_of(items, 3)
    items.refuse(writes[place], place)
    try:
        assert commit(items, row, writes) == WriteRefused(place)
    finally:
        items.refuse(None, place)
    assert items.read(row.key) == row
    others = [write for number, write in enumerate(writes) if number != place]
    assert [items.document(write.key["pk"]) for write in others] == [None, None]


def test_a_commit_reports_only_the_lost_lease_when_a_write_condition_also_fails(items: Case) -> None:
    row, writes = items.seed(), writes_of(items, 2)
    items.refuse(writes[0], 0)
    try:
        assert commit(items, row, writes, owner="another") == Refused(row)
    finally:
        items.refuse(None, 0)


@pytest.mark.parametrize("number", [0, 2])
def test_repeating_a_commit_has_no_further_effect(items: Case, number: int) -> None:
    """The first response may be lost. The client token or the stored row shows that the commit succeeded."""
    row, writes = items.seed(lease_until=NOW), writes_of(items, number)
    assert commit(items, row, writes) is None
    assert commit(items, row, writes) in (None, Refused(done(row)))
    assert items.read(row.key) == done(row)


@pytest.mark.integration
def test_a_commit_repeated_with_the_same_token_succeeds(real: Case) -> None:
    row, writes = real.seed(lease_until=NOW), writes_of(real, 1)
    assert commit(real, row, writes) is None
    assert commit(real, row, writes) is None


@pytest.mark.integration
def test_all_kinds_of_writes_commit(real: Case, clients: Clients) -> None:
    put, update, delete, check = (write.key["pk"] for write in writes_of(real, 4))
    for name in (update, delete, check):
        clients.dynamodb.put_item(TableName=real.documents, Item={"pk": {"S": name}, "count": {"N": "1"}})
    writes = [
        TableWrite(action="Put", table=real.documents, key={"pk": put}, item={"pk": put, "count": 7}),
        TableWrite(
            action="Update",
            table=real.documents,
            key={"pk": update},
            update="SET #count = #count + :one",
            condition="#count = :one",
            names={"#count": "count"},
            values={":one": 1},
        ),
        TableWrite(action="Delete", table=real.documents, key={"pk": delete}),
        TableWrite(action="ConditionCheck", table=real.documents, key={"pk": check}, condition="attribute_exists(pk)"),
    ]
    assert commit(real, real.seed(), writes) is None
    found = [real.document(name) for name in (put, update, delete, check)]
    assert [one["count"] if one else None for one in found] == ["7", "2", None, "1"]


@given(
    texts=st.lists(st.text(st.characters(exclude_categories=["Cs"]), max_size=20), min_size=5, max_size=5),
    numbers=st.lists(times, min_size=3, max_size=3),
    counts=st.lists(st.integers(0, 2**63), min_size=4, max_size=4),
    state=st.sampled_from(STATES),
)
def test_any_row_round_trips_through_a_dynamodb_item(
    texts: list[str], numbers: list[float], counts: list[int], state: InboxState
) -> None:
    row = row_of(
        state=state,
        last_code=texts[0],
        last_message=texts[1],
        message_id=texts[2],
        correlation_id=texts[3],
        owner=texts[4],
        lease_until=numbers[0],
        first_seen_at=numbers[1],
        updated_at=numbers[2],
        attempts=counts[0],
        attempts_spent=counts[1],
        payload_bytes=counts[2],
        ttl=counts[3],
    )
    assert inbox_row(from_dynamodb(to_dynamodb(inbox_item(row)))) == row


def test_every_row_field_maps_to_a_distinct_attribute() -> None:
    names = tables.attribute_names(InboxRow)
    assert set(names) == {field.name for field in fields(InboxRow)}
    assert len(set(names.values())) == len(names)


def test_unknown_attributes_from_a_newer_version_are_ignored() -> None:
    row = row_of()
    assert inbox_row(from_dynamodb({**to_dynamodb(inbox_item(row)), "inventedLater": {"S": "x"}})) == row


def test_the_time_to_live_is_in_epoch_seconds() -> None:
    """DynamoDB would read milliseconds as a time tens of thousands of years away."""
    ttl = to_dynamodb(inbox_item(row_of()))[TTL]
    assert ttl == {"N": str(int(NOW) + 86_400)}
    assert int(ttl["N"]) < 10**11


@pytest.mark.parametrize("moment", [0.0, 1.0, 1_783_332_930.0, 1_783_332_930.5, 1e-6])
def test_numbers_are_serialized_in_dynamodbs_canonical_form(moment: float) -> None:
    """Otherwise, the emulator would treat a retried transaction as a different request."""
    number = to_dynamodb(inbox_item(row_of(lease_until=moment)))["leaseUntil"]["N"]
    assert float(number) == moment
    assert not number.endswith(".0")


@pytest.mark.parametrize("state", STATES)
def test_only_unfinished_rows_are_in_the_open_index(state: InboxState) -> None:
    """This lets operators list failed or stuck rows without a scan."""
    item = to_dynamodb(inbox_item(row_of(state=state, updated_at=1_783_332_930.0)))
    if state == "COMPLETED":
        assert OPEN_SHARD not in item
        assert OPEN_SINCE not in item
    else:
        assert item[OPEN_SHARD]["S"] in tables.inbox_open_shards("documents")
        assert item[OPEN_SINCE] == {"S": f"{state}#2026-07-06T10:15:30Z"}


@pytest.mark.integration
def test_unfinished_rows_are_listed_by_state_oldest_first_without_a_scan(real: Case, clients: Clients) -> None:
    inbox: Any = real.table
    consumer = f"c-{uuid.uuid4().hex[:8]}"
    rows = [
        real.seed(key=f"{consumer}#t-1#{number}", consumer=consumer, state=state, updated_at=NOW - number)
        for number, state in enumerate(STATES * 4)
    ]
    committed = replace(rows[0], state="COMPLETED")
    assert real.table.replace(committed, guard=Guard(owner=rows[0].owner, state="IN_PROGRESS")) is None
    taken_again = rows[2]
    assert isinstance(real.table.take(row_of(key=taken_again.key, consumer=consumer), now=NOW, max_attempts=5), Taken)

    def listed(state: str) -> list[list[str]]:
        pages = [
            clients.dynamodb.query(
                TableName=inbox._table,
                IndexName=OPEN_INDEX,
                KeyConditionExpression="openShard = :shard AND begins_with(openSince, :state)",
                ExpressionAttributeValues={":shard": {"S": shard}, ":state": {"S": f"{state}#"}},
            )["Items"]
            for shard in tables.inbox_open_shards(consumer)
        ]
        for page in pages:
            assert [item["openSince"]["S"] for item in page] == sorted(item["openSince"]["S"] for item in page)
        return [[item["pk"]["S"] for item in page] for page in pages]

    for state in STATES:
        wanted = {row.key for row in rows if row.state == state and row not in (rows[0], taken_again)}
        wanted |= {taken_again.key} if state == "IN_PROGRESS" else set()
        found = [key for page in listed(state) for key in page]
        assert sorted(found) == (sorted(wanted) if state != "COMPLETED" else [])
