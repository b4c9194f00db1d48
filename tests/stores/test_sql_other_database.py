"""Staging an event in a database that the outbox's relay doesn't read is refused, and nothing else is."""

import asyncio
import socket
import threading
import uuid
from contextlib import closing

import psycopg
import pytest
import sqlalchemy as sa
from psycopg.conninfo import conninfo_to_dict, make_conninfo
from sqlalchemy.ext.asyncio import create_async_engine

from claim_check import InvalidEvent
from claim_check.sql import PostgresOutbox
from claim_check.sql import connecting as postgres
from claim_check.sql.migrations import migrate
from claim_check.sql.other_database import _WAIT_SECONDS
from claim_check.testing import run
from claim_check_ops.local.postgres import EmbeddedPostgres
from tests.support.busy_pool import busy_pool
from tests.support.outbox_world import OutboxWorld, event_of

pytestmark = [pytest.mark.slow, pytest.mark.integration]


def create(server, name):
    with psycopg.connect(server.url, autocommit=True) as connection:
        connection.execute(f"CREATE DATABASE {name}")
    url = make_conninfo(server.url, dbname=name)
    with closing(postgres.database(url)) as database:
        migrate(database)
    return url


@pytest.fixture(scope="module")
def urls(postgres_server):
    return {name: create(postgres_server, name) for name in ("america", "europe", "test_america")}


@pytest.fixture
def outbox_at(monkeypatch):
    """Opens an outbox as a new process would."""
    monkeypatch.setattr("claim_check.sql.other_database._WAIT_SECONDS", 60)
    opened = []

    def open_outbox(url):
        opened.append(postgres.database.__wrapped__(url))
        world = OutboxWorld()
        world.table = PostgresOutbox(opened[-1])
        return world.outbox()

    yield open_outbox
    for database in opened:
        database.close()


def new_event():
    return event_of(str(uuid.uuid4()))


def engine_url(url, driver):
    parts = conninfo_to_dict(url)
    query = {name: parts[name] for name in ("host", "port") if name in parts}
    return sa.URL.create(f"postgresql+{driver}", username=parts["user"], database=parts["dbname"], query=query)


def with_psycopg(outbox, url):
    with psycopg.connect(url) as connection, connection.transaction():
        outbox.stage(new_event(), connection)


def with_sqlalchemy(outbox, url):
    with sa.create_engine(engine_url(url, "psycopg2"), poolclass=sa.NullPool).begin() as connection:
        outbox.stage(new_event(), connection)


def with_asynchronous_psycopg(outbox, url):
    async def stage():
        async with await psycopg.AsyncConnection.connect(url) as connection:
            await outbox.stage_async(new_event(), connection)

    asyncio.run(stage())


def with_asyncpg(outbox, url):
    async def stage():
        async with create_async_engine(engine_url(url, "asyncpg"), poolclass=sa.NullPool).begin() as connection:
            await outbox.stage_async(new_event(), connection)

    asyncio.run(stage())


def with_a_handlers_transaction(outbox, url):
    if error := run(lambda _, tx: outbox.stage(new_event(), tx), database=url).error:
        raise error


WAYS = [with_psycopg, with_sqlalchemy, with_asynchronous_psycopg, with_asyncpg, with_a_handlers_transaction]


@pytest.fixture
def connections(monkeypatch):
    opened = []
    connect = postgres._connect

    def record(url):
        opened.append(connect(url))
        return opened[-1]

    monkeypatch.setattr(postgres, "_connect", record)
    return opened


@pytest.mark.parametrize("stage", WAYS)
def test_staging_in_another_database_is_refused_every_time(urls, outbox_at, stage):
    outbox = outbox_at(urls["america"])
    with psycopg.connect(urls["europe"], autocommit=True) as europe:
        europe.execute("TRUNCATE claim_check.outbox")
        for _ in range(2):
            with pytest.raises(InvalidEvent, match=r"in the database europe on .* relay reads america on"):
                stage(outbox, urls["europe"])
        assert europe.execute("SELECT count(*) FROM claim_check.outbox").fetchone() == (0,)
        stage(outbox_at(urls["europe"]), urls["europe"])
        assert europe.execute("SELECT count(*) FROM claim_check.outbox").fetchone() == (1,)


def test_a_database_of_the_same_name_on_another_server_is_refused(urls, outbox_at):
    with EmbeddedPostgres() as other, pytest.raises(InvalidEvent, match="relay reads america"):
        with_psycopg(outbox_at(urls["america"]), create(other, "america"))


@pytest.mark.parametrize("stage", WAYS[:-1])
@pytest.mark.parametrize("name", ["america", "test_america"])
def test_the_outboxs_own_address_and_its_test_database_need_no_connection(urls, outbox_at, connections, stage, name):
    stage(outbox_at(urls["america"]), urls[name])
    assert connections == []


@pytest.mark.parametrize("proxied", ["application", "outbox"])
def test_a_proxy_that_renames_the_database_is_recognized_with_one_brief_connection(
    urls, outbox_at, connections, proxied
):
    with busy_pool(urls["america"], "SELECT") as (renamed, _):
        outbox = outbox_at(renamed if proxied == "outbox" else urls["america"])
        for _ in range(2):
            with_psycopg(outbox, renamed if proxied == "application" else urls["america"])
    assert [connection.closed for connection in connections] == [True]


def test_a_test_database_is_recognized_if_the_outboxs_url_does_not_name_its_database(urls, outbox_at, monkeypatch):
    monkeypatch.setenv("PGDATABASE", "america")
    options = conninfo_to_dict(urls["america"])
    with_psycopg(
        outbox_at(make_conninfo(host=options["host"], port=options.get("port"), user=options["user"])),
        urls["test_america"],
    )


@pytest.mark.parametrize("listens", [False, True], ids=["refused", "no response"])
def test_staging_works_if_the_outboxs_own_url_does_not(urls, outbox_at, monkeypatch, listens):
    monkeypatch.setattr("claim_check.sql.other_database._WAIT_SECONDS", 0.1)
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        if listens:
            silent.listen()
        with_psycopg(outbox_at(f"postgresql://postgres@127.0.0.1:{silent.getsockname()[1]}/shop"), urls["america"])


@pytest.mark.parametrize("stage", [with_psycopg, with_asynchronous_psycopg])
@pytest.mark.parametrize("limit, idle, expected", [(_WAIT_SECONDS, 0, 1), (600, 400, 100)])
def test_staging_waits_at_most_a_second_or_part_of_the_idle_timeout(
    urls, outbox_at, monkeypatch, stage, *, limit, idle, expected
):
    monkeypatch.setattr("claim_check.sql.other_database._WAIT_SECONDS", limit)
    url = make_conninfo(urls["america"], options=f"-c idle_in_transaction_session_timeout={idle}s")
    waits = []
    join = threading.Thread.join

    def join_without_waiting(thread, timeout=None):
        if thread.name == "outbox database":
            waits.append(timeout)
        else:
            join(thread, timeout)

    monkeypatch.setattr(threading.Thread, "join", join_without_waiting)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        stage(outbox_at(f"postgresql://postgres@127.0.0.1:{silent.getsockname()[1]}/shop"), url)
    assert waits == [expected]
