"""A worker holds PostgreSQL locks only while it's alive, and only a database outage refunds an attempt."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, nullcontext, suppress

import psycopg
import pytest
from psycopg.pq import TransactionStatus

from claim_check.errors import DeadlineExceeded, ErrorCode
from claim_check.handler.unit_of_work import unit_of
from claim_check.sql import Database, PostgresInbox
from claim_check.testing import run
from tests.support.harness import Fakes
from tests.support.outage_check import expect_outage
from tests.support.sql_loads import url_with_empty_table
from tests.support.worker_world import PATIENCE_SECONDS, Gate, make_worker, wait_for

pytestmark = [pytest.mark.integration, pytest.mark.slow, pytest.mark.usefixtures("patient_worker")]

LOCK = "UPDATE account SET balance = balance + 1"
ACTIVITY = b"SELECT state_change FROM pg_stat_activity WHERE pid = %s AND state LIKE 'idle in transaction%%'"


@pytest.fixture(scope="module", autouse=True)
def tables(database):
    database.execute(b"CREATE TABLE account (balance int)")
    database.execute(b"INSERT INTO account VALUES (0)")


@pytest.fixture
def world(database):
    database.execute(b"TRUNCATE claim_check.inbox")
    database.execute(b"UPDATE account SET balance = 0")
    return Fakes()


def row_of(world, database, sent):
    (row,) = PostgresInbox(database).rows([world.key(sent.envelope)]).values()
    return row


@contextmanager
def running(world, database, handle, **options):
    consumer = {"table": PostgresInbox(database), "access": "none"}
    started = make_worker(world, handle, ends=False, consumer=consumer, **options).start()
    try:
        yield started.worker
    finally:
        started.worker.stop()
        started.join()


# --- Locks ------------------------------------------------------------------------------------------------------------


def test_the_server_releases_the_locks_of_a_worker_without_a_heartbeat(world, database):
    world.send()
    frozen = Gate()

    def handle(message, tx):
        if message.last_error is None:
            tx.connection.execute(LOCK)
            frozen.wait()

    with running(world, database, handle, visibility_seconds=2):
        frozen.reached()
        wait_for(lambda: database.execute(b"SELECT 1 FROM account FOR UPDATE SKIP LOCKED"), "the lock is released")
        frozen.open()
        wait_for(lambda: "Retried" in world.telemetry.counts, "the attempt fails")
    assert database.execute(b"SELECT balance FROM account") == [(0,)]


@contextmanager
def after_an_error(connection):
    with suppress(KeyError), connection.transaction():
        with suppress(psycopg.DataError):
            connection.execute("SELECT 1 / 0")
        yield
        raise KeyError


@pytest.mark.parametrize("block", [nullcontext, lambda connection: connection.pipeline(), after_an_error])
def test_each_heartbeat_restarts_the_servers_idle_timeout(world, database, block):
    sent = world.send()
    working = Gate()
    processes = []

    def handle(_, tx):
        tx.connection.execute(LOCK)
        processes.append(tx.connection.info.backend_pid)
        with block(tx.connection):
            working.wait()

    with running(world, database, handle) as worker:
        working.reached()
        for seconds in (10, 20, 20):
            ((idle_since,),) = database.execute(ACTIVITY, processes)
            world.clock.advance(seconds)
            worker.beat()
            assert database.execute(ACTIVITY, processes)[0][0] > idle_since
        working.open()
        wait_for(lambda: row_of(world, database, sent).state == "COMPLETED", "it is completed")
    assert database.execute(b"SELECT balance FROM account") == [(1,)]


def test_heartbeats_do_not_disturb_the_statements_of_a_handler(world, database):
    sent = world.send()

    def handle(_, tx):
        for number in range(100):
            with tx.connection.pipeline() if number % 2 else tx.connection.transaction():
                assert tx.connection.execute("SELECT %s::int", [number]).fetchone() == (number,)
            assert len(list(tx.connection.cursor().stream("SELECT generate_series(1, 3)"))) == 3
            tx.connection.execute(LOCK)

    with running(world, database, handle) as worker:
        while not world.telemetry.counts.keys() & {"Processed", "Retried"}:
            for record in worker._schedule.at_work():
                record.deadline.keep_alive()
    assert row_of(world, database, sent).state == "COMPLETED"
    assert database.execute(b"SELECT balance FROM account") == [(100,)]


def test_a_late_heartbeat_of_a_finished_message_stays_out_of_the_next_transaction(world, database):
    working = Gate()
    deadlines, processes = [], []

    def handle(_, tx):
        tx.connection.execute(LOCK)
        deadlines.append(unit_of(tx).deadline)
        processes.append(tx.connection.info.backend_pid)
        if len(processes) == 2:
            working.wait()

    world.send()
    url = url_with_empty_table(database)
    with closing(Database(lambda: psycopg.connect(url, autocommit=True))) as pool, running(world, pool, handle):
        wait_for(lambda: "Processed" in world.telemetry.counts, "the first message is finished")
        world.send()
        working.reached()
        before = database.execute(ACTIVITY, processes[:1])
        deadlines[0].keep_alive()
        after = database.execute(ACTIVITY, processes[:1])
        working.open()
    assert processes[0] == processes[1]
    assert len(before) == 1
    assert after == before


def read_a_stream(cursor, wait):
    for _ in cursor.stream("SELECT 1"):
        wait()


def read_a_copy(cursor, wait):
    with cursor.copy("COPY account TO STDOUT") as copy:
        for _ in copy.rows():
            wait()


@pytest.mark.parametrize("read", [read_a_stream, read_a_copy])
def test_a_handler_may_read_rows_for_longer_than_its_lease(world, database, read):
    """The server has sent all rows, and is idle, but no heartbeat can reach it before they are read."""
    sent = world.send()
    recently_active = b"SELECT FROM pg_stat_activity WHERE pid = %s AND state_change > now() - interval '2.2 s'"

    def handle(_, tx):
        process = [tx.connection.info.backend_pid]
        read(tx.connection.cursor(), lambda: wait_for(lambda: not database.execute(recently_active, process), "time"))

    with running(world, database, handle, visibility_seconds=2):
        wait_for(lambda: world.telemetry.counts.keys() & {"Processed", "Retried"}, "the attempt ends")
    assert row_of(world, database, sent).state == "COMPLETED"
    assert world.telemetry.events("error") == []


def test_a_sql_statement_raises_an_error_when_the_handler_is_past_its_deadline(world, database):
    def handle(_, tx):
        connection = tx.connection
        connection.execute(LOCK)
        world.clock.advance(60)
        with pytest.raises(DeadlineExceeded):
            connection.execute(LOCK)

    sent = world.send()
    world.deliver(world.consumer(handle, table=PostgresInbox(database)), remaining=60)
    assert row_of(world, database, sent).last_code == ErrorCode.DEADLINE_EXCEEDED


def test_a_worker_can_hold_forty_database_transactions_open_concurrently(world, database):
    together = threading.Barrier(40)

    def handle(_, tx):
        tx.connection.execute("SELECT 1")
        together.wait(PATIENCE_SECONDS)

    for _ in range(40):
        world.send()
    with running(world, database, handle, concurrency=40):
        wait_for(lambda: not world.queued(), "all are processed")
    database.close()
    assert world.telemetry.counts["Processed"] == 40


# --- Outages ----------------------------------------------------------------------------------------------------------


def too_many_parameters(connection):
    connection.execute(f"SELECT 1 WHERE 1 IN ({', '.join(['%s'] * 66_000)})", [1] * 66_000)


def too_few_parameters(connection):
    psycopg.RawCursor(connection).execute("SELECT $1::int, $2::int", [1])


def aborted_pipeline(connection):
    with connection.pipeline():
        with suppress(psycopg.DataError):
            connection.execute("SELECT 1 / 0").fetchone()
        connection.execute("SELECT 1").fetchone()


def read_only(connection):
    connection.execute("SET TRANSACTION READ ONLY")
    connection.execute(LOCK)


def another_database(connection):
    psycopg.connect(connection.info.dsn, host=connection.info.host, dbname="missing")


@pytest.mark.parametrize(
    "mistake", [too_many_parameters, too_few_parameters, aborted_pipeline, read_only, another_database]
)
def test_a_handlers_own_database_error_counts_as_an_attempt(world, database, mistake):
    sent = world.send()
    world.deliver(world.consumer(lambda _, tx: mistake(tx.connection), table=PostgresInbox(database)))
    row = row_of(world, database, sent)
    assert (row.attempts, row.last_code) == (1, ErrorCode.HANDLER_FAILED)


def test_an_attempt_is_not_counted_when_the_database_is_read_only(world, database):
    def handle(_, tx):
        tx.connection.execute("SET LOCAL default_transaction_read_only = on")
        tx.connection.execute("SAVEPOINT keeps_the_setting")
        read_only(tx.connection)

    sent = world.send()
    with expect_outage():
        world.deliver(world.consumer(handle, table=PostgresInbox(database)))
    assert row_of(world, database, sent).attempts == 0


def test_a_refused_connection_does_not_count_as_an_attempt(world, database, postgres_server):
    refusing = Database(lambda: psycopg.connect(postgres_server.url, dbname="missing"))
    table = PostgresInbox(database)
    table.transaction = PostgresInbox(refusing).transaction
    sent = world.send()
    with expect_outage():
        world.deliver(world.consumer(lambda _, tx: tx.connection, table=table))
    assert row_of(world, database, sent).attempts == 0


@contextmanager
def heartbeat_in_flight(state):
    """Run a heartbeat whose response arrives only after the connection has been seen busy."""
    response = Gate()
    pgconn = state.connection.pgconn

    class Statuses(dict):
        def __missing__(self, value):
            if value == TransactionStatus.ACTIVE:
                response.open()
            return TransactionStatus(value)

    def ping(query):
        del state.connection.execute
        pgconn.send_query(query)
        response.wait()
        while pgconn.get_result():
            pass

    state.connection.execute = ping
    with pytest.MonkeyPatch.context() as patch, ThreadPoolExecutor(1) as pool:
        patch.setattr("claim_check.sql.transaction_state._STATUSES", Statuses())
        heartbeat = pool.submit(state.keep_alive)
        response.reached()
        yield
        heartbeat.result()


@pytest.mark.parametrize("statement, check", [("SELECT 1", "check_complete"), ("RESET ALL", "restore_settings")])
def test_a_heartbeat_does_not_pass_for_a_running_statement(world, database, statement, check):
    sent = world.send()

    def handle(_, tx):
        def check_during_heartbeat(*arguments):
            delattr(unit_of(tx).state, check)
            with heartbeat_in_flight(unit_of(tx).state):
                getattr(unit_of(tx).state, check)(*arguments)

        tx.connection.execute(LOCK)
        setattr(unit_of(tx).state, check, check_during_heartbeat)
        tx.connection.execute(statement)

    world.deliver(world.consumer(handle, table=PostgresInbox(database)))
    assert row_of(world, database, sent).state == "COMPLETED"


# --- A server that's slow to read -------------------------------------------------------------------------------------

SLOW_TABLE = b"""
DROP TABLE IF EXISTS slow;
CREATE TABLE slow (number int, padding text);
CREATE OR REPLACE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(2); RETURN NEW; END';
CREATE TRIGGER stall BEFORE INSERT ON slow FOR EACH ROW WHEN (NEW.number = 0) EXECUTE FUNCTION stall()
"""
MORE_THAN_THE_BUFFERS = [(number, "x" * 100_000) for number in range(200)]


def copy_rows(cursor):
    with cursor.copy("COPY slow FROM STDIN") as copy:
        for row in MORE_THAN_THE_BUFFERS:
            copy.write_row(row)


def insert_rows(cursor):
    cursor.executemany("INSERT INTO slow VALUES (%s, %s)", MORE_THAN_THE_BUFFERS)


def insert_arrays(cursor):
    columns = [list(column) for column in zip(*MORE_THAN_THE_BUFFERS, strict=True)]
    cursor.execute("INSERT INTO slow SELECT * FROM unnest(%s::int[], %s::text[])", columns)


@pytest.mark.parametrize("write", [copy_rows, insert_rows, insert_arrays])
def test_a_server_that_is_slow_to_read_keeps_its_connection(database, write):
    database.execute(SLOW_TABLE)
    url = psycopg.conninfo.make_conninfo(url_with_empty_table(database), tcp_user_timeout=300)
    calls = []

    def handle(_, tx):
        calls.append(write)
        if len(calls) == 1:
            write(tx.connection.cursor())

    assert run(handle, database=url).error is None
    assert database.execute(b"SELECT count(*) FROM slow") == [(200,)]


@pytest.mark.skipif(not hasattr(socket, "TCP_USER_TIMEOUT"), reason="only Linux has this option")
def test_a_vanished_server_is_detected_quickly_except_after_a_copy_in_the_same_transaction(world, database):
    timeouts = []

    def note_timeout(connection):
        with socket.socket(fileno=socket.dup(connection.fileno())) as copy:
            timeouts.append(copy.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT))

    def handle(_, tx):
        tx.connection.execute(LOCK)
        note_timeout(tx.connection)
        with tx.connection.cursor().copy("COPY account FROM STDIN"):
            pass
        note_timeout(tx.connection)

    for _ in range(2):
        world.send()
        world.deliver(world.consumer(handle, table=PostgresInbox(database)))
    assert timeouts == [10_000, 0] * 2
