"""Behind a proxy that gives each transaction another session, a handler leaves every session as it found it."""

from contextlib import closing, suppress

import psycopg
import pytest

from claim_check.sql import PostgresInbox
from claim_check.sql import connecting as postgres
from tests.support.busy_pool import busy_pool
from tests.support.harness import Fakes
from tests.support.sql_loads import url_with_empty_table

pytestmark = pytest.mark.integration

LOCK = "SELECT pg_advisory_lock(1)"
LOCKS = b"""
SELECT count(*) FROM pg_locks JOIN pg_database ON pg_database.oid = database
WHERE locktype = 'advisory' AND datname = current_database()
"""


@pytest.fixture
def proxy(database):
    database.execute(b"TRUNCATE claim_check.inbox")
    with busy_pool(url_with_empty_table(database), "SET search_path = shop; SET app.pool = shared") as running:
        yield running


def deliver(proxy, use):
    """Deliver a message to a function that takes the connection, and return whether it was processed."""
    url, _ = proxy
    world = Fakes()
    world.send()
    with closing(postgres.database(url)) as pool:
        world.deliver(world.consumer(lambda _, tx: use(tx.connection), table=PostgresInbox(pool)))
    return "Processed" in world.telemetry.counts


def values_of(proxy, name):
    _, sessions = proxy
    return {session.execute("SELECT current_setting(%s)", [name]).fetchone()[0] for session in sessions}


@pytest.mark.parametrize(
    "reset", ["RESET search_path", 'reset "search_path"', "SELECT 1; /* done */ RESET SEARCH_PATH;", "RESET ALL"]
)
def test_the_proxys_search_path_is_restored_after_a_handler_resets_it(proxy, reset):
    def use(connection):
        connection.execute("SET LOCAL search_path = acme")
        connection.execute(reset)

    assert deliver(proxy, use)
    assert values_of(proxy, "search_path") == {"shop"}


@pytest.mark.parametrize("reset", ["RESET search_path", "RESET ROLE"])
def test_resetting_one_setting_keeps_the_proxys_other_settings(proxy, reset):
    assert deliver(proxy, lambda connection: connection.execute(reset))
    assert values_of(proxy, "app.pool") == {"shared"}


def raise_an_error(_):
    raise RuntimeError


def fail_in_a_statement(connection):
    connection.execute("SELECT 1 / 0")


def ignore_a_failed_statement(connection):
    with suppress(psycopg.DataError):
        fail_in_a_statement(connection)


def fail_after_a_stream(connection):
    list(connection.cursor().stream("SELECT generate_series(1, 3)"))
    raise RuntimeError


@pytest.mark.parametrize("fail", [raise_an_error, fail_in_a_statement, ignore_a_failed_statement, fail_after_a_stream])
def test_the_advisory_lock_of_a_failed_handler_is_released(proxy, database, fail):
    def use(connection):
        connection.execute(LOCK)
        fail(connection)

    assert not deliver(proxy, use)
    assert database.execute(LOCKS) == [(0,)]
    assert values_of(proxy, "search_path") == {"shop"}
