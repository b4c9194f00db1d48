"""Every `InboxReader` reads rows by key, open rows by state (oldest change first), and completed rows by time."""

import uuid
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Any

import boto3
import pytest
from botocore.stub import Stubber

from claim_check.aws.session import Clients
from claim_check.dynamodb.client import BATCH_KEYS, to_dynamodb
from claim_check.dynamodb.inbox import DynamoDbInbox, inbox_item
from claim_check.errors import ReadRefused, Unavailable
from claim_check.inbox import Guard, InboxReader, InboxRow
from claim_check.inbox.row_filter import RowFilter
from claim_check.spec import tables
from claim_check.spec.tables import InboxState
from claim_check.sql import Database, PostgresInbox
from tests.support.fakes.inbox_reader import FakeInboxReader
from tests.support.inbox_rows import row_of
from tests.support.tables import REGION, create_table

NOW = 1_783_332_930.25
OPEN: tuple[InboxState, ...] = ("IN_PROGRESS", "FAILED", "DEAD_LETTERING", "DEAD_LETTERED")
LARGE = "x" * 100_000
"""A string that's long enough for a dozen rows to fill more than one page of a query."""


@dataclass
class Case:
    """The reader under test, and a way to add rows to its table."""

    reader: InboxReader
    put: Callable[[InboxRow], object]

    def seed(self, consumer: str, states: Iterable[InboxState], **fields: Any) -> list[InboxRow]:
        """Store rows whose update times are one second apart."""
        rows = [
            row_of(
                state, key=f"{consumer}#t-1#{uuid.uuid4().hex}", consumer=consumer, updated_at=NOW + number, **fields
            )
            for number, state in enumerate(states)
        ]
        for row in rows:
            self.put(row)
        return rows


@pytest.fixture(scope="module")
def fake() -> Case:
    rows = dict[str, InboxRow]()
    return Case(FakeInboxReader(rows), lambda row: rows.update({row.key: row}))


@pytest.fixture(scope="module")
def real(clients: Clients) -> Case:
    """The DynamoDB adapter, with its own table."""
    table = DynamoDbInbox(clients.dynamodb, create_table(clients), sleep=lambda _: None)
    return Case(table, lambda row: table.replace(row, guard=None))


@pytest.fixture(scope="module")
def postgres(database: Database) -> Case:
    """The PostgreSQL adapter, with its own database."""
    table = PostgresInbox(database)
    return Case(table, lambda row: table.replace(row, guard=None))


@pytest.fixture
def consumer() -> str:
    """A unique consumer name."""
    return f"documents-{uuid.uuid4().hex}"


# --- Rows by keys ---------------------------------------------------------------------------------------------------


def test_a_row_is_read_as_it_was_written_whatever_its_state(case: Case, consumer: str) -> None:
    rows = case.seed(consumer, (*OPEN, "COMPLETED"))
    assert case.reader.rows([row.key for row in rows]) == {row.key: row for row in rows}


@pytest.mark.partly_slow(keep_every=4)
@pytest.mark.parametrize("count", [0, 1, BATCH_KEYS, BATCH_KEYS + 1, 2 * BATCH_KEYS + 30])
def test_the_inbox_reader_fetches_rows_for_any_number_of_keys(case: Case, consumer: str, count: int) -> None:
    rows = case.seed(consumer, ["COMPLETED"] * count)
    found = case.reader.rows([row.key for row in rows])
    assert found == {row.key: row for row in rows}


def test_the_inbox_reader_skips_missing_keys_and_tolerates_duplicate_keys(case: Case, consumer: str) -> None:
    """BatchGetItem rejects a request that has duplicate keys."""
    (row,) = case.seed(consumer, ["FAILED"])
    keys = [row.key, f"{consumer}#t-1#absent", row.key, *(row.key for _ in range(BATCH_KEYS))]
    assert case.reader.rows(keys) == {row.key: row}


# --- Open rows ------------------------------------------------------------------------------------------------------


def test_open_rows_excludes_completed_rows_and_other_consumers(case: Case, consumer: str) -> None:
    rows = case.seed(consumer, ("COMPLETED", *OPEN))
    case.seed(f"{consumer}-2", OPEN)
    assert {row.key for row in case.reader.open_rows(consumer)} == {row.key for row in rows[1:]}


@pytest.mark.parametrize("state", OPEN)
def test_open_rows_filters_by_exact_state(case: Case, consumer: str, state: InboxState) -> None:
    """DEAD_LETTERING and DEAD_LETTERED share a prefix, and must not be confused."""
    rows = case.seed(consumer, [*OPEN, *OPEN, *OPEN])
    found = list(case.reader.open_rows(consumer, state=state))
    assert sorted(row.key for row in found) == sorted(row.key for row in rows if row.state == state)
    assert {row.state for row in found} == {state}


def test_a_busy_inbox_indexes_an_in_progress_row_only_after_a_retry_or_a_lease_renewal(clients: Clients) -> None:
    table = DynamoDbInbox(clients.dynamodb, create_table(clients))
    first = row_of("IN_PROGRESS")

    def indexed() -> set[str]:
        return {row.key for row in table.open_rows(first.consumer, state="IN_PROGRESS")}

    for seconds in (0, 50, 100, 150, 151, 152):
        table.take(replace(first, key=str(seconds)), now=NOW + seconds, max_attempts=5)
    assert indexed() == {"0", "50", "100"}
    guard = Guard(owner=first.owner, state="IN_PROGRESS")
    table.replace(replace(first, key="150"), guard=guard)  # its lease is extended
    table.replace(replace(first, key="151", state="FAILED"), guard=guard)
    table.take(replace(first, key="151"), now=NOW + 153, max_attempts=5)
    table.take(replace(first, key="after a pause"), now=NOW + 214, max_attempts=5)
    assert indexed() == {"0", "50", "100", "150", "151", "after a pause"}


def test_open_rows_never_returns_completed_rows(case: Case, consumer: str) -> None:
    case.seed(consumer, ["COMPLETED"])
    assert list(case.reader.open_rows(consumer)) == []
    assert list(case.reader.open_rows(consumer, state="COMPLETED")) == []


def test_the_oldest_change_comes_first_in_each_shard(case: Case, consumer: str) -> None:
    case.seed(consumer, ["FAILED"] * 60)
    found = list(case.reader.open_rows(consumer, state="FAILED"))
    assert len(found) == 60
    for shard in set(map(shard_of, found)):
        times = [row.updated_at for row in found if shard_of(row) == shard]
        assert times == sorted(times)


def shard_of(row: InboxRow) -> str:
    return tables.inbox_open_shard(consumer=row.consumer, key=row.key)


@pytest.mark.partly_slow(keep_every=2)
def test_open_rows_reads_every_page(case: Case, consumer: str) -> None:
    """Each shard holds more than 1 MB."""
    rows = case.seed(consumer, ["FAILED"] * 150, last_message=LARGE)
    assert {row.key for row in case.reader.open_rows(consumer)} == {row.key for row in rows}


# --- Completed rows -------------------------------------------------------------------------------------------------


def test_completed_rows_are_found_by_consumer_and_time(case: Case, consumer: str) -> None:
    rows = case.seed(consumer, ["COMPLETED"] * 5)
    case.seed(consumer, OPEN)
    case.seed(f"{consumer}-2", ["COMPLETED"])
    found = case.reader.completed_rows(consumer, after=rows[1].updated_at, before=rows[4].updated_at)
    assert sorted(row.key for row in found) == sorted(row.key for row in rows[1:4])


@pytest.mark.partly_slow(keep_every=2)
def test_completed_rows_reads_every_page(case: Case, consumer: str) -> None:
    """The table holds more than 1 MB."""
    rows = case.seed(consumer, ["COMPLETED"] * 30, message=LARGE)
    found = case.reader.completed_rows(consumer, after=0.0, before=NOW + 100)
    assert {row.key for row in found} == {row.key for row in rows}


@pytest.mark.integration
def test_postgres_lists_the_consumers_found_in_a_sample_of_rows(
    postgres: Case, database: Database, consumer: str
) -> None:
    postgres.seed(consumer, ["COMPLETED"])
    postgres.seed(f"{consumer}-2", ["FAILED"])
    assert PostgresInbox(database).consumers(rows=10_000) >= {consumer, f"{consumer}-2"}
    assert len(PostgresInbox(database).consumers(rows=1)) == 1


# --- Changed rows ---------------------------------------------------------------------------------------------------


@pytest.mark.partly_slow(keep_every=2)
def test_changed_rows_are_found_by_time_and_tenant(case: Case, consumer: str) -> None:
    ours = case.seed(consumer, ["FAILED", "COMPLETED", "FAILED"], tenant_id=consumer)
    others = case.seed(consumer, ["COMPLETED"] * 2)

    def changed(after: float, *tenants: str) -> set[str]:
        rows = case.reader.changed_rows(RowFilter(after=after, tenants=tenants))
        return {row.key for row in rows if row.consumer == consumer}

    assert changed(0, consumer, "absent") == {row.key for row in ours}
    assert changed(NOW + 0.5, consumer) == {row.key for row in ours[1:]}
    assert changed(NOW + 0.5) == {row.key for row in ours[1:] + others[1:]}


@pytest.mark.partly_slow(keep_every=2)
def test_changed_rows_are_found_by_correlation_id_and_tenant(case: Case, consumer: str) -> None:
    ours = case.seed(consumer, ["FAILED", "COMPLETED"], tenant_id=consumer, correlation_id=consumer)
    case.seed(consumer, ["COMPLETED"], tenant_id=consumer)
    case.seed(consumer, ["COMPLETED"], correlation_id=consumer)
    rows = case.reader.changed_rows(RowFilter(tenants=[consumer], correlations=[consumer, "absent"]))
    assert {row.key for row in rows} == {row.key for row in ours}


# --- The adapter's own ----------------------------------------------------------------------------------------------


class Answers:
    """A reader whose client returns stubbed responses.

    Attributes:
        reader: The reader.
        pauses: The delays between its retries.
    """

    def __init__(self) -> None:
        client = boto3.Session(region_name=REGION, aws_access_key_id="x", aws_secret_access_key="x").client("dynamodb")
        self.stub = Stubber(client)
        self.pauses = list[float]()
        self.reader = DynamoDbInbox(client, "inbox", sleep=self.pauses.append)

    def batch(self, keys: list[str], rows: list[InboxRow], left: list[str]) -> None:
        wanted = {"inbox": {"Keys": [{"pk": {"S": key}} for key in keys], "ConsistentRead": True}}
        unprocessed = {"inbox": {"Keys": [{"pk": {"S": key}} for key in left]}} if left else {}
        answer = {
            "Responses": {"inbox": [to_dynamodb(inbox_item(row)) for row in rows]},
            "UnprocessedKeys": unprocessed,
        }
        self.stub.add_response("batch_get_item", answer, {"RequestItems": wanted})


@pytest.fixture
def answers() -> Iterator[Answers]:
    """A stubbed reader. The test must use every response."""
    prepared = Answers()
    with prepared.stub:
        yield prepared
    prepared.stub.assert_no_pending_responses()


def test_unprocessed_keys_are_requested_again(answers: Answers) -> None:
    rows = [row_of(key=f"k{number}") for number in range(3)]
    answers.batch(["k0", "k1", "k2"], rows[:1], ["k2", "k1"])
    answers.batch(["k2", "k1"], [], ["k2", "k1"])
    answers.batch(["k2", "k1"], rows[1:], [])
    assert answers.reader.rows(["k0", "k1", "k2"]) == {row.key: row for row in rows}
    assert answers.pauses == [0.1, 0.2]  # the second brought nothing


def test_the_reader_raises_unavailable_when_dynamodb_keeps_returning_unprocessed_keys(answers: Answers) -> None:
    for _ in range(8):
        answers.batch(["k0"], [], ["k0"])
    with pytest.raises(Unavailable, match="left unprocessed"):
        answers.reader.rows(["k0"])
    assert answers.pauses == sorted(answers.pauses)
    assert max(answers.pauses) == 5


def test_the_reader_fetches_all_rows_when_dynamodb_returns_only_one_row_per_request(answers: Answers) -> None:
    rows = [row_of(key=f"k{number:02}") for number in range(20)]
    keys = [row.key for row in rows]
    for number, row in enumerate(rows):
        answers.batch(keys[number:], [row], keys[number + 1 :])
    assert answers.reader.rows(keys) == {row.key: row for row in rows}


@pytest.mark.parametrize(
    "code,status,expected",
    [
        ("ProvisionedThroughputExceededException", 400, Unavailable),
        ("ThrottlingException", 400, Unavailable),
        ("InternalServerError", 500, Unavailable),
        ("AccessDeniedException", 400, ReadRefused),
        ("ResourceNotFoundException", 400, ReadRefused),
    ],
)
@pytest.mark.parametrize("call", ["batch_get_item", "query", "scan"])
def test_throttled_and_denied_reads_raise_different_errors_without_the_aws_message(
    answers: Answers, call: str, code: str, status: int, expected: type[Exception]
) -> None:
    text = "arn:aws:iam::000000000000:user/x is not authorized on payloads/tenants/t-1/secret"
    answers.stub.add_client_error(call, code, text, http_status_code=status)
    reads: dict[str, Callable[[], Iterable[object]]] = {
        "batch_get_item": lambda: answers.reader.rows(["k"]),
        "query": lambda: answers.reader.open_rows("c"),
        "scan": lambda: answers.reader.completed_rows("c", after=0.0, before=1.0),
    }
    with pytest.raises(expected, match=code) as raised:
        list(reads[call]())
    assert text not in str(raised.value)


def test_a_lost_response_raises_unavailable() -> None:
    client = boto3.Session(region_name=REGION, aws_access_key_id="x", aws_secret_access_key="x").client(
        "dynamodb", endpoint_url="http://127.0.0.1:9"
    )
    client.meta.events.register("before-send", _no_answer)
    with pytest.raises(Unavailable):
        DynamoDbInbox(client, "inbox", sleep=lambda _: None).rows(["k"])


def _no_answer(**_: object) -> None:
    from botocore.exceptions import ReadTimeoutError

    raise ReadTimeoutError(endpoint_url="http://127.0.0.1:9")


def test_the_fake_reader_can_fail_on_a_later_query() -> None:
    """Rows are read lazily, so the caller gets the ones that precede a failure."""
    row = replace(row_of("FAILED"), consumer="c", key="c#t-1#0")
    reader = FakeInboxReader({row.key: row})
    reader.faults.fail("query", Unavailable("DynamoDB: ThrottlingException"), skip=8)
    assert list(reader.open_rows("c")) == [row]
    with pytest.raises(Unavailable):
        list(reader.open_rows("c"))
