"""A handler's PostgreSQL writes commit in one transaction with the inbox row, whatever goes wrong."""

import gc
import os
import re
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

import psycopg
import pytest
from psycopg import sql
from psycopg.rows import dict_row

from claim_check.consume.held_lease import HeldLease
from claim_check.errors import DeadlineExceeded, ErrorCode, Unavailable
from claim_check.handler.message import Message
from claim_check.handler.unit_of_work import unit_of
from claim_check.inbox import Guard, InboxRow, Refused
from claim_check.runtime import Deadline, Runtime
from claim_check.sql import Database, PostgresInbox, Transaction
from claim_check.sql import connecting as postgres
from claim_check_ops.local.postgres import EmbeddedPostgres
from claim_check_ops.operations.status.causes import inbox_causes
from claim_check_ops.operations.status.postgres import locks
from tests.support.examples import load
from tests.support.forks import FORKS_WITH_THREADS
from tests.support.harness import TTL_SECONDS, Fakes, Sent
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration

Handler = Callable[[Message, Transaction], object]


@pytest.fixture(scope="module", autouse=True)
def tables(database: Database) -> None:
    database.execute(
        b"CREATE TABLE upload (id text, bytes int, tenant text, UNIQUE (id) DEFERRABLE INITIALLY DEFERRED)"
    )
    database.execute(b"CREATE TABLE total (id int PRIMARY KEY, uploads int)")
    database.execute(b"INSERT INTO total VALUES (1, 0)")


@pytest.fixture
def world(database: Database) -> Iterator[Fakes]:
    """A pipeline whose inbox is in the database."""
    yield Fakes()
    database.execute(b"DELETE FROM upload")
    database.execute(b"DELETE FROM claim_check.inbox")


def insert(message: Message, tx: Transaction) -> None:
    tx.connection.execute("INSERT INTO upload VALUES (%s, %s)", (message.message_id, len(message.read())))


def insert_x(tx: Transaction) -> None:
    """Insert a row without reading the message."""
    tx.connection.execute("INSERT INTO upload VALUES ('x', 1)")


class Pipeline:
    def __init__(self, world: Fakes, database: Database) -> None:
        self.world, self.database = world, database
        self.table = PostgresInbox(database)

    def deliver(self, handler: Handler, sent: Sent | None = None, *, remaining: float = 60) -> list[str]:
        """Deliver a new message once, and return the IDs of the stored uploads."""
        self.sent = sent or self.world.send()
        self.world.deliver(self.world.consumer(handler, table=self.table), remaining=remaining)
        return [str(one) for (one,) in self.database.execute(b"SELECT id FROM upload")]

    @property
    def row(self) -> tuple[str, int, str | None]:
        key = self.world.key(self.sent.envelope)
        found = self.table.rows([key])[key]
        return found.state, found.attempts, found.last_code


@pytest.fixture
def pipeline(world: Fakes, database: Database) -> Pipeline:
    return Pipeline(world, database)


def test_the_handlers_writes_and_the_inbox_row_are_committed_together(pipeline: Pipeline) -> None:
    assert pipeline.deliver(insert) == [pipeline.sent.envelope.message_id]
    assert pipeline.row == ("COMPLETED", 1, None)
    assert pipeline.deliver(insert, pipeline.world.send(pipeline.sent.envelope)) == [pipeline.sent.envelope.message_id]


def test_a_handler_that_runs_no_statement_still_completes(pipeline: Pipeline) -> None:
    assert pipeline.deliver(lambda message, _: message.read()) == []
    assert pipeline.row == ("COMPLETED", 1, None)


def test_a_payload_that_the_handler_does_not_read_is_verified_before_the_transaction(pipeline: Pipeline) -> None:
    def ignore(_: Message, tx: Transaction) -> None:
        insert_x(tx)

    damaged = pipeline.world.send(pipeline.world.envelope(sha256="0" * 64))
    assert pipeline.deliver(ignore, damaged) == []
    assert pipeline.row[2] == ErrorCode.CHECKSUM_MISMATCH
    assert pipeline.deliver(ignore) == ["x"]


def test_a_handler_cannot_commit(pipeline: Pipeline) -> None:
    def commit(message: Message, tx: Transaction) -> None:
        insert(message, tx)
        with pytest.raises(ValueError, match="the consumer commits"):
            tx.connection.commit()
        with tx.connection.transaction(force_rollback=True):  # a savepoint
            tx.connection.execute("DELETE FROM upload")

    assert len(pipeline.deliver(commit)) == 1


def test_a_write_after_the_handler_has_returned_is_rejected(pipeline: Pipeline) -> None:
    kept: list[Transaction] = []
    pipeline.deliver(lambda _, tx: kept.append(tx))
    with pytest.raises(ValueError, match="has returned"):
        _ = kept[0].connection


def test_a_violated_deferred_constraint_is_a_failed_commit(pipeline: Pipeline) -> None:
    def twice(_: Message, tx: Transaction) -> None:
        tx.connection.execute("INSERT INTO upload VALUES ('same', 1), ('same', 2)")

    assert pipeline.deliver(twice) == []
    assert pipeline.row == ("FAILED", 1, ErrorCode.COMMIT_FAILED)


def test_the_log_suggests_a_fix_when_the_handler_switches_to_a_role_without_inbox_access(pipeline: Pipeline) -> None:
    def restrict(message: Message, tx: Transaction) -> None:
        insert(message, tx)
        tx.connection.execute("SET LOCAL ROLE pg_monitor")

    assert pipeline.deliver(restrict) == []
    assert pipeline.row == ("FAILED", 1, ErrorCode.COMMIT_FAILED)
    assert "RESET ROLE" in pipeline.world.telemetry.lines[-1].event


def test_a_swallowed_statement_error_fails_the_commit(pipeline: Pipeline) -> None:
    def ignore(message: Message, tx: Transaction) -> None:
        insert(message, tx)
        with pytest.raises(psycopg.errors.UndefinedTable):
            tx.connection.execute("SELECT * FROM nothing")

    assert pipeline.deliver(ignore) == []
    assert pipeline.row == ("FAILED", 1, ErrorCode.COMMIT_FAILED)


def test_a_statement_after_a_swallowed_error_counts_as_a_failed_attempt(pipeline: Pipeline) -> None:
    """If the attempt were refunded, the message would be retried forever."""

    def go_on(_: Message, tx: Transaction) -> None:
        with suppress(psycopg.Error):
            tx.connection.execute("SELECT * FROM nothing")
        tx.connection.execute("SELECT 1")

    assert pipeline.deliver(go_on) == []
    assert pipeline.row == ("FAILED", 1, ErrorCode.HANDLER_FAILED)


def test_a_transaction_block_is_a_savepoint_even_as_the_first_statement(pipeline: Pipeline) -> None:
    """Otherwise psycopg commits the writes alone."""

    def fail(message: Message, tx: Transaction) -> None:
        message.read()
        with tx.connection.transaction():
            insert_x(tx)
        raise KeyError

    assert pipeline.deliver(fail) == []


def test_handlers_can_use_pipelines_copy_and_server_side_cursors(pipeline: Pipeline) -> None:
    def pipelined(message: Message, tx: Transaction) -> None:
        message.read()
        with tx.connection.pipeline():
            for name in ("a", "b"):
                tx.connection.execute("INSERT INTO upload VALUES (%s, 1)", [name])

    def copied(message: Message, tx: Transaction) -> None:
        message.read()
        with tx.connection.cursor().copy("COPY upload (id, bytes) FROM STDIN") as copy:
            copy.write_row(("c", 1))
        with tx.connection.cursor("names") as cursor:
            assert len(cursor.execute("SELECT id FROM upload").fetchmany(2)) == 2

    assert sorted(pipeline.deliver(pipelined)) == ["a", "b"]
    assert sorted(pipeline.deliver(copied)) == ["a", "b", "c"]


def test_connection_attributes_set_by_a_handler_do_not_affect_the_next_message(pipeline: Pipeline) -> None:
    def change(message: Message, tx: Transaction) -> None:
        connection: Any = tx.connection
        connection.row_factory = dict_row
        connection.read_only = True
        message.read()
        assert connection.execute("SELECT 1 AS one").fetchone() == {"one": 1}
        with pytest.raises(ValueError, match="the consumer commits"):
            connection.autocommit = True
        connection.close()

    assert pipeline.deliver(change) == []
    assert len(pipeline.deliver(insert)) == 1


@pytest.mark.parametrize(
    "statement",
    [
        sql.SQL("SET search_path TO {}").format(sql.Identifier("elsewhere")),
        "CREATE TEMP TABLE upload (LIKE public.upload)",
    ],
    ids=["search path", "temporary table"],
)
def test_search_path_and_temp_tables_are_reset_before_the_next_message_is_handled(
    pipeline: Pipeline, statement: Any
) -> None:
    """Otherwise, the next handler could write to another tenant's schema."""

    def change(message: Message, tx: Transaction) -> None:
        message.read()
        tx.connection.execute(statement)

    def look(_: Message, tx: Transaction) -> None:
        found.extend(tx.connection.execute("SELECT 'upload'::regclass = 'public.upload'::regclass"))

    found: list[Any] = []
    pipeline.deliver(change)
    assert pipeline.row == ("COMPLETED", 1, None)
    pipeline.deliver(look)
    assert found == [(True,)]


def test_a_transaction_restarted_after_a_rollback_still_has_its_timeouts(pipeline: Pipeline) -> None:
    timeouts = []

    def begin_twice(_: Message, tx: Transaction) -> None:
        tx.connection.execute("SELECT 1")
        tx.connection.rollback()
        timeouts.extend(tx.connection.execute("SHOW statement_timeout").fetchall())
        insert_x(tx)

    assert pipeline.deliver(begin_twice) == ["x"]
    assert timeouts != [("0",)]


def test_threads_of_a_handler_share_its_transaction(pipeline: Pipeline) -> None:
    """A thread that outlives its handler can't write in another message's transaction."""
    kept: list[psycopg.Connection[Any]] = []

    def share(message: Message, tx: Transaction) -> None:
        message.read()
        together = threading.Barrier(4)

        def write(number: int) -> None:
            together.wait(60)
            tx.connection.execute("INSERT INTO upload VALUES (%s, 1)", [str(number)])

        with ThreadPoolExecutor(4) as pool:
            list(pool.map(write, range(4)))
        kept.append(tx.connection)

    assert len(pipeline.deliver(share)) == 4
    with pytest.raises(ValueError, match="has returned"):
        kept[0].execute("INSERT INTO upload VALUES ('late', 1)")


def test_an_unfinished_result_stream_does_not_block_recording_the_failure(pipeline: Pipeline) -> None:
    """The exception references the handler's variables, including the stream, which holds a psycopg lock."""

    def stop(message: Message, tx: Transaction) -> None:
        message.read()
        rows = tx.connection.cursor().stream("SELECT generate_series(1, 100000)")
        next(rows)
        raise KeyError

    assert pipeline.deliver(stop) == []
    assert pipeline.row == ("FAILED", 1, ErrorCode.HANDLER_FAILED)


def test_a_repeatable_read_transaction_is_retried_when_a_heartbeat_updates_its_inbox_row(
    pipeline: Pipeline, monkeypatch: pytest.MonkeyPatch
) -> None:
    held: list[HeldLease] = []

    class Seen(HeldLease):
        def __init__(self, *lease: Any) -> None:
            super().__init__(*lease)
            held.append(self)

    monkeypatch.setattr("claim_check.consume.processor.HeldLease", Seen)

    def last(message: Message, tx: Transaction) -> None:
        message.read()
        tx.connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        insert_x(tx)
        held[0].extend(60)
        calls.append(message.attempt)

    calls: list[int] = []
    assert pipeline.deliver(last) == ["x"]
    assert calls == [1, 1]


@pytest.mark.parametrize(
    "identity",
    ["a\0b", "".join(map(chr, Random(1).choices(range(0x4E00, 0x9FFF), k=999)))],
    ids=["NUL", "too long for an index"],
)
def test_an_event_that_postgresql_cannot_store_is_dead_lettered(pipeline: Pipeline, identity: str) -> None:
    sent = pipeline.world.send(pipeline.world.envelope(identity=identity))
    pipeline.deliver(insert, sent)
    assert pipeline.world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.INVALID_ENVELOPE)]


@FORKS_WITH_THREADS
def test_a_forked_process_opens_connections_of_its_own(database: Database) -> None:
    """With its parent's connections, the child would receive the parent's query results."""
    ((before,),) = database.execute(b"SELECT pg_backend_pid()")
    reader, writer = os.pipe()
    if (child := os.fork()) == 0:
        try:
            os.write(writer, str(database.execute(b"SELECT pg_backend_pid()")[0][0]).encode())
        finally:
            os._exit(0)
    os.close(writer)
    with os.fdopen(reader) as answer:
        assert answer.read() not in {"", str(before)}
    os.waitpid(child, 0)
    assert database.execute(b"SELECT pg_backend_pid()") == [(before,)]


def test_a_read_only_error_after_a_failover_raises_unavailable(
    database: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The pooled connections lead to a read-only server."""
    database.execute(b"SELECT 1")
    monkeypatch.setattr(database, "close", lambda: None)
    with pytest.raises(Unavailable, match="25006"):
        database.execute(b"DO $$ BEGIN RAISE SQLSTATE '25006'; END $$")


def test_a_single_statement_is_retried_after_a_serialization_failure(database: Database) -> None:
    """Aurora DSQL rejects the later of two transactions that changed a row."""
    database.execute(b"CREATE SEQUENCE tries")
    database.execute(b"""
        CREATE FUNCTION conflict(until int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN
          IF nextval('tries') < until THEN RAISE SQLSTATE '40001'; END IF;
          RETURN 1;
        END $$
    """)
    assert database.execute(b"SELECT conflict(3)") == [(1,)]
    with pytest.raises(Unavailable, match="40001"):
        database.execute(b"SELECT conflict(100)")


def test_a_transaction_is_retried_immediately_after_a_serialization_failure(pipeline: Pipeline) -> None:
    """As in Aurora DSQL, where every transaction is REPEATABLE READ."""
    calls = []

    def count(message: Message, tx: Transaction) -> None:
        calls.append(len(message.read()))
        tx.connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        ((before,),) = tx.connection.execute("SELECT uploads FROM total")
        if len(calls) < 3:
            pipeline.database.execute(b"UPDATE total SET uploads = uploads + 10")
        tx.connection.execute("UPDATE total SET uploads = %s", [before + 1])
        insert_x(tx)

    assert pipeline.deliver(count) == ["x"]
    assert pipeline.row == ("COMPLETED", 1, None)
    assert (len(calls), pipeline.database.execute(b"SELECT uploads FROM total")) == (3, [(21,)])


def test_a_long_statement_is_canceled_at_the_messages_deadline(
    pipeline: Pipeline, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the function times out, and the message counts as one that crashes its process."""
    monkeypatch.setattr("claim_check.sql.unit_of_work._GRACE_SECONDS", 0)
    began = time.monotonic()

    def sleep(_: Message, tx: Transaction) -> None:
        if tx.connection.info.server_version >= 17_00_00:  # Older servers limit only each statement.
            tx.connection.execute("SELECT pg_sleep(1)")
        tx.connection.execute("SELECT pg_sleep(60)")

    pipeline.deliver(sleep, remaining=3)
    assert pipeline.row == ("FAILED", 1, ErrorCode.DEADLINE_EXCEEDED)
    assert time.monotonic() - began < 30


def test_the_servers_timeouts_follow_the_messages_deadline(pipeline: Pipeline) -> None:
    """The deadline is a second before the invocation ends, which leaves time to record the failure."""
    timeouts = []

    def show(_: Message, tx: Transaction) -> None:
        has_whole = tx.connection.info.server_version >= 17_00_00
        whole = "transaction_timeout" if has_whole else "idle_in_transaction_session_timeout"
        for name in ("lock_timeout", "statement_timeout", whole):
            timeouts.extend(tx.connection.execute(f"SHOW {name}").fetchone())

    pipeline.deliver(show, remaining=51)
    assert timeouts == ["45s", "50s", "55s"]


def test_statements_after_the_deadline_raise_deadline_exceeded(pipeline: Pipeline) -> None:
    def work(_: Message, tx: Transaction) -> None:
        tx.connection.execute("SELECT 1")
        pipeline.world.clock.advance(60)
        with pytest.raises(DeadlineExceeded):
            tx.connection.execute("SELECT 1")

    assert pipeline.deliver(work) == []
    assert pipeline.row == ("FAILED", 1, ErrorCode.DEADLINE_EXCEEDED)


@pytest.mark.parametrize("inbox", ["busy", "quiet", "restarted"])
def test_expired_rows_are_deleted(pipeline: Pipeline, monkeypatch: pytest.MonkeyPatch, inbox: str) -> None:
    if inbox == "busy":  # it can't wait for the periodic sweep
        monkeypatch.setattr("claim_check.sql.inbox._EXPIRE_EVERY", 1)
        monkeypatch.setattr("claim_check.sql.inbox._SWEEP_EVERY_SECONDS", 2 * TTL_SECONDS)
    pipeline.deliver(insert)
    first = pipeline.world.key(pipeline.sent.envelope)
    pipeline.world.clock.advance(TTL_SECONDS + 1)
    if inbox == "restarted":
        pipeline.table = PostgresInbox(pipeline.database)
    pipeline.deliver(insert)
    assert pipeline.table.rows([first]) == {}
    assert pipeline.row[0] == "COMPLETED"


def test_a_message_does_not_wait_for_a_sweep_that_has_run_out_of_time(
    pipeline: Pipeline, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("claim_check.sql.inbox._SWEEP_SECONDS", 0)
    pipeline.deliver(insert)
    pipeline.database.execute(b"""
        INSERT INTO claim_check.inbox
        SELECT copy.* FROM (TABLE claim_check.inbox LIMIT 1) AS original, generate_series(1, 500) AS number,
          json_populate_record(original::claim_check.inbox, json_build_object('key', 'old-' || number)) AS copy
    """)
    pipeline.world.clock.advance(TTL_SECONDS + 1)
    pipeline.deliver(insert)
    left = pipeline.database.execute(b"DELETE FROM claim_check.inbox WHERE starts_with(key, 'old-') RETURNING key")
    assert 0 < len(left) < 500
    assert pipeline.row[0] == "COMPLETED"


def test_a_canceled_statement_counts_as_an_attempt(pipeline: Pipeline) -> None:
    def sleep(_: Message, tx: Transaction) -> None:
        tx.connection.execute("SET LOCAL statement_timeout = 1")
        tx.connection.execute("SELECT pg_sleep(60)")

    pipeline.deliver(sleep)
    assert pipeline.row == ("FAILED", 1, ErrorCode.DEADLINE_EXCEEDED)


def test_a_violated_constraint_is_named(pipeline: Pipeline) -> None:
    def repeat(_: Message, tx: Transaction) -> None:
        tx.connection.execute("INSERT INTO total VALUES (1, 0)")

    pipeline.deliver(repeat)
    (row,) = pipeline.table.rows([pipeline.world.key(pipeline.sent.envelope)]).values()
    assert str(row.last_message).startswith("psycopg.errors.UniqueViolation at test_sql_transactions.py:")
    assert str(row.last_message).endswith(", constraint total_pkey")


@pytest.mark.parametrize(
    "statement, ending",
    [
        ("UPDATE total SET uploads = 1", r":\d+, permission denied for table total"),
        ("SELECT * FROM total", r":\d+, permission denied for table total"),
        ("DO $$ BEGIN RAISE insufficient_privilege USING MESSAGE = 'a value'; END $$", r":\d+"),
    ],
    ids=["write", "read", "a text of the application"],
)
def test_the_recorded_error_names_the_table_when_postgres_denies_permission(
    pipeline: Pipeline, statement: str, ending: str
) -> None:
    def denied(_: Message, tx: Transaction) -> None:
        tx.connection.execute("SET LOCAL ROLE pg_monitor")
        tx.connection.execute(statement.encode())

    pipeline.deliver(denied)
    (row,) = pipeline.table.rows([pipeline.world.key(pipeline.sent.envelope)]).values()
    (cause,) = inbox_causes([row])
    assert re.fullmatch(f"InsufficientPrivilege at test_sql_transactions.py{ending}", cause.error)


def test_no_attempt_is_counted_when_a_handler_times_out_waiting_for_a_database_lock(
    world: Fakes, database: Database, postgres_server: EmbeddedPostgres, request: pytest.FixtureRequest
) -> None:
    ((name,),) = database.execute(b"SELECT current_database()")
    url = postgres_server.url.replace("/postgres?", f"/{name}?")
    pool_of_url = postgres.database(url)
    request.addfinalizer(pool_of_url.close)
    pipeline = Pipeline(world, pool_of_url)
    with psycopg.connect(url, application_name="psql") as forgotten, ThreadPoolExecutor(1) as pool:
        forgotten.execute("LOCK TABLE upload IN EXCLUSIVE MODE")
        delivery = pool.submit(pipeline.deliver, insert, remaining=11)
        (found,) = wait_until(lambda: locks(url, seconds=0), what="a handler that waits")
        assert found.findings[0].what.startswith(
            f"1 transaction waits for a lock of process {forgotten.info.backend_pid} ("
        )
        assert delivery.result() == []
    assert pipeline.row == ("FAILED", 0, ErrorCode.COMMIT_FAILED)
    assert locks(url, seconds=0) == []


def test_a_refused_connection_says_what_to_do(database: Database, postgres_server: EmbeddedPostgres) -> None:
    database.execute(b"CREATE ROLE busy LOGIN CONNECTION LIMIT 0")
    with pytest.raises(Unavailable, match=r"too many connections.*Fix: end connections"):
        postgres.database(postgres_server.url.replace("//postgres:", "//busy:")).execute(b"SELECT 1")


@pytest.mark.parametrize("when", ["before a write", "after a write", "at the commit"])
def test_a_lost_connection_does_not_count_as_an_attempt(pipeline: Pipeline, when: str) -> None:
    def write(message: Message, tx: Transaction) -> None:
        connection = tx.connection
        if when != "before a write":
            insert(message, tx)
        other = psycopg.connect(connection.info.dsn, host=connection.info.host)
        with other:
            other.execute("SELECT pg_terminate_backend(%s, 5000)", [connection.info.backend_pid])
        other.close()
        if when != "at the commit":
            insert(message, tx) if when == "before a write" else connection.execute("SELECT 1")

    assert pipeline.deliver(write) == []
    assert pipeline.row == ("FAILED", 0, ErrorCode.COMMIT_FAILED)
    pipeline.world.pass_time()
    assert pipeline.deliver(insert, pipeline.sent) == [pipeline.sent.envelope.message_id]


@pytest.mark.parametrize("example", ["uploads/__init__.py", "session.py"])
def test_the_documented_handlers_write_in_the_transaction(pipeline: Pipeline, example: str) -> None:
    def handle(message: Message, tx: Transaction) -> None:
        load(f"postgres/{example}").handle(message, tx)
        gc.collect()  # what SQLAlchemy leaves behind must not touch the connection

    assert pipeline.deliver(handle) == [pipeline.sent.envelope.message_id]
    assert pipeline.row == ("COMPLETED", 1, None)


def test_the_documented_example_test_passes_twice_in_one_database(
    postgres_server: EmbeddedPostgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The example runs twice against the same database."""
    monkeypatch.setenv("TEST_DATABASE", postgres_server.url)
    example = load("postgres/test_invoices.py")
    example.test_an_invoice_is_stored_once_despite_a_crash()
    example.test_an_invoice_is_stored_once_despite_a_crash()


def test_a_rejected_commit_leaves_no_payload_in_the_server_log(database: Database) -> None:
    table = PostgresInbox(database)
    row = InboxRow(key="unknown", state="COMPLETED", consumer="c", sqs_message_id="s", message="confidential")
    with table.transaction(Deadline(Runtime(), 60), lambda: None) as tx:
        tx.connection.execute("SELECT 1")
        lost = table.complete(row, guard=Guard(owner="o", state="IN_PROGRESS"), writes=unit_of(tx).end(), token="")
    assert lost == Refused(None)
    ((folder,),) = database.execute(b"SHOW data_directory")
    log = Path(folder, "log").read_text(encoding="utf-8")
    assert "division by zero" in log
    assert "confidential" not in log


def test_a_deferred_triggers_denial_is_not_blamed_on_the_role(pipeline: Pipeline) -> None:
    def write(_: Message, tx: Transaction) -> None:
        tx.connection.execute("""
            CREATE FUNCTION deny() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE insufficient_privilege; END';
            CREATE CONSTRAINT TRIGGER deny AFTER INSERT ON upload
            INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION deny()
        """)
        insert_x(tx)

    assert pipeline.deliver(write) == []
    assert pipeline.row == ("FAILED", 1, ErrorCode.COMMIT_FAILED)
    assert "deferred trigger" in pipeline.world.telemetry.lines[-1].event
