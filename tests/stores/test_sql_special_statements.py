"""Statements whose effect differs in a handler's transaction: ``RESET``, ``COPY`` in a session, and ``NOTIFY``."""

from contextlib import closing, suppress

import psycopg
import pytest
import sqlalchemy as sa

from claim_check.handler.commit import CommitUnavailable
from claim_check.handler.unit_of_work import unit_of
from claim_check.runtime import Deadline
from claim_check.sql import Database, PostgresInbox
from claim_check.testing import run
from tests.support.harness import Fakes
from tests.support.sql_loads import insert, session_of, url_with_empty_table, written

pytestmark = pytest.mark.integration


@pytest.fixture
def url(database):
    database.execute(b"TRUNCATE claim_check.inbox")
    return url_with_empty_table(database)


def run_once(url, use):
    return run(lambda _, tx: use(tx), database=url, interruptions=0, max_attempts=1)


# --- RESET ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "statement",
    ["RESET ALL", "RESET application_name", "SET LOCAL application_name TO DEFAULT", "DO $$ BEGIN RESET ALL; END $$"],
)
def test_resetting_settings_does_not_end_the_transaction(database, url, statement):
    def use(tx):
        insert(tx, 1)
        tx.connection.execute(statement)
        insert(tx, 2)

    assert (run_once(url, use).error, written(database)) == (None, [1, 2])


def test_a_commit_is_still_detected_after_reset_all(url):
    def use(tx):
        tx.connection.execute("RESET ALL")
        tags.append(psycopg.ClientCursor(tx.connection).execute("COMMIT; BEGIN").statusmessage)

    tags = []
    assert (run_once(url, use).dead_lettered, tags) == ("CommitFailed", ["COMMIT"])


@pytest.mark.parametrize("ending, rows", [("COMMIT", [1]), ("ROLLBACK", [])])
def test_an_ending_that_the_text_conceals_is_not_mistaken_for_a_reset(database, url, ending, rows):
    def use(tx):
        insert(tx, 1)
        tx.connection.execute("SET LOCAL standard_conforming_strings = off")
        tx.connection.execute(rf"SELECT 'O\'Hara'; {ending} AND CHAIN; SELECT ''")
        insert(tx, 2)

    assert (run_once(url, use).dead_lettered, written(database)) == ("CommitFailed", rows)


@pytest.mark.parametrize("ending", ["COMMIT", "COMMIT AND CHAIN"])
def test_a_rollback_does_not_hide_an_earlier_commit(database, url, ending):
    def handle(_, tx):
        insert(tx, 1)
        psycopg.ClientCursor(tx.connection).execute(ending)
        tx.connection.rollback()
        raise KeyError  # a retry would commit the row again

    result = run(handle, database=url, interruptions=0, max_attempts=2)
    assert (result.dead_lettered, result.attempts, written(database)) == ("CommitFailed", 1, [1])


def in_a_pipeline(tx):
    with tx.connection.pipeline():
        tx.connection.execute("RESET ALL")


@pytest.mark.parametrize("use", [in_a_pipeline, lambda tx: psycopg.ClientCursor(tx.connection).execute("RESET ALL")])
@pytest.mark.usefixtures("url")
def test_the_error_names_reset_all_where_it_cannot_be_told_from_a_commit(database, use):
    world = Fakes()
    world.send()
    world.deliver(world.consumer(lambda _, tx: use(tx), table=PostgresInbox(database)))
    ((text,),) = database.execute(b"SELECT last_message FROM claim_check.inbox")
    assert "RESET ALL" in text


def test_the_deadlines_timeouts_survive_reset_all_but_do_not_replace_the_handlers_own(url):
    def use(tx):
        tx.connection.execute("RESET ALL; SET LOCAL statement_timeout = '7s'")
        for name in ("statement_timeout", "lock_timeout"):
            found.extend(tx.connection.execute(f"SHOW {name}").fetchone())

    found = []
    assert run_once(url, use).error is None
    assert found[0] == "7s"
    assert found[1] != "0"


def test_the_librarys_lock_timeout_is_still_recognized_after_reset_all(database, url):
    world = Fakes()
    deadline = Deadline(world.clock.runtime(), 60)

    def skip_a_locked_row():
        with PostgresInbox(database).transaction(deadline, lambda: None) as tx:
            insert(tx, 1)
            world.clock.advance(59)
            tx.connection.execute("RESET ALL")
            with suppress(psycopg.errors.LockNotAvailable), tx.connection.transaction():
                tx.connection.execute("SELECT pg_advisory_xact_lock(1)")
            unit_of(tx).end().commit()

    with psycopg.connect(url) as other:
        other.execute("SELECT pg_advisory_xact_lock(1)")
        with pytest.raises(CommitUnavailable):
            skip_a_locked_row()


@pytest.mark.parametrize("name, value", [("search_path", "shop"), ("app.region", "eu")])
@pytest.mark.parametrize("resets_all", [False, True])
def test_a_setting_of_the_applications_connect_function_survives_a_reset_statement(url, name, value, resets_all):
    def connect():
        connection = psycopg.connect(url, autocommit=True)
        connection.execute(f"SET {name} = {value}")
        return connection

    world = Fakes()
    world.send()
    reset = "RESET ALL" if resets_all else f"RESET {name}"
    with closing(Database(connect)) as pool:
        assert (
            world.deliver(world.consumer(lambda _, tx: tx.connection.execute(reset), table=PostgresInbox(pool))) == []
        )
        assert pool.execute(f"SHOW {name}".encode()) == [(value,)]
    assert "Processed" in world.telemetry.counts


def test_the_guides_statement_timeout_replaces_the_librarys(url):
    def use(tx):
        tx.connection.execute("SET LOCAL statement_timeout = '30s'")
        found.extend(tx.connection.execute("SHOW statement_timeout"))

    found = []
    assert (run_once(url, use).error, found) == (None, [("30s",)])


# --- COPY -------------------------------------------------------------------------------------------------------------


def copy(connection, values=(1,)):
    with connection.connection.cursor().copy("COPY written FROM STDIN") as rows:
        for value in values:
            rows.write_row([value])


def roll_back_a_session(tx):
    with session_of(tx) as session:
        copy(session.connection())
        session.rollback()


def leave_a_begin_block_with_an_error(tx):
    with suppress(KeyError), session_of(tx) as session, session.begin():
        copy(session.connection())
        raise KeyError


def roll_back_a_connection(tx):
    with suppress(KeyError), sa.create_engine("postgresql+psycopg://", creator=tx.join).begin() as connection:
        copy(connection)
        raise KeyError


def only_close_the_session(tx):
    with session_of(tx) as session:
        copy(session.connection())


def roll_back_the_drivers_connection(tx):
    with session_of(tx) as session:
        copy(session.connection())
        session.connection().connection.rollback()


def roll_back_after_a_good_and_a_bad_chunk(tx):
    with session_of(tx) as session:
        for chunk in ([1], ["x"]):
            with suppress(psycopg.DataError), session.begin_nested():
                copy(session.connection(), chunk)
        session.rollback()


def write_after_another_statement(tx):
    with session_of(tx) as session:
        session.execute(sa.text("SET LOCAL work_mem = '8MB'; INSERT INTO written VALUES (1)"))


def write_in_a_query(tx):
    with session_of(tx) as session:
        session.execute(sa.text("WITH new AS (INSERT INTO written VALUES (1) RETURNING number) SELECT * FROM new"))


@pytest.mark.parametrize(
    "use",
    [
        roll_back_a_session,
        leave_a_begin_block_with_an_error,
        roll_back_a_connection,
        only_close_the_session,
        roll_back_the_drivers_connection,
        roll_back_after_a_good_and_a_bad_chunk,
        write_after_another_statement,
        write_in_a_query,
    ],
)
def test_rows_are_not_committed_after_a_rollback(database, url, use):
    assert (run_once(url, use).dead_lettered, written(database)) == ("CommitFailed", [])


def fail_before_the_commit(tx):
    with session_of(tx) as session:
        copy(session.connection())
        raise KeyError


def test_copied_rows_do_not_hide_the_handlers_own_error(database, url):
    assert (type(run_once(url, fail_before_the_commit).error), written(database)) == (KeyError, [])


def test_copied_rows_fail_the_attempt_if_the_handler_catches_the_error_that_leaves_the_session(database, url):
    def use(tx):
        with suppress(KeyError):
            fail_before_the_commit(tx)

    assert (run_once(url, use).dead_lettered, written(database)) == ("CommitFailed", [])


def commit_the_copy(session):
    copy(session.connection())
    session.commit()
    session.connection()


def copy_nothing(session):
    copy(session.connection(), [])


def copy_out(session):
    with session.connection().connection.cursor().copy("COPY (SELECT 1) TO STDOUT") as rows:
        list(rows)


def undo_the_copy_in_a_savepoint(session):
    with suppress(KeyError), session.begin_nested():
        copy(session.connection())
        raise KeyError
    session.commit()


def fail_to_copy_in_a_savepoint(session):
    with suppress(psycopg.DataError), session.begin_nested():
        copy(session.connection(), ["x"])


@pytest.mark.parametrize(
    "work, rows",
    [
        (commit_the_copy, [1]),
        (copy_nothing, []),
        (copy_out, []),
        (undo_the_copy_in_a_savepoint, []),
        (fail_to_copy_in_a_savepoint, []),
    ],
)
def test_a_rollback_with_no_copied_rows_to_undo_is_harmless(database, url, work, rows):
    def use(tx):
        with session_of(tx) as session:
            work(session)
            session.rollback()

    assert (run_once(url, use).error, written(database)) == (None, rows)


# --- NOTIFY -----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("statement", ["NOTIFY loads", "SELECT pg_notify('loads', '')", "SELECT 1; notify loads"])
@pytest.mark.parametrize("in_iterator", [False, True])
def test_a_notification_that_a_load_would_discard_is_rejected(database, url, statement, in_iterator):
    def use(tx):
        items = (number for number in [1] if tx.connection.execute(statement))
        tx.load(items if in_iterator else list(items), lambda numbers, tx: insert(tx, *numbers))

    assert "has sent a notification" in str(run_once(url, use).error)
    assert written(database) == []


def test_a_notification_in_a_batch_or_after_the_load_is_sent(url):
    def use(tx):
        tx.connection.execute("SELECT 'NOTIFY loads', 1 AS notify")
        tx.load([1], lambda _, tx: tx.connection.execute("NOTIFY loads, 'batch'"))
        tx.connection.execute("NOTIFY loads, 'after'")

    with psycopg.connect(url, autocommit=True) as listener:
        listener.execute("LISTEN loads")
        assert run_once(url, use).error is None
        assert [one.payload for one in listener.notifies(timeout=30, stop_after=2)] == ["batch", "after"]


# --- read_only --------------------------------------------------------------------------------------------------------


def test_setting_read_only_fails_the_attempt_even_if_the_error_is_caught(database, url):
    def use(tx):
        with suppress(ValueError):
            tx.connection.read_only = True
        insert(tx, 1)

    assert (run_once(url, use).dead_lettered, written(database)) == ("CommitFailed", [])


def test_a_read_only_savepoint_protects_only_its_block(database, url):
    def use(tx):
        with suppress(psycopg.errors.ReadOnlySqlTransaction), tx.connection.transaction():
            tx.connection.execute("SET TRANSACTION READ ONLY")
            insert(tx, 1)
        insert(tx, 2)

    assert (run_once(url, use).error, written(database)) == (None, [2])
