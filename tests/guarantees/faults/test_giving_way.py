"""After repeated deadlocks, statements that wait for a lock are canceled, and those that are only slow keep running."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import psycopg
import pytest

from claim_check.handler.unit_of_work import unit_of
from claim_check.sharing.turns import Turn
from claim_check.sql import Database, lock_waits
from tests.support.busy_pool import busy_pool
from tests.support.contention import add, running, stock, turn_locks, url_with_empty_stock
from tests.support.worker_world import PATIENCE_SECONDS, wait_for

pytestmark = pytest.mark.integration

RUN_UNTIL_TOLD = "WHILE NOT EXISTS (SELECT FROM written) LOOP PERFORM pg_sleep(0.01); END LOOP"


@pytest.fixture
def url(database):
    return url_with_empty_stock(database)


@pytest.fixture
def answers(monkeypatch):
    """Every call must give way. Lists whether each statement that the library asked about was waiting for a lock."""
    found = []

    def ask(*arguments, **options):
        found.append(answer := lock_waits.may_wait_for_lock(*arguments, **options))
        return answer

    monkeypatch.setattr("claim_check.sql.deadlocks.may_wait_for_lock", ask)
    monkeypatch.setattr("claim_check.sql.deadlocks._STUCK_SECONDS", 0)
    monkeypatch.setattr(lock_waits, "_ANSWER_SECONDS", PATIENCE_SECONDS)
    monkeypatch.setattr(Turn, "must_give_way", lambda _: True)
    return found


@pytest.mark.parametrize("route", ["direct", "proxy", "another role"])
@pytest.mark.parametrize("then, calls", [("NULL", 1), ("PERFORM pg_advisory_xact_lock(1)", 2)], ids=["ends", "waits"])
def test_a_slow_statement_is_canceled_only_once_it_waits_for_a_lock(
    database, url, monkeypatch, answers, *, route, then, calls
):
    def handle(_, tx, number, call):
        add(tx, number)
        if call == 1:
            tx.connection.execute(f"DO $$ BEGIN {RUN_UNTIL_TOLD}; {then}; END $$")

    address = url
    if route == "proxy":
        monkeypatch.setattr(psycopg.ConnectionInfo, "backend_pid", property(lambda info: -info.pgconn.backend_pid))
    elif route == "another role":  # it can't see what the sessions of the user who logged in are waiting for
        database.execute(f"CREATE ROLE writer_{calls} IN ROLE pg_read_all_data, pg_write_all_data".encode())
        address = psycopg.conninfo.make_conninfo(url, options=f"-c role=writer_{calls}")
    with running(address, handle) as process, ThreadPoolExecutor(1) as pool, psycopg.connect(url) as other:
        other.execute("SELECT pg_advisory_xact_lock(1)")
        process.send_numbers([0])
        failed = pool.submit(process.invoke, remaining=10 * PATIENCE_SECONDS)
        wait_for(lambda: len(answers) > 1 or failed.done(), "the library has asked twice")
        calls_while_slow = process.handled[0]
        database.execute(b"INSERT INTO written VALUES (1)")
        assert failed.result(PATIENCE_SECONDS) == 0
    assert (calls_while_slow, process.handled[0], stock(database)) == (1, calls, {0: 1})


def test_behind_a_proxy_one_handlers_wait_is_not_mistaken_for_anothers(database, url, monkeypatch):
    monkeypatch.setattr(psycopg.ConnectionInfo, "backend_pid", property(lambda info: -info.pgconn.backend_pid))
    monkeypatch.setattr(lock_waits, "_ANSWER_SECONDS", PATIENCE_SECONDS)
    found = []

    def handle(_, tx, *__):
        add(tx, 1)
        if not found:
            wait_for(lambda: database.execute(b"SELECT FROM pg_locks WHERE NOT granted"), "the other handler waits")
            found.append(unit_of(tx).state.deadlocks.may_wait_for_lock())

    with running(url, handle) as process:
        process.send_numbers(range(2))
        assert process.invoke(remaining=PATIENCE_SECONDS) == 0
    assert found == [False]


def test_a_statement_counts_as_waiting_if_the_server_allows_no_other_connection(database, url):
    database.execute(b"CREATE ROLE with_no_spare_connection LOGIN CONNECTION LIMIT 1")
    limited = Database(lambda: psycopg.connect(url, autocommit=True, user="with_no_spare_connection"))
    with closing(limited), limited.connection() as connection:
        assert lock_waits.may_wait_for_lock(connection, limited, is_behind_proxy=False)


def test_a_statement_counts_as_waiting_if_the_proxy_has_no_free_session(url):
    with (
        busy_pool(url, "SELECT") as (address, sessions),
        closing(Database(lambda: psycopg.connect(address, autocommit=True))) as pooled,
    ):
        with ExitStack() as transactions:
            for _ in sessions:
                connection = transactions.enter_context(pooled.connection())
                connection.execute("BEGIN")
            assert lock_waits.may_wait_for_lock(connection, pooled, is_behind_proxy=True)
        wait_for(lambda: not lock_waits._asking.get().locked(), "the abandoned query has ended")


# --- A message that's alone in its process ----------------------------------------------------------------------------


@pytest.mark.parametrize("route", ["direct", "proxy"])
def test_a_lone_message_leaves_a_deadlock_by_itself_and_then_takes_the_turn(database, url, monkeypatch, route):
    def handle(_, tx, __, call):
        if call == 1:
            tx.connection.execute("SET LOCAL deadlock_timeout = '1h'")
        else:
            wait_for(lambda: stock(database), "the other session has committed")  # or they could deadlock again
        locks.append(len(turn_locks(database)))
        add(tx, 1, 2)

    locks = []
    if route == "proxy":
        monkeypatch.setattr(psycopg.ConnectionInfo, "backend_pid", property(lambda info: -info.pgconn.backend_pid))
    with running(url, handle, one_message=True) as process, ThreadPoolExecutor(1) as pool:
        with psycopg.connect(url) as other:
            other.execute("SET deadlock_timeout = '1h'")
            other.execute("INSERT INTO stock VALUES (2, 0)")
            process.send_numbers([0])
            failed = pool.submit(process.invoke, remaining=PATIENCE_SECONDS)
            wait_for(lambda: database.execute(b"SELECT FROM pg_locks WHERE NOT granted"), "the handler waits")
            other.execute("INSERT INTO stock VALUES (1, 0)")
        assert failed.result(PATIENCE_SECONDS) == 0
    assert (locks, stock(database)) == ([0, 1], {1: 1, 2: 1})


def test_a_lone_message_that_only_waits_for_a_lock_is_not_canceled_and_keeps_no_extra_connection(url, monkeypatch):
    looks = []

    def look(*arguments, **options):
        looks.append(lock_waits.waits_for_deadlock(*arguments, **options))
        return looks[-1]

    monkeypatch.setattr("claim_check.sql.deadlocks.waits_for_deadlock", look)
    monkeypatch.setattr(lock_waits, "_ANSWER_SECONDS", PATIENCE_SECONDS)
    with running(url, lambda _, tx, *__: add(tx, 1), one_message=True) as process, ThreadPoolExecutor(1) as pool:
        with psycopg.connect(url) as other:
            other.execute("INSERT INTO stock VALUES (1, 0)")
            process.send_numbers([0])
            failed = pool.submit(process.invoke, remaining=PATIENCE_SECONDS)
            wait_for(lambda: len(looks) > 1, "the library has looked twice")
        assert (failed.result(PATIENCE_SECONDS), process.handled[0]) == (0, 1)
        assert sum(not connection.closed for connection in process.connections) == 1
