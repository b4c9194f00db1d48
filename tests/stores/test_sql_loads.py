"""``tx.load`` on a real PostgreSQL server."""

import runpy
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path
from threading import Barrier

import psycopg
import pytest
import sqlalchemy
import sqlalchemy as sa
from psycopg.errors import UniqueViolation
from sqlalchemy.orm import Session

from claim_check.consume.held_lease import HeldLease
from claim_check.sql import Database, PostgresInbox
from claim_check.testing import run
from tests.support.examples import load
from tests.support.harness import Fakes
from tests.support.sessions import with_each_session
from tests.support.sql_loads import Written, insert, session_of, url_with_empty_table, written

pytestmark = pytest.mark.integration

EXAMPLE = Path(__file__).parents[2] / "docs/examples/loads/load_sql.py"


@pytest.fixture
def url(database):
    return url_with_empty_table(database)


@pytest.fixture
def leases(monkeypatch):
    """The lease of each attempt, which a worker's heartbeat would extend."""
    seen = []

    class Seen(HeldLease):
        def __init__(self, *lease):
            super().__init__(*lease)
            seen.append(self)

    monkeypatch.setattr("claim_check.consume.processor.HeldLease", Seen)
    return seen


def save(numbers, tx):
    for number in numbers:
        insert(tx, number)


def last_error(database, handler):
    world = Fakes()
    sent = world.send(world.envelope(identity=str(id(handler))))
    table = PostgresInbox(database)
    table.delete(world.key(sent.envelope))
    world.deliver(world.consumer(handler, table=table))
    (row,) = table.rows([world.key(sent.envelope)]).values()
    return row.last_message


@pytest.mark.parametrize("interruptions", [20, 0])
def test_the_example_loads_each_row_once(database, url, interruptions):
    database.execute(b"DROP TABLE IF EXISTS sale, loaded_file")
    database.execute(b"CREATE TABLE sale (id text, sold_on date, price numeric, quantity int, note text, tenant text)")
    database.execute(b"CREATE TABLE loaded_file (tenant text, id text, rows int)")
    content = b"id,sold_on,price,quantity,note\n" + b"s-1,2026-03-04,1.500,2,\n" * 500
    assert run(runpy.run_path(str(EXAMPLE))["handle"], content, database=url, interruptions=interruptions).error is None
    assert database.execute(b"SELECT sum(price * quantity) FROM sale") == [(1500,)]
    assert database.execute(b"SELECT * FROM loaded_file") == [("tenant-1", "event-1", 500)]


@pytest.mark.usefixtures("url")
def test_a_load_with_postgres_copy_commits_only_the_rows_before_an_invalid_row(database):
    def copy(values, tx):
        with tx.connection.cursor().copy("COPY written FROM STDIN") as stream:
            for value in values:
                stream.write_row([value])

    text = last_error(database, lambda _, tx: tx.load([*range(700), "x", *range(700)], copy))
    assert text.startswith("item 701: psycopg.errors.InvalidTextRepresentation")
    assert written(database) == list(range(700))


@pytest.mark.usefixtures("url")
def test_load_stops_at_the_item_that_violates_a_deferred_constraint(database):
    database.execute(b"ALTER TABLE written ADD UNIQUE (number) DEFERRABLE INITIALLY DEFERRED")
    text = last_error(database, lambda _, tx: tx.load([*range(30), 7, 99], save))
    assert text.startswith("item 31: PostgreSQL rejected the commit")
    assert written(database) == list(range(30))


def test_a_loads_own_statement_timeout_is_not_blamed_on_the_functions_timeout(database):
    def wait(_numbers, tx):
        tx.connection.execute("SET LOCAL statement_timeout = 10")
        tx.connection.execute("SELECT pg_sleep(30)")

    text = last_error(database, lambda _, tx: tx.load([1], wait))
    assert text.startswith("item 1: PostgreSQL canceled a statement that took too long")


@pytest.mark.parametrize("level", [None, psycopg.IsolationLevel.REPEATABLE_READ])
def test_the_handler_and_its_iterator_can_query_committed_batches(database, url, level):
    def handle(_, tx):
        tx.connection.isolation_level = level
        with session_of(tx) as session:
            session.query(Written).count()
        cursor = tx.connection.cursor()
        doubled = (cursor.execute("SELECT 2 * abs(%(n)s)", {"n": number}).fetchone()[0] for number in range(20))
        tx.load(doubled, save)
        insert(tx, 1000 + cursor.execute("SELECT count(*) FROM written").fetchone()[0])

    result = run(handle, database=url)
    assert (result.error, result.attempts) == (None, 1)
    assert written(database) == [*range(0, 40, 2), 1020]


def test_a_read_before_the_load_does_not_block_a_batch(database, url):
    def handle(_, tx):
        tx.connection.execute("SELECT count(*) FROM written")
        tx.load([1], lambda _, tx: tx.connection.execute("SET LOCAL lock_timeout = 100; TRUNCATE written"))

    database.execute(b"INSERT INTO written VALUES (1)")
    assert (run(handle, database=url, interruptions=0).error, written(database)) == (None, [])


@pytest.mark.parametrize(
    "statement, text",
    [
        ("INSERT INTO written VALUES (1)", "written or locked rows"),
        ("SELECT write_one()", "written or locked rows"),
        ("WITH one AS (INSERT INTO written VALUES (1)) SELECT 1", "written or locked rows"),
        ("SELECT number FROM written FOR UPDATE", "written or locked rows"),
        ("CREATE TEMPORARY TABLE staging (number int)", "written or locked rows"),
        ("DELETE FROM written WHERE false", "written or taken a lock"),
        ("LOCK written IN SHARE MODE", "written or taken a lock"),
        ("SELECT pg_advisory_xact_lock(1)", "written or taken a lock"),
        ("SELECT pg_advisory_lock(1)", "written or taken a lock"),
        ("DECLARE numbers CURSOR FOR SELECT 1", "left a server-side cursor open"),
        ("SET LOCAL search_path = public", "changed a setting"),
        ("SET search_path = public", "changed a setting"),
        ("SELECT set_config('app.tenant', 'a', true)", "changed a setting"),
        ("SELECT set_config('app.tenant', 'a', false)", "changed a setting"),
    ],
)
@pytest.mark.parametrize("place", ["the handler", "the iterator of tx.load()"])
@pytest.mark.usefixtures("url")
def test_writes_locks_and_setting_changes_outside_the_tx_load_callback_are_rejected(database, place, statement, text):
    database.execute(b"INSERT INTO written VALUES (-1)")
    database.execute(
        b"CREATE OR REPLACE FUNCTION write_one() RETURNS void AS 'INSERT INTO written VALUES (1)' LANGUAGE sql"
    )

    def handle(_, tx):
        items = (tx.connection.execute(statement).rowcount for _ in range(1))
        tx.load(list(items) if place == "the handler" else items, save)

    assert f"{place} has {text}" in last_error(database, handle)
    assert written(database) == [-1]
    assert database.execute(b"SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'") == [(0,)]


def in_a_savepoint(tx):
    with tx.connection.transaction():
        tx.load([1], save)


def in_a_pipeline(tx):
    with tx.connection.pipeline():
        tx.load([1], save)


def in_a_directly_created_pipeline(tx):
    tx.connection.execute("SELECT 1")
    with psycopg.Pipeline(tx.connection):
        tx.load([1], save)


def in_a_copy(tx):
    with tx.connection.cursor().copy("COPY written FROM STDIN"):
        tx.load([1], save)


def in_a_stream(tx):
    with closing(tx.connection.cursor().stream("SELECT generate_series(1, 3)")) as rows:
        next(rows)
        tx.load([1], save)


def with_the_handlers_cursor(tx):
    cursor = tx.connection.cursor()
    tx.load([1], lambda *_: cursor.execute("INSERT INTO written VALUES (1)"))


def with_the_handlers_session(tx):
    with session_of(tx) as session:
        tx.load([1], lambda *_: session.add(Written(number=1)))
        session.commit()


def with_an_object_that_was_added_before(tx):
    with session_of(tx) as session:
        session.add(Written(number=0))
        tx.load([1], save)
        session.commit()


def with_a_session_that_is_never_committed(tx):
    tx.load([1], lambda _, tx: session_of(tx).add(Written(number=1)))


def with_a_session_that_is_closed_without_a_commit(tx):
    def apply(_, tx):
        with session_of(tx) as session:
            session.add(Written(number=1))

    tx.load([1], apply)


def with_a_caught_error(tx):
    def apply(numbers, tx):
        save(numbers, tx)
        with suppress(psycopg.Error):
            insert(tx, "x")

    tx.load([1], apply)


@pytest.mark.parametrize(
    "misuse, text",
    [
        (in_a_savepoint, "has left a savepoint"),
        (in_a_pipeline, "pipeline(), copy() or stream() open"),
        (in_a_directly_created_pipeline, "pipeline(), copy() or stream() open"),
        (in_a_copy, "pipeline(), copy() or stream() open"),
        (in_a_stream, "pipeline(), copy() or stream() open"),
        (with_the_handlers_cursor, "use only the tx that apply(batch, tx) receives"),
        (with_the_handlers_session, "has unflushed objects"),
        (with_an_object_that_was_added_before, "has written before tx.load()"),
        (with_a_session_that_is_never_committed, "has unflushed objects"),
        (with_a_session_that_is_closed_without_a_commit, "has unflushed objects"),
        (with_a_caught_error, "a statement failed"),
    ],
)
@pytest.mark.usefixtures("url")
def test_a_load_fails_and_writes_nothing_when_the_handler_misuses_the_transaction(database, monkeypatch, misuse, text):
    monkeypatch.setattr("claim_check.sql.transaction_state._HEARTBEAT_SECONDS", 0)  # there are none to wait for
    assert text in last_error(database, lambda _, tx: misuse(tx))
    assert written(database) == []


class WithoutCatalogs(psycopg.Connection):
    """Like Aurora DSQL, it can't report a transaction's locks or ID."""

    def execute(self, query, *arguments, **options):
        """Reject a query for either."""
        if "pg_locks" in str(query) or "txid_" in str(query):
            raise psycopg.errors.FeatureNotSupported
        return super().execute(query, *arguments, **options)


def test_a_load_works_without_the_catalogs_that_aurora_dsql_lacks(database, url):
    def handle(_, tx):
        tx.connection.execute("SELECT count(*) FROM written")
        tx.load([1, 2, 3], save)

    with closing(Database(lambda: WithoutCatalogs.connect(url, autocommit=True), dsql=True)) as dsql:
        assert last_error(dsql, handle) is None
    assert written(database) == [1, 2, 3]


def test_a_session_can_skip_an_invalid_object_with_a_savepoint(database, url):
    database.execute(b"ALTER TABLE written ADD CHECK (number <> 5)")

    def apply(numbers, tx):
        with session_of(tx) as session:
            for number in numbers:
                with suppress(sqlalchemy.exc.IntegrityError, KeyError), session.begin_nested():
                    session.add(Written(number=number))
                    if number == 7:
                        raise KeyError
            session.commit()

    assert run(lambda _, tx: tx.load(range(9), apply), database=url).error is None
    assert written(database) == [0, 1, 2, 3, 4, 6, 8]


@pytest.mark.parametrize(
    "create",
    [
        "CREATE TEMP TABLE IF NOT EXISTS staging (LIKE written)",
        "CREATE TEMPORARY TABLE IF NOT EXISTS staging AS SELECT * FROM written WITH NO DATA",
        "CREATE TEMP TABLE staging AS SELECT * FROM written LIMIT 0",
        "SELECT * INTO TEMP staging FROM written LIMIT 0",
    ],
)
def test_a_temporary_table_is_dropped_before_the_next_batch(database, url, create):
    def apply(numbers, tx):
        tx.connection.execute(create)
        tx.connection.execute("INSERT INTO staging SELECT unnest(%s::int[])", [numbers])
        tx.connection.execute("INSERT INTO written SELECT * FROM staging")

    assert run(lambda _, tx: tx.load(range(30), apply), database=url).error is None
    assert written(database) == list(range(30))


def test_a_batch_is_not_repeated_after_the_handler_executes_its_own_commit_statement(database, url):
    def apply(numbers, tx):
        save(numbers, tx)
        psycopg.Cursor(tx.connection).execute("COMMIT")

    result = run(lambda _, tx: tx.load(range(4), apply, size=4), database=url, interruptions=0)
    assert (result.dead_lettered, written(database)) == ("CommitFailed", [0, 1, 2, 3])


def test_a_deadlock_between_two_resumable_loads_retries_a_batch_without_ending_either_lease(database, url, leases):
    database.execute(b"CREATE TABLE total AS SELECT id, 0 AS n FROM generate_series(0, 1) AS id")
    both_have_a_lock = Barrier(2, timeout=30)
    waited = set()
    closed = []

    def load(first):
        def apply(numbers, tx):
            closed.extend(lease.is_closed for lease in leases)
            for number in numbers:
                tx.connection.execute("UPDATE total SET n = n + 1 WHERE id = %s", [(first + number) % 2])
                if first not in waited:
                    waited.add(first)
                    both_have_a_lock.wait()

        return run(lambda _, tx: tx.load(range(20), apply, size=20), database=url, interruptions=0)

    with ThreadPoolExecutor(2) as pool:
        results = list(pool.map(load, [0, 1]))
    assert [(result.dead_lettered, result.attempts) for result in results] == [(None, 1), (None, 1)]
    assert database.execute(b"SELECT n FROM total") == [(20,), (20,)]
    assert len(closed) > 4, "a batch was repeated"
    assert not any(closed)


def deadlock(tx):
    tx.connection.execute("DO $$ BEGIN RAISE deadlock_detected; END $$")


@pytest.mark.parametrize("order", [iter, sorted])
@pytest.mark.parametrize("deadlocks", [[0], [5], [9], [3, 6], [2, 14]], ids=str)
@pytest.mark.parametrize("size", [1, 10])
def test_a_set_of_seen_keys_loses_no_row_to_a_deadlock(database, url, order, deadlocks, size):
    ahead = set(deadlocks)

    def handle(_, tx):
        seen = set()

        def apply(numbers, tx):
            for number in order(numbers):
                if number not in seen:
                    seen.add(number)
                    if number in ahead:
                        ahead.remove(number)
                        deadlock(tx)
                    insert(tx, number)

        tx.load(range(20), apply, size)

    result = run(handle, database=url, interruptions=0, max_attempts=1)
    assert (result.error, result.attempts, written(database)) == (None, 1, list(range(20)))


@pytest.mark.parametrize("order", [iter, sorted])
@pytest.mark.parametrize("first_item, deadlocks", [(0, [5]), (11, [9, 11])], ids=["once", "after a harmless one"])
def test_a_cache_of_parents_loses_no_row_to_a_deadlock(database, url, order, first_item, deadlocks):
    database.execute(b"DROP TABLE IF EXISTS parent; CREATE TABLE parent (id int)")
    ahead = set(deadlocks)

    def handle(_, tx):
        cache = []

        def apply(numbers, tx):
            for number in order(numbers):
                if number >= first_item and not cache:
                    cache.extend(tx.connection.execute("INSERT INTO parent VALUES (7) RETURNING id"))
                if number in ahead:
                    ahead.remove(number)
                    deadlock(tx)
                insert(tx, number)

        tx.load(range(12), apply, size=10)

    result = run(handle, database=url, interruptions=0, max_attempts=1)
    assert (result.error, written(database)) == (None, list(range(12)))
    assert database.execute(b"SELECT DISTINCT id FROM parent") == [(7,)]


@pytest.mark.parametrize("rival_writes", [False, True])
def test_a_load_that_looks_up_its_rows_starts_over_only_if_a_rival_wrote_them(database, url, rival_writes):
    calls = []

    def apply(numbers, tx):
        calls.append("apply")
        if len(calls) == 3 and rival_writes:
            database.execute(b"INSERT INTO written SELECT generate_series(0, 9)")
        missing = tx.connection.execute("SELECT unnest(%s::int[]) EXCEPT TABLE written", [numbers[:]]).fetchall()
        save([number for (number,) in missing], tx)
        if len(calls) == 2:
            deadlock(tx)

    def handle(_, tx):
        calls.append("handler")
        tx.load(range(20), apply, size=10)

    result = run(handle, database=url, interruptions=0, max_attempts=1)
    assert (result.error, written(database), calls.count("handler")) == (None, list(range(20)), 1 + rival_writes)


def test_lease_renewal_pauses_only_while_a_batch_is_retried_after_a_serialization_conflict(database, url, leases):
    extended = []

    def apply(numbers, tx):
        tx.connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        save(numbers, tx)
        (lease,) = leases
        before = lease.until
        lease.extend(1000 + len(extended))
        extended.append(lease.until != before)

    assert run(lambda _, tx: tx.load([1, 2], apply, size=1), database=url, interruptions=0).error is None
    assert (written(database), extended) == ([1, 2], [True, False, False, True, False])  # the second call is a trial


def test_lease_renewal_resumes_when_a_load_starts_over_after_a_serialization_conflict(database, url, leases):
    closed = []

    def handle(_, tx):
        def apply(numbers, tx):
            tx.connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
            save(set(numbers) - seen, tx)
            seen.update(numbers)
            if len(closed) == 1:
                leases[0].extend(1000)

        seen = set()
        closed.append(leases[0].is_closed)
        tx.load([1], apply)

    assert run(handle, database=url, interruptions=0).error is None
    assert (written(database), closed) == ([1], [False, False])


# --- Recipes ----------------------------------------------------------------------------------------------------------
# The guides' recipes for skipping a row and choosing an isolation level, in a load that is interrupted.


AT_ONCE_AND_INTERRUPTED = pytest.mark.parametrize(
    "options", [{"interruptions": 0}, {"crashes": 1}], ids=["at once", "interrupted"]
)
GOOD_ROWS = [b"p-%d,%d\n" % (cents, cents) for cents in range(30)]
PAYMENTS = b"".join([b"id,cents\n", *GOOD_ROWS[:10], b"p-3,99\n", *GOOD_ROWS[10:20], b"a,n/a\nb,\n", *GOOD_ROWS[20:]])


@pytest.fixture
def payments_url(database):
    payments_url = url_with_empty_table(database)
    database.execute(b"ALTER TABLE written ADD PRIMARY KEY (number)")
    database.execute(
        b"DROP TABLE IF EXISTS payment; CREATE TABLE payment (id text PRIMARY KEY, cents int, tenant text)"
    )
    return payments_url


def payments(database):
    return [cents for (cents,) in database.execute(b"SELECT cents FROM payment ORDER BY cents")]


@AT_ONCE_AND_INTERRUPTED
def test_a_block_for_each_item_skips_only_the_bad_rows(database, payments_url, options):
    result = run(load("loads/skip_bad_rows.py").handle, PAYMENTS, database=payments_url, **options)
    assert (result.dead_lettered, payments(database)) == (None, list(range(30)))


def test_a_block_around_the_loop_skips_only_the_bad_rows(database, payments_url):
    def save(rows, tx):
        with suppress(UniqueViolation, ValueError), tx.connection.transaction():
            for row in rows:
                tx.connection.execute("INSERT INTO payment VALUES (%s, %s)", [row["id"], int(row["cents"])])

    result = run(
        lambda message, tx: tx.load(message.rows(), save, size=16), PAYMENTS, database=payments_url, interruptions=0
    )
    assert (result.dead_lettered, payments(database)) == (None, list(range(30)))


@AT_ONCE_AND_INTERRUPTED
@with_each_session
def test_a_nested_sqlalchemy_transaction_skips_only_the_bad_row(database, payments_url, options, session_in):
    database.execute(b"INSERT INTO written VALUES (6)")

    def save(numbers, tx):
        with session_in(tx) as session:
            for number in numbers:
                session.add(Written(number=100 + number))  # not flushed when the savepoint begins
                with suppress(sa.exc.IntegrityError), session.begin_nested():
                    session.add(Written(number=number))

    assert run(lambda _, tx: tx.load(range(10), save), database=payments_url, **options).dead_lettered is None
    assert written(database) == [*range(10), *range(100, 110)]


def test_a_psycopg_savepoint_also_undoes_an_object_that_sqlalchemy_had_not_flushed(database, payments_url):
    def handle(_message, tx):
        with tx.session() as session:
            for cents in ("1", "n/a", "3"):
                with suppress(ValueError), tx.connection:
                    session.scalar(sa.select(Written))  # flushes the previous row
                    session.add(Written(number=int(cents)))

    assert (run(handle, database=payments_url).dead_lettered, written(database)) == (None, [3])


@pytest.mark.parametrize("place", ["apply", "engine", "handler"])
def test_a_loads_batches_use_the_isolation_level_of_apply_its_engine_or_the_handler(payments_url, place):
    levels = set()

    def save(_numbers, tx):
        if place == "apply":
            tx.connection.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
        if place == "engine":
            engine = sa.create_engine("postgresql+psycopg://", creator=tx.join, isolation_level="SERIALIZABLE")
            with Session(engine) as session:
                session.scalar(sa.select(Written))
                session.commit()
        levels.update(tx.connection.execute("SHOW transaction_isolation").fetchone())

    def handle(_message, tx):
        if place == "handler":
            tx.connection.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
        tx.load(range(5), save)

    assert (run(handle, database=payments_url).dead_lettered, levels) == (None, {"serializable"})
