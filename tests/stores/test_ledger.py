"""The contract that every ledger must meet: atomic conditional writes, ordered reads, and failure counts."""

import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from claim_check.aws.session import Clients
from claim_check.dynamodb.client import from_dynamodb, to_dynamodb
from claim_check.dynamodb.writes import TableWrite
from claim_check.errors import CommitFailed, ReadRefused, Unavailable
from claim_check.inbox import WriteRefused
from claim_check.ingest.ledger import LedgerRefused, LedgerRow, LedgerTable
from claim_check.ingest.table import DynamoDbLedger, ledger_item, ledger_row
from claim_check.spec import tables
from claim_check.testing.ledger import InMemoryLedger
from tests.support.ledger_table import create_ledger

NOW = 1_783_332_930.25


@dataclass
class Case:
    """The ledger under test, with direct access to the handler's table.

    Attributes:
        table: The ledger.
        documents: Name of the handler's own table.
        document: Returns whether that table has an item.
        refuse: Makes the handler's write fail.
        bucket: A bucket that no other test uses.
    """

    table: LedgerTable
    documents: str
    document: Callable[[str], bool]
    refuse: Callable[[TableWrite], None]
    bucket: str = ""

    def row(self, key: str = "a", **changes: Any) -> LedgerRow:
        row = LedgerRow(
            bucket=self.bucket,
            key=key,
            state="PRESENT",
            revision=str(uuid.uuid4()),
            sequencer="0055AED6DCD90281E5",
            exact=True,
            kind="ObjectCreated:Put",
            version_id="v1",
            etag="e" * 32,
            size=5 * 2**40,
            modified_at=NOW - 1.0,
            applied_at=NOW,
            ttl=int(NOW) + 86_400,
        )
        return replace(row, **changes)

    def write(self, name: str) -> TableWrite:
        return TableWrite(action="Put", table=self.documents, key={"pk": name}, item={"pk": name})


@pytest.fixture(scope="module")
def real(clients: Clients) -> Case:
    client, ledger, documents = clients.dynamodb, f"ledger-{uuid.uuid4()}", f"documents-{uuid.uuid4()}"
    create_ledger(clients, ledger)
    client.create_table(
        TableName=documents,
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "pk", "AttributeType": "S"}],
    )

    def document(name: str) -> bool:
        return "Item" in client.get_item(TableName=documents, Key={"pk": {"S": name}})

    adapter = DynamoDbLedger(client, ledger)
    return Case(adapter, documents, document, lambda _: None)


@pytest.fixture(params=["fake", pytest.param("dynamodb", marks=pytest.mark.integration)])
def case(request: pytest.FixtureRequest) -> Case:
    """Each implementation in turn, with its own bucket."""
    if request.param == "fake":
        ledger = InMemoryLedger()

        def document(name: str) -> bool:
            return any(write.key["pk"] == name for write in ledger.applied)

        def refuse(_: TableWrite) -> None:
            ledger.refuse_write = 0

        found = Case(ledger, "documents", document, refuse)
    else:
        found = request.getfixturevalue("real")
    return replace(found, bucket=f"bucket-{uuid.uuid4()}")


def test_reading_an_unknown_key_returns_none(case: Case) -> None:
    assert case.table.read(bucket=case.bucket, key="a") is None


@pytest.mark.parametrize(
    "changes",
    [
        {},
        {"state": "DELETED", "etag": None, "size": None, "modified_at": None, "exact": False},
        {"sequencer": None, "version_id": None, "ttl": None, "size": 0},
    ],
    ids=["full", "tombstone", "sparse"],
)
def test_a_row_reads_back_as_it_was_written(case: Case, changes: dict[str, Any]) -> None:
    row = case.row(**changes)
    assert case.table.write(row, seen=None, writes=[]) is None
    assert case.table.read(bucket=case.bucket, key="a") == row


@pytest.mark.parametrize("key", ["a", "é" * 512, "/", " ", "😀", "a#b", "\x01\x7f"], ids=ascii)
def test_unusual_and_long_keys_each_get_their_own_row(case: Case, key: str) -> None:
    """S3 keys and DynamoDB sort keys are both limited to 1,024 bytes."""
    row = case.row(key)
    assert case.table.write(row, seen=None, writes=[]) is None
    assert case.table.read(bucket=case.bucket, key=key) == row
    assert case.table.read(bucket=case.bucket, key=f"{key}x"[:100]) in {None, row}


@pytest.mark.parametrize("with_effect", [False, True])
def test_a_write_succeeds_only_if_the_revision_is_unchanged(case: Case, with_effect: bool) -> None:
    first, second = case.row(), case.row(state="DELETED")
    effects = [case.write("one"), case.write("two"), case.write("three")]

    def write(row: LedgerRow, seen: str | None, effect: int) -> LedgerRefused | WriteRefused | None:
        return case.table.write(row, seen=seen, writes=[effects[effect]] if with_effect else [])

    assert write(first, None, 0) is None
    assert write(second, None, 1) == LedgerRefused(first)
    assert write(second, "another", 1) == LedgerRefused(first)
    assert case.table.read(bucket=case.bucket, key="a") == first
    assert write(second, first.revision, 2) is None
    assert case.table.read(bucket=case.bucket, key="a") == second


def test_a_write_that_expects_a_revision_fails_if_the_row_is_missing(case: Case) -> None:
    assert case.table.write(case.row(), seen="gone", writes=[case.write("lost")]) == LedgerRefused(None)
    assert not case.document("lost")


def test_the_row_and_the_handlers_writes_are_committed_atomically(case: Case) -> None:
    name = str(uuid.uuid4())
    assert case.table.write(case.row(), seen=None, writes=[case.write(name)]) is None
    assert case.document(name)
    other = str(uuid.uuid4())
    assert isinstance(case.table.write(case.row(), seen="another", writes=[case.write(other)]), LedgerRefused)
    assert not case.document(other)


def test_the_ledger_row_is_not_written_when_a_conditional_write_by_the_handler_fails(case: Case) -> None:
    name = str(uuid.uuid4())
    first = case.row("b")
    assert case.table.write(first, seen=None, writes=[case.write(name)]) is None
    refused = replace(case.write(name), condition="attribute_not_exists(pk)")
    case.refuse(refused)
    assert case.table.write(case.row(), seen=None, writes=[refused]) == WriteRefused(0)
    assert case.table.read(bucket=case.bucket, key="a") is None


def test_repeating_a_write_has_no_further_effect(case: Case) -> None:
    row, name = case.row(), str(uuid.uuid4())
    for _ in range(2):
        assert case.table.write(row, seen=None, writes=[case.write(name)]) is None
    plain = case.row("b")
    assert case.table.write(plain, seen=None, writes=[]) is None
    reply = case.table.write(plain, seen=None, writes=[])
    assert isinstance(reply, LedgerRefused)
    assert reply.row is not None
    assert reply.row.revision == plain.revision


def test_only_one_of_several_concurrent_writes_succeeds(case: Case) -> None:
    first = case.row()
    assert case.table.write(first, seen=None, writes=[]) is None
    rows = [case.row() for _ in range(4)]

    def write(row: LedgerRow) -> object:
        try:
            return case.table.write(row, seen=first.revision, writes=[])
        except Unavailable:
            return "unavailable"

    with ThreadPoolExecutor(4) as pool:
        replies = list(pool.map(write, rows))
    assert replies.count(None) == 1


def test_the_failure_count_of_a_message_increases_at_most_once_per_delivery(case: Case) -> None:
    """The SDK retries a call whose response was lost."""
    message, count = str(uuid.uuid4()), case.table.count_failure
    received = [1, 2, 2, 5]
    assert [count(message, receive_count=each, expires_at=int(NOW)) for each in received] == [1, 2, 2, 3]
    assert count(str(uuid.uuid4()), receive_count=1, expires_at=int(NOW)) == 1


def test_the_ledger_keeps_the_time_of_the_first_failure_when_a_message_fails_again(case: Case) -> None:
    message, table, now = str(uuid.uuid4()), case.table, int(NOW)
    assert table.count_failure(message, receive_count=1, expires_at=now) == 1
    assert [table.first_failure(message, now=now + later, expires_at=now) for later in (0, 60)] == [now, now]
    assert table.count_failure(message, receive_count=2, expires_at=now) == 2
    assert table.first_failure(str(uuid.uuid4()), now=now + 60, expires_at=now) == now + 60


def test_the_ledger_returns_the_code_that_it_replaces(case: Case) -> None:
    message, table, now = str(uuid.uuid4()), case.table, int(NOW)
    assert [table.replace_code(message, code, expires_at=now) for code in "ABC"] == [None, "A", "B"]
    assert table.count_failure(message, receive_count=4, expires_at=now) == 1


KEYS = ["a", "a/b", "a/c", "a0", "b", "é", "Z", "\uffff", "😀", *(f"many/{number}" for number in range(60))]


def test_rows_are_listed_in_utf8_byte_order(case: Case) -> None:
    """S3 lists keys in UTF-8 byte order, where U+FFFF comes before higher code points."""
    for key in KEYS:
        assert case.table.write(case.row(key), seen=None, writes=[]) is None
    other = replace(case, bucket=f"bucket-{uuid.uuid4()}")
    assert case.table.write(other.row("a"), seen=None, writes=[]) is None
    case.table.count_failure(str(uuid.uuid4()), receive_count=1, expires_at=int(NOW))

    def keys(prefix: str = "", start_after: str = "") -> list[str]:
        return [row.key for row in case.table.rows(bucket=case.bucket, prefix=prefix, start_after=start_after)]

    ordered = sorted(KEYS, key=str.encode)
    assert keys() == ordered
    assert keys(prefix="a/") == ["a/b", "a/c"]
    assert keys(start_after="a/b") == ordered[ordered.index("a/b") + 1 :]
    assert keys(start_after="b-not-there") == ordered[ordered.index("b") + 1 :]
    assert keys(prefix="many/", start_after="many/30") == [key for key in ordered if key > "many/30" and "many" in key]


def test_listing_a_bucket_without_rows_yields_nothing(case: Case) -> None:
    assert list(case.table.rows(bucket=case.bucket, prefix="", start_after="")) == []


@pytest.mark.integration
def test_a_missing_table_raises_read_refused_or_commit_failed(clients: Clients) -> None:
    absent = DynamoDbLedger(clients.dynamodb, f"absent-{uuid.uuid4()}")
    row = LedgerRow(bucket="b", key="k", state="PRESENT", revision="r")
    with pytest.raises(ReadRefused):
        absent.read(bucket="b", key="k")
    with pytest.raises(ReadRefused):
        list(absent.rows(bucket="b", prefix="", start_after=""))
    with pytest.raises(CommitFailed):
        absent.write(row, seen=None, writes=[])


ROWS = st.builds(
    LedgerRow,
    bucket=st.from_regex(r"[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]", fullmatch=True),
    key=st.text(st.characters(exclude_categories=["Cs"]), min_size=1, max_size=100),
    state=st.sampled_from(["PRESENT", "DELETED"]),
    revision=st.uuids().map(str),
    sequencer=st.none() | st.text("0123456789ABCDEF", min_size=1, max_size=20),
    exact=st.booleans(),
    etag=st.none() | st.text("0123456789abcdef", min_size=32, max_size=32),
    size=st.none() | st.integers(0, 5 * 2**40),
    modified_at=st.none() | st.floats(1e9, 2e9),
    applied_at=st.floats(1e9, 2e9),
    ttl=st.none() | st.integers(0, 2**33),
)


@given(ROWS)
def test_every_row_survives_the_round_trip(row: LedgerRow) -> None:
    assert ledger_row(from_dynamodb(to_dynamodb(ledger_item(row)))) == row


def test_unknown_attributes_from_a_newer_version_are_ignored() -> None:
    row = LedgerRow(bucket="b", key="k", state="PRESENT", revision="r")
    assert ledger_row(ledger_item(row) | {"later": "x"}) == row


def test_keys_are_spread_over_all_partitions() -> None:
    used = {tables.ledger_shard(bucket="b", key=f"key-{number}") for number in range(1000)}
    assert used == set(tables.ledger_shards("b"))
