"""A conflict or an outage drops no row, even if the handler catches it, and a failover leaves no stale connection."""

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from threading import Barrier

import psycopg
import pytest
import sqlalchemy

from claim_check import PermanentError, RetryLater, Unavailable
from claim_check.errors import ErrorCode
from claim_check.runtime import Runtime
from claim_check.sql import Database, PostgresInbox, PostgresOutbox
from claim_check.testing import run
from tests.support.harness import Fakes
from tests.support.sql_loads import insert, session_of, url_with_empty_table, written

pytestmark = pytest.mark.integration

LOCK = "SELECT pg_advisory_xact_lock(1)"


@pytest.fixture(scope="module", autouse=True)
def routines(database):
    """A sequence counts the calls, because no rollback undoes it."""
    database.execute(b"CREATE SEQUENCE calls")
    database.execute(b"""
        CREATE FUNCTION fail_once(code text) RETURNS int LANGUAGE plpgsql AS $$ BEGIN
          IF nextval('calls') = 1 THEN RAISE USING ERRCODE = code; END IF;
          RETURN 1;
        END $$
    """)


@pytest.fixture
def url(database):
    database.execute(b"ALTER SEQUENCE calls RESTART")
    return url_with_empty_table(database)


def skipping(tx, statement, *values):
    with suppress(psycopg.Error), tx.connection.transaction():
        tx.connection.execute(statement, values or None)


@pytest.mark.parametrize("in_a_load", [False, True])
def test_a_real_deadlock_drops_no_row(database, url, in_a_load):
    database.execute(b"ALTER TABLE written ADD amount int DEFAULT 0")
    database.execute(b"INSERT INTO written SELECT generate_series(0, 29)")
    both_hold_a_row = Barrier(2)
    deadlocks = []

    def add_to(keys):
        waits = [both_hold_a_row]

        def apply(batch, tx):
            tx.connection.execute("SET LOCAL deadlock_timeout = '50ms'")
            for key in batch:
                try:
                    with tx.connection.transaction():
                        tx.connection.execute("UPDATE written SET amount = amount + 1 WHERE number = %s", [key])
                except psycopg.Error as error:
                    deadlocks.append(error.sqlstate)
                if waits and len(batch) > 1:
                    waits.pop().wait(60)

        def handle(_, tx):
            if in_a_load:
                tx.load(keys, apply)
            else:
                apply(keys, tx)

        return run(handle, database=url, interruptions=0, max_attempts=1).dead_lettered

    ascending = list(range(30))
    swapped = [0, 2, 1, *ascending[3:]] if in_a_load else ascending[::-1]  # the first batch of a load has one item
    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(add_to, [ascending, swapped])) == [None, None]
    assert set(deadlocks) == {"40P01"}
    assert database.execute(b"SELECT amount, count(*) FROM written GROUP BY amount") == [(2, 30)]


def test_a_real_serialization_failure_drops_no_row(database, url):
    database.execute(b"INSERT INTO written VALUES (0)")
    others = [b"UPDATE written SET number = number + 10"]

    def handle(_, tx):
        tx.connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        tx.connection.execute("SELECT FROM written")
        if others:
            database.execute(others.pop())
        skipping(tx, "UPDATE written SET number = number + 1")

    assert (run(handle, database=url, max_attempts=1).dead_lettered, written(database)) == (None, [11])


WRITE = "INSERT INTO written VALUES (fail_once(%s))"


def with_executemany(tx, code):
    with suppress(psycopg.Error), tx.connection.transaction():
        tx.connection.cursor().executemany(WRITE, [[code]])


def with_copy(tx, code):
    tx.connection.execute(f"ALTER TABLE written ADD CHECK (fail_once('{code}') = 1)")
    with (
        suppress(psycopg.Error),
        tx.connection.transaction(),
        tx.connection.cursor().copy("COPY written FROM STDIN") as copy,
    ):
        copy.write_row([1])


def with_own_cursor(tx, code):
    with suppress(psycopg.Error), tx.connection.transaction():
        psycopg.ClientCursor(tx.connection).execute(WRITE, [code])


def with_sqlalchemy(tx, code):
    with session_of(tx) as session:
        with suppress(sqlalchemy.exc.DBAPIError), session.begin_nested():
            session.connection().exec_driver_sql(WRITE, (code,))
        session.connection().exec_driver_sql("SELECT 1")
        session.commit()


def with_a_rollback(tx, code):
    try:
        tx.connection.execute(WRITE, [code])
    except psycopg.Error:
        tx.connection.rollback()


def as_an_invalid_file(tx, code):
    try:
        tx.connection.execute(WRITE, [code])
    except psycopg.Error:
        raise PermanentError("a bad row") from None


def catching_everything(tx, code):
    for statement, values in [(WRITE, [code]), ("SELECT 1", None)]:
        with suppress(Exception), tx.connection.transaction():
            tx.connection.execute(statement, values)


@pytest.mark.parametrize("code", ["40P01", "53100"], ids=["deadlock", "disk full"])
@pytest.mark.parametrize(
    "write",
    [
        with_executemany,
        with_copy,
        with_own_cursor,
        with_sqlalchemy,
        with_a_rollback,
        as_an_invalid_file,
        catching_everything,
    ],
)
def test_a_transaction_is_retried_even_if_the_handler_catches_a_transient_database_error(database, url, write, code):
    result = run(lambda _, tx: write(tx, code), database=url, max_attempts=1)
    assert (result.dead_lettered, result.attempts, written(database)) == (None, 2, [1])


@pytest.mark.parametrize("is_from_trigger, expected", [(False, (2, [1])), (True, (1, []))])
def test_a_caught_io_error_is_retried_unless_a_trigger_raised_it(database, url, monkeypatch, is_from_trigger, expected):
    if not is_from_trigger:  # a test can't break the server's disk
        monkeypatch.setattr("claim_check.sql.failures.RAISE", "another function")
    result = run(lambda _, tx: skipping(tx, WRITE, "58030"), database=url, max_attempts=1)
    assert (result.attempts, written(database)) == expected


def test_a_handler_can_still_choose_its_delay_after_a_deadlock(url):
    def handle(_, tx):
        skipping(tx, WRITE, "40P01")
        raise RetryLater("busy", seconds=60)

    assert run(handle, database=url, max_attempts=1).attempts == 1


@pytest.fixture
def locked(url):
    """Another transaction holds an advisory lock, and one on the table ``login``."""
    with psycopg.connect(url) as other:
        other.execute("CREATE TABLE IF NOT EXISTS login ()")
        other.commit()
        other.execute(f"{LOCK}; LOCK TABLE login")
        yield


@pytest.mark.usefixtures("locked")
@pytest.mark.parametrize(
    "statement",
    [
        "SELECT fail_once('unique_violation')",
        "LOCK TABLE login NOWAIT",
        f"SET LOCAL lock_timeout = 1; {LOCK}",
        f"SET LOCAL statement_timeout = 100; {LOCK}",
        "SET TRANSACTION READ ONLY; INSERT INTO written VALUES (0)",
    ],
)
def test_a_handler_can_catch_its_own_statements_error_and_still_commit(database, url, statement):
    def handle(_, tx):
        skipping(tx, statement)
        insert(tx, 1)

    assert (run(handle, database=url).attempts, written(database)) == (1, [1])


@pytest.mark.usefixtures("locked")
@pytest.mark.parametrize("many", [False, True], ids=["execute", "executemany"])
def test_catching_the_librarys_lock_timeout_still_fails_the_commit(database, many):
    def handle(_, tx):
        insert(tx, 1)
        with suppress(psycopg.Error), tx.connection.transaction():
            if many:
                tx.connection.cursor().executemany(LOCK, [()])
            else:
                tx.connection.execute(LOCK)

    world = Fakes()
    table = PostgresInbox(database)
    key = world.key(world.send().envelope)
    world.deliver(world.consumer(handle, table=table), remaining=3)
    row = table.rows([key])[key]
    table.delete(key)
    assert (row.state, row.attempts, row.last_code, written(database)) == ("FAILED", 0, ErrorCode.COMMIT_FAILED, [])


# --- The transaction of an outbox -------------------------------------------------------------------------------------


@pytest.fixture
def stale_outbox(url):
    """An outbox with three connections to a read-only server. New connections reach the writer."""
    options = ["-c default_transaction_read_only=on"] * 3

    def connect():
        return psycopg.connect(url, autocommit=True, options=options.pop() if options else "")

    with closing(Database(connect)) as pool:
        with ExitStack() as stack:
            for _ in range(3):
                stack.enter_context(pool.connection())
        yield PostgresOutbox(pool)


def raising_its_own_error(tx):
    try:
        insert(tx, 1)
    except psycopg.Error:
        raise KeyError from None


@pytest.mark.parametrize(
    "write, error",
    [
        (lambda tx: insert(tx, 1), Unavailable),
        (lambda tx: skipping(tx, "INSERT INTO written VALUES (1)"), Unavailable),
        (raising_its_own_error, KeyError),
    ],
    ids=["not caught", "caught", "replaced"],
)
def test_after_a_failover_the_first_transaction_fails_and_the_next_one_succeeds(database, stale_outbox, write, error):
    with pytest.raises(error), stale_outbox.transaction(Runtime()) as tx:
        write(tx)
    with stale_outbox.transaction(Runtime()) as tx:
        write(tx)
    assert written(database) == [1]


def test_only_one_transaction_fails_after_the_server_has_closed_all_connections(database, url):
    with closing(Database(lambda: psycopg.connect(url, autocommit=True, application_name="closed"))) as pool:
        outbox = PostgresOutbox(pool)
        with outbox.transaction(Runtime()) as first, outbox.transaction(Runtime()) as second:
            insert(first, 1)
            insert(second, 2)
        database.execute(
            b"SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE application_name = 'closed'"
        )
        with pytest.raises(Unavailable), outbox.transaction(Runtime()) as tx:
            insert(tx, 3)
        with outbox.transaction(Runtime()) as tx:
            insert(tx, 3)
    assert written(database) == [1, 2, 3]


@pytest.mark.usefixtures("url")
def test_an_application_can_repeat_a_statement_after_a_deadlock(database):
    """The library cannot repeat its block."""
    with PostgresOutbox(database).transaction(Runtime()) as tx:
        for _ in range(2):
            skipping(tx, WRITE, "40P01")
    assert written(database) == [1]


GOOD_ROW = "INSERT INTO written VALUES (1)"
NO_COLUMN = "INSERT INTO written (missing) VALUES (1)"
POLICY = "GRANT INSERT ON written TO pg_monitor; ALTER TABLE written ENABLE ROW LEVEL SECURITY"
PARTITIONED = "CREATE TEMP TABLE part (id int CHECK (id > 0)) PARTITION BY LIST (id) ON COMMIT DROP"


def repairing_in(routine, command):
    [row], [create, _] = creating_partition(1)
    routine = routine.replace("repair", "pg_temp.repair")
    return [[PARTITIONED, f"CREATE {routine} LANGUAGE sql AS '{create}'"], [row], [f"{command} pg_temp.repair()", row]]


def creating_partition(number):
    row = f"INSERT INTO part VALUES ({number})"  # noqa: S608 - a number
    return [[row], [f"CREATE TEMP TABLE part_{number} PARTITION OF part FOR VALUES IN ({number})", row]]


@pytest.mark.parametrize(
    "blocks, errors",
    [
        pytest.param([[GOOD_ROW, NO_COLUMN]], ["UndefinedColumn"], id="only row"),
        pytest.param([[GOOD_ROW], [NO_COLUMN], [NO_COLUMN]], ["UndefinedColumn"], id="column"),
        pytest.param([["SET LOCAL ROLE pg_monitor", GOOD_ROW]], ["InsufficientPrivilege"], id="grant"),
        pytest.param([[PARTITIONED], *[["INSERT INTO part VALUES (1)"]] * 2], ["CheckViolation"], id="partition"),
        pytest.param([["SELECT FROM missing"], ["SELECT missing()"]], [], id="probes"),
        pytest.param([[NO_COLUMN], [GOOD_ROW]], [], id="fallback"),
        pytest.param([[PARTITIONED], *creating_partition(1), *creating_partition(2)], [], id="repairs"),
        pytest.param([[PARTITIONED], *[creating_partition(0)[1]] * 2], [], id="constraint"),
        pytest.param([[NO_COLUMN], ["SELECT count(*) FROM written"]], ["UndefinedColumn"], id="query"),
        pytest.param([[NO_COLUMN], ["SELECT version()"]], ["UndefinedColumn"], id="function"),
        pytest.param(repairing_in("FUNCTION repair() RETURNS void", "SELECT"), [], id="repair in a function"),
        pytest.param(repairing_in("PROCEDURE repair()", "CALL"), [], id="repair in a procedure"),
        pytest.param(
            [[PARTITIONED], *creating_partition(1), ["INSERT INTO part VALUES (2)"], ["INSERT INTO part VALUES (1)"]],
            ["CheckViolation"],
            id="stray row",
        ),
        pytest.param([[POLICY], ["SET LOCAL ROLE pg_monitor", GOOD_ROW]], [], id="policy"),
        pytest.param([["DO $$BEGIN RAISE insufficient_privilege; END$$"]] * 2, [], id="own rule"),
    ],
)
@pytest.mark.parametrize("in_a_load", [False, True])
@pytest.mark.usefixtures("url")
def test_skipping_rows_because_of_their_table_fails_the_attempt(database, blocks, errors, in_a_load):
    def save(_, tx):
        for block in blocks:
            with suppress(psycopg.Error), tx.connection:
                for statement in block:
                    tx.connection.execute(statement)

    database.execute(b"DELETE FROM claim_check.inbox")
    world = Fakes()
    world.send()
    handle = (lambda _, tx: tx.load([1], save)) if in_a_load else save
    world.deliver(world.consumer(handle, table=PostgresInbox(database)))
    [(text,)] = database.execute(b"SELECT coalesce(last_message, '') FROM claim_check.inbox")
    assert re.findall(r"nothing was committed: (\w+)", text) == errors
    assert bool(text) == bool(errors)


def test_a_default_partition_lets_a_handler_skip_a_row_that_fits_no_other(url):
    def handle(_, tx):
        tx.connection.execute(PARTITIONED)
        tx.connection.execute("CREATE TEMP TABLE rest PARTITION OF part (CHECK (false)) DEFAULT")
        with suppress(psycopg.IntegrityError), tx.connection:
            tx.connection.execute("INSERT INTO part VALUES (1)")

    assert run(handle, database=url).dead_lettered is None


def test_an_error_that_is_its_own_cause_fails_the_attempt(url):
    def handle(_, tx):
        insert(tx, 1)
        error = KeyError()
        raise error from error

    assert run(handle, database=url, max_attempts=1).dead_lettered == "HandlerFailed"
