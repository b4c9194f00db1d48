"""The PostgreSQL tables are created once, migrate atomically, and work with older versions and restricted roles."""

import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from functools import partial
from itertools import chain
from pathlib import Path

import psycopg
import pytest

from claim_check.errors import ClaimCheckError, ReadRefused, Unavailable
from claim_check.outbox.relay import Relay
from claim_check.spec.tables import InboxState
from claim_check.sql import Connection, Database, PostgresInbox, PostgresOutbox, migrations
from claim_check.sql import connecting as postgres
from claim_check.sql.migrations import migrate, migrate_when_available
from claim_check_ops.local.postgres import EmbeddedPostgres
from claim_check_ops.operations.status.postgres import pending_migrations
from tests.support.benchmark_code import analyze, block_groups, fill_outbox, rows_read
from tests.support.cli import run_cli
from tests.support.harness import Fakes
from tests.support.inbox_rows import row_of
from tests.support.outbox_rows import row_of as outbox_row
from tests.support.outbox_world import DESTINATION, event_of, relay_settings
from tests.support.sql_outbox_world import SqlWorld
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration

EXAMPLES = Path(__file__).parents[2] / "docs" / "examples" / "postgres"
COLUMNS = b"""
SELECT table_name, column_name, data_type, is_nullable, column_default FROM information_schema.columns
WHERE table_schema = 'claim_check' ORDER BY 1, 2
"""
LATEST = max(migrations.migrations())
DROP = b"DROP SCHEMA claim_check CASCADE"
Connect = Callable[..., Database]


@pytest.fixture
def empty(postgres_server: EmbeddedPostgres, database: Database) -> Iterator[Connect]:
    """Opens an empty database as the given role."""
    database.execute(DROP)
    ((name,),), opened = database.execute(b"SELECT current_database()"), list[Database]()

    def connect(user: str = "postgres") -> Database:
        opened.append(
            Database(lambda: Connection.connect(postgres_server.url, dbname=name, autocommit=True, user=user))
        )
        return opened[-1]

    yield connect
    for one in opened:
        one.close()
    migrate(database)


def use(database: Database) -> None:
    """Use the tables as a consumer and an outbox do."""
    row, message = row_of("FAILED", key=uuid.uuid4().hex), outbox_row()
    inbox, outbox = PostgresInbox(database), PostgresOutbox(database)
    assert inbox.replace(row, guard=None) is None
    assert inbox.rows([row.key]) == {row.key: row}
    inbox.delete(row.key)
    with database.connection() as connection, connection.transaction():
        outbox.stage(message, connection)
    assert outbox.rows([message.key]) == {message.key: message}


def test_concurrent_migrations_of_an_empty_database_all_succeed(empty: Connect) -> None:
    with ThreadPoolExecutor(8) as pool:
        assert set(pool.map(lambda _: migrate(empty()), range(8))) == {LATEST}
    use(empty())


def test_both_users_of_an_alternating_rotation_can_use_the_tables_that_the_clone_created(empty: Connect) -> None:
    user = f"app_{uuid.uuid4().hex}"
    admin = empty()
    ((name,),) = admin.execute(b"SELECT current_database()")
    admin.execute(f"CREATE ROLE {user} LOGIN".encode())
    admin.execute(f"CREATE ROLE {user}_clone LOGIN IN ROLE {user}".encode())  # as Secrets Manager does
    admin.execute(f'GRANT CREATE ON DATABASE "{name}" TO {user}'.encode())
    clone = empty(f"{user}_clone")
    assert migrate(clone) == LATEST
    assert clone.execute(b"SELECT current_user::text") == [(f"{user}_clone",)]
    use(clone)
    use(empty(user))
    admin.execute(DROP)


def test_a_migration_waits_up_to_its_timeout_for_the_database_to_start(empty: Connect) -> None:
    runtime = Fakes().clock.runtime()
    began = runtime.monotonic()

    def connect() -> Connection:
        if runtime.monotonic() < began + 200:
            raise psycopg.OperationalError("the database system is starting up")
        return empty().take()

    with pytest.raises(Unavailable, match="starting up"):
        migrate_when_available(Database(connect), runtime, seconds=100)
    assert runtime.monotonic() - began < 100
    assert migrate_when_available(Database(connect), runtime, seconds=600) == LATEST
    use(empty())


def test_the_tables_can_be_created_with_the_printed_sql(empty: Connect) -> None:
    empty().execute(run_cli("db", "migrate", "--sql").stdout.encode())
    use(empty())


def test_a_migration_that_fails_changes_nothing(empty: Connect, monkeypatch: pytest.MonkeyPatch) -> None:
    first, database = migrations.migrations(), empty()
    migrate(database)
    wanted: dict[int, Sequence[str]] = {**first, 99: ["CREATE TABLE claim_check.new (); SELECT nonsense()"]}

    def patched(*, dsql: bool) -> Mapping[int, Sequence[str]]:  # noqa: ARG001 - as the function has it
        return wanted

    monkeypatch.setattr(migrations, "migrations", patched)
    with pytest.raises(ReadRefused, match="nonsense"):
        migrate(database)
    use(database)
    assert not [one for one in database.execute(COLUMNS) if one[0] == "new"]
    wanted[99] = ["CREATE TABLE claim_check.new (); INSERT INTO claim_check.migration VALUES (99)"]
    assert migrate(database) == 99


def test_an_older_version_works_with_newer_tables(empty: Connect) -> None:
    """Functions are deployed after the migration."""
    database = empty()
    migrate(database)
    for table in ("inbox", "outbox", "outbox_group"):
        database.execute(f"ALTER TABLE claim_check.{table} ADD COLUMN added text NOT NULL DEFAULT ''".encode())
    database.execute(b"INSERT INTO claim_check.migration VALUES (99)")
    assert migrate(database) == 99
    use(database)


def test_reading_a_missing_or_outdated_inbox_table_raises_an_error_that_says_to_migrate(empty: Connect) -> None:
    database = empty()
    for change in (None, "ALTER TABLE claim_check.inbox DROP COLUMN message"):
        if change is not None:
            migrate(database)
            database.execute(change.encode())
        with pytest.raises(ReadRefused, match=r"does not exist. Fix: run claim-check db migrate"):
            PostgresInbox(database).rows(["a"])


def test_no_read_reports_a_missing_table_as_an_outage(empty: Connect) -> None:
    inbox, outbox = PostgresInbox(empty()), PostgresOutbox(empty())
    reads: list[Callable[[], object]] = [
        lambda: inbox.state_row("a"),
        lambda: inbox.consumers(rows=1),
        lambda: list(inbox.open_rows("documents")),
        lambda: list(inbox.completed_rows("documents", after=0, before=1)),
        lambda: list(inbox.tenant_rows("t-1")),
        lambda: outbox.rows(["a"]),
        lambda: list(outbox.open_rows("FAILED")),
        lambda: list(outbox.tenant_rows("t-1")),
    ]
    for read in reads:
        with pytest.raises(ReadRefused):
            read()


def test_aurora_dsql_gets_the_same_tables_as_postgresql(empty: Connect) -> None:
    """PostgreSQL can verify only part of this, because it lacks the ASYNC keyword for background index builds."""
    database = empty()
    migrate(database)
    expected = database.execute(COLUMNS)
    database.execute(DROP)
    for text in chain.from_iterable(migrations.migrations(dsql=True).values()):
        assert "$$" not in text
        assert "INDEX" not in text or ("INDEX ASYNC" in text and "WHERE" not in text)
        database.execute(text.replace("INDEX ASYNC", "INDEX").encode())
    assert database.execute(COLUMNS) == expected
    with closing(Database(database.take, dsql=True)) as dsql:
        assert not migrations.is_pending(dsql)
    use(database)


def test_aurora_dsql_gets_one_schema_change_per_transaction(empty: Connect, monkeypatch: pytest.MonkeyPatch) -> None:
    changes = [
        "CREATE SCHEMA claim_check",
        "CREATE TABLE claim_check.migration (version int)",
        "CREATE TABLE claim_check.new ()",
        "INSERT INTO claim_check.migration VALUES (1)",
    ]
    monkeypatch.setattr(migrations, "migrations", lambda **_: {1: changes})
    database = empty()
    with closing(Database(database.take, dsql=True)) as dsql:
        assert migrate(dsql) == 1
    created_by = database.execute(b"SELECT xmin::text FROM pg_class WHERE relnamespace = 'claim_check'::regnamespace")
    database.execute(DROP)
    assert len(set(created_by)) == 2


def test_the_documented_query_returns_an_events_status_for_each_consumer(empty: Connect) -> None:
    """Each consumer has its own row, which counts the attempts made before the message was dead-lettered."""
    database = empty()
    migrate(database)
    statuses: dict[InboxState, tuple[str, int]] = {
        "IN_PROGRESS": ("processing", 2),
        "FAILED": ("failed", 2),
        "DEAD_LETTERING": ("dead-lettered", 3),
        "DEAD_LETTERED": ("dead-lettered", 3),
        "COMPLETED": ("completed", 2),
    }
    for state in statuses:
        row = row_of(state, consumer=state, tenant_id="shop-1", message_id="upload-1")
        assert PostgresInbox(database).replace(row, guard=None) is None
    assert {row[0]: row[1:3] for row in database.execute((EXAMPLES / "job.sql").read_bytes())} == statuses


def test_the_documented_grants_are_necessary_and_sufficient(empty: Connect) -> None:
    owner = empty()
    migrate(owner)
    for statement in (EXAMPLES / "grants.sql").read_text().split(";")[:-1]:
        owner.execute(statement.encode())
    role = empty(user="uploads")
    use(role)
    assert not migrations.is_pending(role)
    owner.execute(b"DROP INDEX claim_check.outbox_pending_in_group")
    assert migrations.is_pending(role)
    assert role.execute((EXAMPLES / "job.sql").read_bytes()) == []
    for right in ("USAGE ON SCHEMA claim_check", "SELECT ON claim_check.inbox", "INSERT ON claim_check.inbox"):
        owner.execute(f"REVOKE {right} FROM uploads".encode())
        with pytest.raises(ClaimCheckError, match=r"permission denied for .* Fix: grant it"):
            use(role)
        owner.execute(f"GRANT {right} TO uploads".encode())
    with pytest.raises(ReadRefused, match="permission denied for"):
        migrate(role)
    owner.execute(b"DROP OWNED BY uploads")
    owner.execute(b"DROP ROLE uploads")


# --- Migrating under traffic ------------------------------------------------------------------------------------------
# This version works with tables from release 0.2, and adds its indexes without blocking their writes.


WAITING_BUILD = b"""
SELECT FROM pg_stat_activity
WHERE datname = current_database() AND query ^@ 'CREATE INDEX CONCURRENTLY' AND wait_event_type = 'Lock'
"""


@pytest.fixture
def world(database: Database) -> SqlWorld:
    """An application whose tables have version 1."""
    database.execute(b"DROP SCHEMA claim_check CASCADE; CREATE TABLE IF NOT EXISTS orders (id text)")
    database.execute(migrations.migrations()[1][0].encode())
    return SqlWorld(database, fifo=True)


@pytest.fixture
def writer(world: SqlWorld) -> Iterator[Connection]:
    """An open transaction that has staged an event."""
    with world.connection() as connection:
        connection.execute("SELECT")
        world.outbox().stage(event_of("open", group="g-1"), connection)
        yield connection


def printed_sql() -> bytes:
    return run_cli("db", "migrate", "--sql").stdout.encode()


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
        before = run_cli("db", "status", "--database", url)
        assert (before.exit_code, before.stdout) == (
            1,
            "A migration is pending. Fix: run claim-check db migrate with the same options\n",
        )
        (component,) = pending_migrations([url, url])
        assert (component.state, component.findings[0].command) == ("healthy", "claim-check db migrate")
        migrate(world.database)
        assert run_cli("db", "status", "--database", url).exit_code == 0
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
        assert {version.result() for version in versions} == {max(migrations.migrations())}
    assert not migrations.is_pending(world.database)


def test_an_abandoned_index_build_is_restarted_by_the_next_migration(world: SqlWorld, writer: Connection) -> None:
    with pytest.raises(Unavailable, match=r"outbox_pending_\w+ was not built in time. Fix: end long transactions"):
        migrate(world.database, seconds=0)
    writer.commit()
    assert migrations.is_pending(world.database)
    assert world.process().run(remaining_seconds=60).sent == 1
    migrate(world.database)
    assert not migrations.is_pending(world.database)
    assert world.database.execute(b"SELECT FROM pg_index WHERE NOT indisvalid") == []


def test_the_printed_sql_indexes_a_small_table_in_a_transaction(world: SqlWorld) -> None:
    with world.connection() as connection:
        connection.execute(printed_sql())
        connection.commit()
    assert not migrations.is_pending(world.database)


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
    assert migrations.is_pending(world.database)
    migrate(world.database)
    assert not migrations.is_pending(world.database)


# --- The index for delayed events -------------------------------------------------------------------------------------


@pytest.fixture
def before_delays(world: SqlWorld) -> SqlWorld:
    """An application whose tables have version 2."""
    world.database.execute(migrations.migrations()[2][0].encode())
    return world


def test_an_event_can_be_delayed_only_after_the_migration(before_delays: SqlWorld) -> None:
    world = before_delays
    outbox = world.outbox()

    def delay() -> None:
        with outbox.transaction() as tx:
            outbox.stage(event_of("due", group="g"), tx, deliver_at=world.after(0))

    with pytest.raises(Unavailable, match=r"deliver_at: .* Fix: run claim-check db migrate"):
        delay()
    assert world.states() == []
    migrate(world.database)
    delay()
    world.relay().run(remaining_seconds=60)
    assert world.sent() == ["due"]


def test_before_the_migration_nothing_searches_the_table_for_delayed_events(before_delays: SqlWorld) -> None:
    world = before_delays
    world.database.close()  # `rows_read` needs a single connection
    fill_outbox(world.database, 3000, state="SENT")
    analyze(world.database)

    def look() -> None:
        world.process().run(remaining_seconds=60)
        assert list(world.table.open_rows("SCHEDULED")) == []

    assert rows_read(world.database, look) < 100


def test_without_the_index_a_sweep_that_allows_delays_searches_the_table_only_once(before_delays: SqlWorld) -> None:
    world = before_delays
    world.database.close()  # `rows_read` needs a single connection
    fill_outbox(world.database, 3000, state="SENT")
    analyze(world.database)
    settings = replace(relay_settings({DESTINATION: world.queue_url}), max_delay_seconds=60)
    relay = Relay(world.table, world.queue, settings, runtime=world.runtime())

    def sweep() -> None:
        for second in range(5):
            relay.run(remaining_seconds=60, counts_pending=second == 0)
            world.clock.advance(1)

    assert rows_read(world.database, sweep) < 4000

    migrate(world.database)
    with world.outbox().transaction() as tx:
        world.outbox().stage(event_of("waiting", group="g"), tx, deliver_at=world.after(0))
    world.database.execute(b"DROP INDEX claim_check.outbox_scheduled")
    sweep()
    assert world.sent() == ["waiting"]


def test_the_printed_sql_gives_up_on_the_index_instead_of_blocking_a_busy_table(before_delays, writer) -> None:
    notices: list[str] = []
    with before_delays.connection(autocommit=True, options="-c statement_timeout=60s") as connection:
        connection.add_notice_handler(lambda notice: notices.append(notice.message_primary or ""))
        connection.execute(migrations.migrations()[3][0].encode())
    assert notices[-1].endswith("too busy to be indexed in a transaction. Fix: run claim-check db migrate")
    writer.commit()
    assert migrations.is_pending(before_delays.database)
    migrate(before_delays.database)
    assert not migrations.is_pending(before_delays.database)
