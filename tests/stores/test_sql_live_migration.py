"""This version works with tables from release 0.2, and adds its indexes without blocking their writes."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

import psycopg
import pytest
from typer.testing import CliRunner

from benchmarks.large_tables import block_groups, fill_outbox
from claim_check.errors import Unavailable
from claim_check.sql import Connection, Database
from claim_check.sql import connecting as postgres
from claim_check.sql.migrations import is_pending, migrate, migrations
from claim_check_ops.cli import app
from claim_check_ops.operations.status.collect import pending_migrations
from demo.waiting import wait_until
from tests.support.outbox_world import event_of
from tests.support.sql_outbox_world import SqlWorld

pytestmark = pytest.mark.integration

WAITING_BUILD = b"""
SELECT FROM pg_stat_activity
WHERE datname = current_database() AND query ^@ 'CREATE INDEX CONCURRENTLY' AND wait_event_type = 'Lock'
"""


@pytest.fixture
def world(database: Database) -> SqlWorld:
    """An application whose tables have version 1."""
    database.execute(b"DROP SCHEMA claim_check CASCADE; CREATE TABLE IF NOT EXISTS orders (id text)")
    database.execute(migrations()[1][0].encode())
    return SqlWorld(database, fifo=True)


@pytest.fixture
def writer(world: SqlWorld) -> Iterator[Connection]:
    """An open transaction that has staged an event."""
    with world.connection() as connection:
        connection.execute("SELECT")
        world.outbox().stage(event_of("open", group="g-1"), connection)
        yield connection


def printed_sql() -> bytes:
    return CliRunner().invoke(app, ["db", "migrate", "--sql"]).stdout.encode()


def test_a_relay_works_before_and_after_the_migration(world: SqlWorld) -> None:
    relay = world.process()
    block_groups(world.database, 20, groups=2)
    for step in (lambda: None, partial(migrate, world.database)):
        step()
        fill_outbox(world.database, 12, groups=3)
        fill_outbox(world.database, 3, state="SENT", groups=3)
        assert relay.run(remaining_seconds=60).sent == 12


def test_commands_report_a_pending_migration(world: SqlWorld, postgres_server) -> None:
    ((name,),) = world.database.execute(b"SELECT current_database()")
    url = postgres_server.url.replace("@/postgres", f"@/{name}")
    with closing(postgres.database(url)):
        before = CliRunner().invoke(app, ["db", "status", "--database", url])
        assert (before.exit_code, before.stdout) == (
            1,
            "A migration is pending. Fix: run claim-check db migrate with the same options\n",
        )
        (component,) = pending_migrations([url, url])
        assert (component.state, component.findings[0].command) == ("healthy", "claim-check db migrate")
        migrate(world.database)
        assert CliRunner().invoke(app, ["db", "status", "--database", url]).exit_code == 0
        assert pending_migrations([url]) == []


def test_writes_continue_while_several_migrations_wait_for_a_transaction(world: SqlWorld, writer: Connection) -> None:
    with ThreadPoolExecutor(3) as pool, world.connection(options="-c lock_timeout=5s", autocommit=True) as other:
        try:
            versions = [pool.submit(migrate, world.database) for _ in range(3)]
            wait_until(lambda: world.database.execute(WAITING_BUILD), what="the build", interval=0.01)
            with other.transaction():
                world.outbox().stage(event_of("meanwhile", group="g-2"), other)
            assert world.process().run(remaining_seconds=60).sent == 1
        finally:
            writer.commit()
        assert {version.result() for version in versions} == {max(migrations())}
    assert not is_pending(world.database)


def test_an_abandoned_index_build_is_restarted_by_the_next_migration(world: SqlWorld, writer: Connection) -> None:
    with pytest.raises(Unavailable, match=r"outbox_pending_\w+ was not built in time. Fix: end long transactions"):
        migrate(world.database, seconds=0)
    writer.commit()
    assert is_pending(world.database)
    assert world.process().run(remaining_seconds=60).sent == 1
    migrate(world.database)
    assert not is_pending(world.database)
    assert world.database.execute(b"SELECT FROM pg_index WHERE NOT indisvalid") == []


def test_the_printed_sql_indexes_a_small_table_in_a_transaction(world: SqlWorld) -> None:
    with world.connection() as connection:
        connection.execute(printed_sql())
        connection.commit()
    assert not is_pending(world.database)


def test_the_printed_sql_skips_indexing_a_large_table_and_says_to_run_migrate(world: SqlWorld) -> None:
    world.database.execute(b"ALTER TABLE claim_check.outbox SET (fillfactor = 10)")  # a page for each row
    fill_outbox(world.database, 8500, state="SENT")
    notices: list[str] = []

    def note(notice: psycopg.errors.Diagnostic) -> None:
        notices.append(notice.message_primary or "")

    with world.connection(autocommit=True) as connection:
        connection.add_notice_handler(note)
        connection.execute(printed_sql())
    assert notices[-1].endswith("Fix: run claim-check db migrate")
    assert is_pending(world.database)
    migrate(world.database)
    assert not is_pending(world.database)
