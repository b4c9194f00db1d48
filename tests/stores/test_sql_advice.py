"""Following an error's advice about loads or the outbox gives the result that the original code was meant to."""

from contextlib import nullcontext, suppress
from dataclasses import dataclass

import psycopg
import pytest

from claim_check import AlreadyStaged, InvalidEvent
from claim_check.sql import PostgresInbox
from claim_check.testing import run
from tests.support.harness import Fakes
from tests.support.outbox_world import event_of
from tests.support.sql_outbox_world import SqlWorld

PRICES = b"id,cents\n" + b"".join(b"%d,5\n" % number for number in range(300))
DEBIT = "UPDATE account SET balance = balance - 10"


@pytest.fixture
def world(database):
    database.execute(b"DROP TABLE IF EXISTS orders, account, price")
    database.execute(b"CREATE TABLE orders (id text)")
    database.execute(b"CREATE TABLE account AS SELECT 100 AS balance")
    database.execute(b"CREATE TABLE price AS SELECT -1 AS id")
    return SqlWorld(database)


@dataclass
class Price:
    id: int
    cents: int


def save(prices, tx):
    tx.connection.cursor().executemany("INSERT INTO price VALUES (%s)", [[price.id] for price in prices])


def prepare(_, tx):
    tx.connection.execute("DELETE FROM price")


def delete_and_load(message, tx):
    tx.connection.execute("DELETE FROM price")
    tx.load(message.rows(Price), save)


def load_as_advised(message, tx):
    rows = message.rows(Price)
    tx.load([{}], prepare)
    tx.load(rows, save)


def test_a_delete_in_its_own_load_runs_once_and_only_for_a_valid_file(world):
    with world.connection() as connection:
        url = connection.info.dsn

    def ids():
        return [number for (number,) in world.database.execute(b"SELECT id FROM price ORDER BY id")]

    assert "#write-before-the-load" in str(run(delete_and_load, PRICES, database=url, max_attempts=1).error)
    assert run(load_as_advised, PRICES + b"300,free\n", database=url).dead_lettered == "InvalidPayload"
    assert ids() == [-1]
    assert run(load_as_advised, PRICES, database=url, crashes=1).dead_lettered is None
    assert ids() == list(range(300))


def assert_debited_once(world):
    assert list(world.database.execute(b"SELECT balance FROM account")) == [(90,)]
    assert len(world.states()) == 1


def test_an_undone_block_can_stage_its_event_again(world):
    outbox = world.outbox()
    with outbox.transaction() as tx:
        for fails in (True, False):
            with suppress(ConnectionError), tx.connection:
                outbox.stage(event_of("debit-1"), tx)
                tx.connection.execute(DEBIT)
                if fails:
                    raise ConnectionError
    assert_debited_once(world)


def test_a_repeated_request_on_the_applications_connection_debits_once(world):
    outbox = world.outbox()
    with world.connection(autocommit=True) as connection:
        with pytest.raises(InvalidEvent, match="then make this event's writes, all in one"):
            outbox.stage(event_of("debit-1"), connection)
        for _ in range(2):
            with connection.transaction(), suppress(AlreadyStaged):
                outbox.stage(event_of("debit-1"), connection)
                connection.execute(DEBIT)
    assert_debited_once(world)


def test_a_repeated_request_in_the_outboxs_transaction_debits_once(world):
    outbox = world.outbox()

    def request():
        with outbox.transaction() as tx:
            outbox.stage(event_of("debit-1"), tx)
            tx.connection.execute(DEBIT)

    request()
    with pytest.raises(AlreadyStaged, match="outside the with block"):
        request()
    assert_debited_once(world)


@pytest.mark.parametrize("as_advised", [False, True])
def test_a_handler_that_continues_after_an_error_is_told_to_use_a_savepoint(world, as_advised):
    def handle(_, tx):
        with suppress(psycopg.DataError), tx.connection.transaction() if as_advised else nullcontext():
            tx.connection.execute("SELECT 1 / 0")
        tx.connection.execute(DEBIT)

    world.database.execute(b"TRUNCATE claim_check.inbox")
    fakes = Fakes()
    fakes.send()
    fakes.deliver(fakes.consumer(handle, table=PostgresInbox(world.database)))
    assert ("Fix: run it in a savepoint" in fakes.telemetry.lines[-1].event) != as_advised
    assert world.database.execute(b"SELECT balance FROM account") == [(90 if as_advised else 100,)]
