"""Loops over ``tx.resumable`` of release 0.3 on a real PostgreSQL server."""

from concurrent.futures import ThreadPoolExecutor
from threading import Barrier

import pytest

from claim_check import RetryLater
from claim_check.sql import PostgresInbox
from claim_check.testing import run
from tests.support.harness import Fakes
from tests.support.sql_loads import Written, insert, session_of, url_with_empty_table, written

pytestmark = [
    pytest.mark.integration,
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore:Transaction.resumable is deprecated"),
]


@pytest.fixture
def url(database):
    return url_with_empty_table(database)


def with_a_cursor_and_reads(tx, seen):
    cursor = tx.connection.cursor()
    cursor.execute("SELECT count(*) FROM written")
    seen.append(cursor.fetchone()[0])
    for number in tx.resumable(range(30)):
        with tx.connection.transaction():
            cursor.execute("INSERT INTO written VALUES (%s)", [number])


def with_copy(tx, seen):
    seen.append(tx.connection.execute("SELECT count(*) FROM written").fetchone()[0])
    for numbers in tx.resumable(range(start, start + 10) for start in (0, 10, 20)):
        with tx.connection.cursor().copy("COPY written FROM STDIN") as copy:
            for number in numbers:
                copy.write_row([number])


def with_a_session(tx, seen):
    """Each query flushes the object before, while that of its own item is not written yet."""
    with session_of(tx) as session:
        seen.append(session.query(Written).count())
        for number in tx.resumable(range(30)):
            session.query(Written).count()
            session.add(Written(number=number))
            if number % 10 == 9:
                session.commit()


@pytest.mark.parametrize(
    "load, committed",
    [(with_a_cursor_and_reads, [0, 1, 2]), (with_copy, [0, 10, 20]), (with_a_session, [0, 10, 20])],
)
def test_an_interrupted_load_continues(database, url, load, committed):
    seen = []
    assert run(lambda _, tx: load(tx, seen), database=url, interruptions=2).error is None
    assert (seen, written(database)) == (committed, list(range(30)))


@pytest.mark.parametrize(
    "statement, text",
    [
        ("INSERT INTO written VALUES (-1)", "has written or locked rows before"),
        ("SELECT number FROM written FOR UPDATE", "has written or locked rows before"),
        ("SET LOCAL search_path = public", "would end with the first commit"),
        ("SELECT set_config('app.tenant', 'a', true)", "would end with the first commit"),
        ("SELECT pg_advisory_xact_lock(1)", "would end with the first commit"),
    ],
)
def test_a_resumable_load_is_rejected_when_the_transaction_holds_locks_or_local_settings(
    database, url, statement, text
):
    database.execute(b"INSERT INTO written VALUES (-5)")

    def handle(_, tx):
        tx.connection.execute(statement)
        for number in tx.resumable(range(3)):
            insert(tx, number)

    assert text in str(run(handle, database=url).error)
    assert written(database) == [-5]


@pytest.mark.parametrize(
    "block",
    [
        lambda connection: connection.transaction(),
        lambda connection: connection.pipeline(),
        lambda connection: connection.cursor().copy("COPY written FROM STDIN"),
    ],
)
def test_a_resumable_load_is_rejected_inside_a_savepoint_or_a_psycopg_pipeline_or_copy(url, block):
    def handle(_, tx):
        with block(tx.connection):
            for _ in tx.resumable(range(3)):
                pass

    assert "cannot commit within" in str(run(handle, database=url, max_attempts=1).error)


@pytest.mark.usefixtures("url")
def test_a_session_setting_from_a_partial_commit_does_not_reach_the_next_message(database):
    world = Fakes()
    sent = world.send()
    table = PostgresInbox(database)

    def handle(_, tx):
        tx.connection.execute("SET work_mem = '77MB'")
        for number in tx.resumable([1, 2, "three"]):
            insert(tx, number)
            world.clock.advance(1 if number == 2 else 0)
            insert(tx, 0)

    world.deliver(world.consumer(handle, table=table))
    (row,) = table.rows([world.key(sent.envelope)]).values()
    assert row.last_message.startswith("item 3: psycopg.errors.InvalidTextRepresentation")
    assert (row.position.items, written(database)) == (2, [0, 0, 1, 2])
    assert database.execute(b"SHOW work_mem") != [("77MB",)]


def commits_first(tx):
    with session_of(tx) as session:
        for number in tx.resumable(range(30)):
            if number % 10 == 9:
                session.commit()
            session.add(Written(number=number))
        session.commit()


def also_uses_the_connection(tx):
    with session_of(tx) as session:
        for number in tx.resumable(range(0, 30, 2)):
            session.add(Written(number=number))
            insert(tx, number + 1)
            if number % 10 == 8:
                session.commit()


@pytest.mark.parametrize("load", [commits_first, also_uses_the_connection])
def test_the_saved_position_never_skips_an_unflushed_sqlalchemy_object(database, url, load):
    assert run(lambda _, tx: load(tx), database=url).error is None
    assert written(database) == list(range(30))


def test_adding_a_sqlalchemy_object_before_a_resumable_load_is_rejected(database, url):
    def handle(_, tx):
        with session_of(tx) as session:
            session.add(Written(number=-1))
            for number in tx.resumable(range(3)):
                session.add(Written(number=number))
                session.commit()

    assert "has written or locked rows before" in str(run(handle, database=url).error)
    assert written(database) == []


def test_two_loads_that_deadlock_on_their_counters_both_finish(database, url):
    database.execute(b"CREATE TABLE total AS SELECT id, 0 AS n FROM generate_series(0, 1) AS id")
    both_have_a_lock = Barrier(2, timeout=30)
    waited = set()

    def load(first):
        def handle(_, tx):
            for number in tx.resumable(range(200)):
                tx.connection.execute("UPDATE total SET n = n + 1 WHERE id = %s", [(first + number) % 2])
                if first not in waited:
                    waited.add(first)
                    both_have_a_lock.wait()

        return run(handle, database=url, interruptions=0)

    with ThreadPoolExecutor(2) as pool:
        results = list(pool.map(load, [0, 1]))
    assert [result.dead_lettered for result in results] == [None, None]
    assert max(result.attempts for result in results) > 1
    assert database.execute(b"SELECT n FROM total") == [(200,), (200,)]


@pytest.mark.parametrize("query", ["SELECT %(number)s", "SELECT count(*) FROM written WHERE number IN (%(number)s)"])
def test_a_select_in_a_resumable_loop_does_not_lose_rows_buffered_for_a_later_insert(database, url, query):
    def handle(_, tx):
        collected = []
        for number in tx.resumable(range(30)):
            tx.connection.execute(query, {"number": number})
            collected.append(number)
            while collected and number % 10 == 9:
                insert(tx, collected.pop())

    assert run(handle, database=url).error is None
    assert written(database) == list(range(30))


@pytest.mark.parametrize("writes_first", [False, True])
def test_a_resumable_loop_finishes_despite_raising_retry_later_every_20_items(database, url, writes_first):
    def handle(_, tx):
        calls = iter(range(1, 100))
        for number in tx.resumable(range(60)):
            if writes_first:
                insert(tx, number)
            if next(calls) > 20:
                raise RetryLater("429", seconds=1)
            if not writes_first:
                insert(tx, number)

    assert run(handle, database=url, interruptions=1).error is None
    assert written(database) == list(range(60))


def test_a_resumed_loop_commits_its_last_items_before_the_handler_returns(database, url):
    def handle(_, tx):
        for number in tx.resumable(range(3)):
            insert(tx, number)
        assert written(database) == [0, 1, 2]

    assert run(handle, database=url, interruptions=1).error is None


def through_a_temporary_table(tx):
    for number in tx.resumable(range(3)):
        tx.connection.execute("CREATE TEMP TABLE IF NOT EXISTS staging (number int) ON COMMIT DELETE ROWS")
        tx.connection.execute("INSERT INTO staging VALUES (%s)", [number])
    tx.connection.execute("INSERT INTO written SELECT * FROM staging")


def with_parents_after_the_loop(tx):
    for number in tx.resumable(range(3)):
        tx.connection.execute("INSERT INTO child VALUES (%s)", [number])
    tx.connection.execute("INSERT INTO written SELECT * FROM child")


@pytest.mark.parametrize("load", [through_a_temporary_table, with_parents_after_the_loop])
def test_a_short_resumable_loop_can_use_temporary_tables_and_deferred_constraints(database, url, load):
    database.execute(b"ALTER TABLE written ADD PRIMARY KEY (number)")
    database.execute(b"CREATE TABLE child (number int REFERENCES written DEFERRABLE INITIALLY DEFERRED)")
    try:
        assert run(lambda _, tx: load(tx), database=url, interruptions=0).error is None
    finally:
        database.execute(b"DROP TABLE child")
    assert written(database) == [0, 1, 2]
