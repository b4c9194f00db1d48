"""A transaction does not commit after the handler has caught an outage or a denial of one of its own calls."""

from contextlib import suppress

import psycopg
import pytest
from botocore.exceptions import ClientError

from claim_check import Event, PermanentError, Table, TransactionLimit, Unavailable
from claim_check.dynamodb.client import DynamoDbItems
from claim_check.sql import Database
from claim_check.sql.reset import Reset
from claim_check.testing import InMemoryOutbox, run, run_ingest
from tests.support.harness import Fakes
from tests.support.sql_loads import insert, url_with_empty_table, written
from tests.support.sql_outbox_world import SqlWorld
from tests.support.tables import create_table

pytestmark = pytest.mark.slow

ROWS = Table("rows", partition_key="pk")


def fail_once(monkeypatch, owner, name, error, *, when=lambda *_, **__: True):
    original = getattr(owner, name)
    errors = [error]

    def failing(*arguments, **options):
        if errors and when(*arguments, **options):
            raise errors.pop()
        return original(*arguments, **options)

    monkeypatch.setattr(owner, name, failing)


@pytest.fixture
def table(clients, monkeypatch):
    """The first read of its item 7 is throttled."""
    fail_once(monkeypatch, DynamoDbItems, "get", Unavailable("throttled"), when=lambda _, __, key: key == {"pk": "7"})
    return Table(create_table(clients), partition_key="pk")


def create(table, keys, tx):
    for key in keys:
        with suppress(Exception):
            if tx.get(table, {"pk": key}) is None:
                tx.put(table, {"pk": key})


@pytest.mark.parametrize("where", ["handler", "load", "ingest"])
def test_no_row_is_dropped_after_a_throttled_read(clients, table, where):
    keys = [str(number) for number in range(10)]
    if where == "ingest":
        result = run_ingest(lambda _, __, tx: create(table, keys, tx), print, ("a", b""), dynamodb=clients.dynamodb)
    elif where == "load":
        load = lambda _, tx: tx.load(keys, lambda batch, tx: create(table, batch, tx))  # noqa: E731 - one line
        result = run(load, dynamodb=clients.dynamodb, max_attempts=1, interruptions=0)
    else:
        result = run(lambda _, tx: create(table, keys, tx), dynamodb=clients.dynamodb, max_attempts=1)
    assert (result.dead_lettered, [row["pk"] for row in result.rows(table)]) == (None, keys)


def test_an_event_is_not_redelivered_when_the_handler_successfully_retries_a_failed_read(clients, table):
    last_errors = set()

    def handle(message, tx):
        last_errors.add(message.last_error)
        create(table, ["7", "7"], tx)

    result = run(handle, dynamodb=clients.dynamodb)
    assert (last_errors, result.rows(table)) == ({None}, [{"pk": "7"}])


def test_a_handler_whose_reads_need_retries_twice_waits_for_the_queues_backoff(clients, table, monkeypatch):
    last_errors = []

    def handle(message, tx):
        last_errors.append(message.last_error)
        if len(last_errors) <= 2:
            fail_once(monkeypatch, DynamoDbItems, "get", Unavailable("throttled"))
        create(table, ["1", "1"], tx)

    result = run(handle, dynamodb=clients.dynamodb, max_attempts=1)
    assert (last_errors[:2], result.rows(table)) == ([None, None], [{"pk": "1"}])
    assert "tx.get() failed during an outage" in last_errors[2]


def test_a_loads_batch_can_need_retries_many_times_without_using_a_receive(clients, table, monkeypatch):
    last_errors = set()
    throttles = list(range(5))

    def save(batch, tx):
        if throttles:
            fail_once(monkeypatch, DynamoDbItems, "get", Unavailable(f"throttled {throttles.pop()}"))
        create(table, batch * 2, tx)

    def handle(message, tx):
        last_errors.add(message.last_error)
        tx.load(["1"], save)

    result = run(handle, dynamodb=clients.dynamodb, interruptions=0)
    assert (last_errors, result.rows(table)) == ({None}, [{"pk": "1"}])


@pytest.mark.parametrize("where", ["handler", "load", "ingest"])
def test_a_later_read_of_an_item_does_not_hide_the_row_that_was_skipped_without_it(clients, table, where):
    def book(orders, tx):
        for order in orders:
            with suppress(Exception):
                tx.get(table, {"pk": "7" if order in "de" else "8"})
                tx.put(table, {"pk": order})

    if where == "ingest":
        result = run_ingest(lambda _, __, tx: book("abcde", tx), print, ("a", b""), dynamodb=clients.dynamodb)
    elif where == "load":
        result = run(lambda _, tx: tx.load(list("abcde"), book, size=5), dynamodb=clients.dynamodb, interruptions=0)
    else:
        result = run(lambda _, tx: book("abcde", tx), dynamodb=clients.dynamodb, max_attempts=1)
    assert [row["pk"] for row in result.rows(table)] == list("abcde")


def run_in(where, table, keys, client):
    if where == "ingest":
        return run_ingest(lambda _, __, tx: create(table, keys, tx), print, ("a", b""), dynamodb=client)
    if where == "load":
        return run(lambda _, tx: tx.load(keys, lambda batch, tx: create(table, batch, tx)), dynamodb=client)
    return run(lambda _, tx: create(table, keys, tx), dynamodb=client)


@pytest.mark.parametrize("where", ["handler", "load", "ingest"])
@pytest.mark.parametrize("code", ["AccessDeniedException", "ResourceNotFoundException"])
def test_denied_dynamodb_read_dead_letters_the_message_and_logs_how_to_fix_the_error(
    clients, monkeypatch, capsys, where, code
):
    def deny(**_):
        raise ClientError({"Error": {"Code": code}}, "GetItem")

    monkeypatch.setattr(clients.dynamodb, "get_item", deny)
    result = run_in(where, ROWS, [str(number) for number in range(20)], clients.dynamodb)
    assert result.dead_lettered == "CommitFailed"
    assert f"{code} (dynamodb:GetItem on rows). Fix: check its name" in capsys.readouterr().err


def test_a_handler_can_skip_a_row_whose_key_has_the_wrong_type(clients):
    table = Table(create_table(clients), partition_key="pk")
    result = run_in("handler", table, ["1", 2, "3"], clients.dynamodb)
    assert result.rows(table) == [{"pk": "1"}, {"pk": "3"}]


def test_reads_beyond_the_transaction_limit_fail_the_attempt(clients):
    table = Table(create_table(clients), partition_key="pk")
    result = run_in("handler", table, [str(number) for number in range(101)], clients.dynamodb)
    assert isinstance(result.error, TransactionLimit)
    assert result.rows(table) == []


def event():
    return Event("Booked", tenant_id="t-1", message_id="b-1", payload=b"1")


@pytest.fixture(params=["table", "bucket"])
def outbox(request, monkeypatch):
    """An outbox that has an outage while it stages its first event."""
    outbox = InMemoryOutbox()
    if request.param == "table":
        fail_once(monkeypatch, outbox._store, "rows", Unavailable("throttled"))
    else:
        faults = outbox._objects.faults
        faults.fail("put_if_absent", Unavailable("slow down"), times=10**6)
        faults.on("head", faults.clear, when="after", skip=0)
    return outbox


@pytest.mark.parametrize("calls, attempts", [(1, 2), (2, 1)])
def test_an_outgoing_event_is_still_staged_when_the_handler_suppresses_an_outbox_error(outbox, calls, attempts):
    def book(_, tx):
        for _ in range(calls):
            with suppress(Exception):
                outbox.stage(event(), tx)
        tx.put(ROWS, {"pk": "booked"})

    result = run(book, max_attempts=1)
    assert (result.attempts, len(result.staged), result.rows(ROWS)) == (attempts, 1, [{"pk": "booked"}])


@pytest.mark.parametrize("in_a_load", [False, True])
def test_staging_an_event_again_lets_the_transaction_commit(outbox, in_a_load):
    def book(_, tx):
        with suppress(Exception):
            outbox.stage(event(), tx)
        outbox.stage(event(), tx)

    world = Fakes()
    world.send()
    assert world.deliver(world.consumer((lambda _, tx: tx.load([1], book)) if in_a_load else book)) == []


def test_a_load_that_blames_a_row_for_an_outage_is_retried(clients, table):
    def save(keys, tx):
        try:
            tx.get(table, {"pk": keys[0]})
        except Unavailable:
            raise PermanentError("a bad row") from None
        tx.put(table, {"pk": keys[0]})

    assert run(lambda _, tx: tx.load(["7"], save), dynamodb=clients.dynamodb).rows(table) == [{"pk": "7"}]


def test_an_outbox_transaction_does_not_commit_if_staging_failed(outbox):
    def book():
        with outbox.transaction() as tx:
            tx.put(ROWS, {"pk": "booked"})
            with suppress(Exception):
                outbox.stage(event(), tx)

    with pytest.raises(Unavailable):
        book()
    assert outbox.writes == []


def test_a_handler_that_swallows_a_connection_error_is_retried(database, monkeypatch):
    url = url_with_empty_table(database)

    def handle(message, tx):
        if message.last_error is None:
            fail_once(monkeypatch, Database, "take", psycopg.OperationalError("too many connections"))
        with suppress(Exception):
            insert(tx, 1)

    assert (run(handle, database=url, max_attempts=1).dead_lettered, written(database)) == (None, [1])


@pytest.mark.parametrize("where", ["handler", "load"])
def test_a_later_connection_does_not_hide_the_rows_that_were_skipped_without_one(database, monkeypatch, where):
    url = url_with_empty_table(database)
    refusals = [psycopg.OperationalError("the database system is starting up")]

    def skip_bad_rows(numbers, tx):
        if refusals and len(numbers) > 1:
            fail_once(monkeypatch, Database, "take", refusals.pop())
        for number in numbers:
            with suppress(psycopg.Error), tx.connection.transaction():
                insert(tx, number)

    def handle(_, tx):
        if where == "load":
            tx.load(range(20), skip_bad_rows)
        else:
            skip_bad_rows(range(20), tx)

    result = run(handle, database=url, max_attempts=1, interruptions=0)
    assert (refusals, result.dead_lettered, written(database)) == ([], None, list(range(20)))


@pytest.mark.parametrize("blames_the_file", [False, True])
@pytest.mark.parametrize(
    "failure",
    [(Database, "take", TimeoutError("no password yet")), (Reset, "begin", psycopg.errors.ConnectionException("busy"))],
    ids=["connect function", "BEGIN"],
)
def test_a_failure_before_the_first_statement_is_no_bad_row(database, monkeypatch, failure, blames_the_file):
    url = url_with_empty_table(database)

    def handle(message, tx):
        if message.last_error is None:
            fail_once(monkeypatch, *failure)
        for number in range(5):
            try:
                with tx.connection.transaction():
                    insert(tx, number)
            except OSError, psycopg.Error:
                if blames_the_file:
                    raise PermanentError("a bad row") from None

    assert (run(handle, database=url, max_attempts=1).dead_lettered, written(database)) == (None, list(range(5)))


def test_an_outbox_transaction_that_connects_on_its_second_try_commits(database, monkeypatch):
    url_with_empty_table(database)
    database.execute(b"CREATE TABLE IF NOT EXISTS orders (id text)")
    world = SqlWorld(database)
    with world.outbox().transaction() as tx:
        fail_once(monkeypatch, Database, "take", psycopg.OperationalError("too many connections"))
        for _ in range(2):
            with suppress(psycopg.Error):
                insert(tx, 1)
    assert written(database) == [1]
