"""A PostgreSQL handler reads payloads of every size the same way, and never downloads during a transaction."""

import csv
import threading
import zipfile
from contextlib import ExitStack, closing

import pytest

from claim_check.errors import ErrorCode
from claim_check.spec.limits import MIB
from claim_check.sql import PostgresInbox
from claim_check.sql import connecting as postgres
from tests.support.busy_pool import busy_pool
from tests.support.documents import archive, damaged, sales_csv
from tests.support.examples import load
from tests.support.harness import BUCKET, Fakes
from tests.support.shared_paths import count_waiters, send_distinct, wait_for_waiters
from tests.support.sql_loads import url_with_empty_table

pytestmark = pytest.mark.integration

LARGE = 5_000
OPEN_TRANSACTIONS = b"""
    SELECT count(*) FROM pg_stat_activity
    WHERE datname = current_database() AND pid <> pg_backend_pid() AND backend_type = 'client backend'
    AND xact_start IS NOT NULL
"""


@pytest.fixture
def world(database, monkeypatch):
    """A pipeline that notes, for each read from S3, how many transactions are open."""
    database.execute(b"DROP TABLE IF EXISTS sale")
    database.execute(b"CREATE TABLE sale (article text, cents bigint, tenant text)")
    database.execute(b"DELETE FROM claim_check.inbox")
    made = Fakes()
    made.open_transactions = set()
    around = made.faults.around

    def noting(name):
        if name in {"open", "read"}:
            made.open_transactions.add(next(iter(database.execute(OPEN_TRANSACTIONS)))[0])
        return around(name)

    monkeypatch.setattr(made.faults, "around", noting)
    return made


def report(rows):
    """The large report has 2 MB of long rows, because some handlers run a statement for each row."""
    return sales_csv(rows).replace(b" in stock", b" in stock" * (41 if rows == LARGE else 1))


def deliver(world, database, handler, **settings):
    """Deliver a report, and return the number of stored rows and their sum."""
    world.deliver(world.consumer(handler, table=PostgresInbox(database), **settings), remaining=600)
    assert world.open_transactions == {0}
    return next(iter(database.execute(b"SELECT count(*), coalesce(sum(cents), 0) FROM sale")))


def insert_each(message, tx):
    for row in csv.DictReader(message.open_text()):
        tx.connection.execute("INSERT INTO sale VALUES (%(article)s, %(cents)s)", row)


def copy(message, tx):
    with tx.connection.cursor().copy("COPY sale (article, cents) FROM STDIN (FORMAT csv, HEADER)") as rows:
        for line in message.open():
            rows.write(line)


def delete_first(message, tx):
    tx.connection.execute("DELETE FROM sale")
    copy(message, tx)


def check_then_load(message, tx):
    assert all(b"," in line for line in message.open())
    delete_first(message, tx)


def start_late(message, tx):
    rows = []
    for line in message.open_text():
        rows.append(line)
        if len(rows) == LARGE * 4 // 5:
            tx.connection.execute("DELETE FROM sale")
    with tx.connection.cursor().copy("COPY sale (article, cents) FROM STDIN (FORMAT csv, HEADER)") as copied:
        copied.write("".join(rows))


HANDLERS = [load("handlers/load_csv.py").handle, insert_each, copy, delete_first, check_then_load, start_late]


@pytest.mark.partly_slow(keep_every=4)
@pytest.mark.parametrize("rows", [3, 400, LARGE])
@pytest.mark.parametrize("handler", HANDLERS)
def test_every_row_is_committed_at_any_payload_size(world, database, handler, rows):
    world.send(world.envelope(report(rows)))
    assert deliver(world, database, handler) == (rows, rows * (rows - 1) // 2)
    assert world.queued() == []
    assert len(world.calls("open")) == (2 if (handler, rows) == (check_then_load, LARGE) else 1)


@pytest.mark.parametrize("handler", HANDLERS)
def test_a_tampered_payload_commits_no_rows(world, database, handler):
    sent = world.send(world.envelope(report(LARGE)))
    world.objects.corrupt(BUCKET, sent.envelope.payload.key, damaged(report(LARGE)))
    assert deliver(world, database, handler) == (0, 0)
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.CHECKSUM_MISMATCH)]


def test_a_reader_can_seek_during_the_transaction(world, database):
    def handle(message, tx):
        tx.connection.execute("DELETE FROM sale")
        tx.connection.execute("INSERT INTO sale VALUES ('files', %s)", [len(zipfile.ZipFile(message.open()).filelist)])

    world.send(world.envelope(archive()))
    assert deliver(world, database, handle) == (1, 3)


def test_a_payload_must_fit_on_disk_only_if_the_handler_reads_it_during_a_sql_transaction(world, database):
    def streamed_first(message, tx):
        lines = sum(1 for _ in message.open())
        tx.connection.execute("INSERT INTO sale VALUES ('lines', %s)", [lines])

    def unread(_, tx):
        tx.connection.execute("INSERT INTO sale VALUES ('lines', 1)")

    for handler in (streamed_first, unread):
        world.send(world.envelope(report(LARGE)))
        found = deliver(world, database, handler, temp_budget_bytes=MIB)
    assert (found, world.dead_lettered()) == ((2, LARGE + 2), [])

    sent = world.send(world.envelope(report(LARGE)))
    assert deliver(world, database, copy, temp_budget_bytes=MIB) == found
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.PAYLOAD_TOO_LARGE)]


@pytest.mark.usefixtures("world")
@pytest.mark.parametrize("scarce", ["row", "sessions"])
@pytest.mark.parametrize("in_load", [False, True])
def test_a_wait_for_a_path_cannot_deadlock_on_a_row_or_a_session(database, tmp_path, monkeypatch, scarce, in_load):
    monkeypatch.setattr("claim_check.sharing.paths._WAIT_SECONDS", 0.2)
    count_waiters(monkeypatch)
    path = tmp_path / "input"
    has_path = threading.Event()
    database.execute(b"INSERT INTO sale VALUES ('total', 0)")

    def write(message, tx):
        tx.connection.execute("UPDATE sale SET cents = cents + 1 WHERE article = 'total'")
        try:
            content = message.download(path).read_text()
            tx.connection.execute("INSERT INTO sale VALUES (%s, %s)", [message.message_id, int(content)])
        finally:
            path.unlink()

    def handle(message, tx):
        if message.message_id == "0" and not has_path.is_set():
            message.download(path)
            has_path.set()
            wait_for_waiters(5, aborted=True)
        assert has_path.wait(60)
        if in_load:
            tx.load([{}], lambda _, tx: write(message, tx))
        else:
            write(message, tx)

    pipeline = Fakes()
    send_distinct(pipeline, 6)
    with ExitStack() as stack:
        pool = database
        if scarce == "sessions":
            url, _ = stack.enter_context(busy_pool(url_with_empty_table(database), "SELECT 1"))
            pool = stack.enter_context(closing(postgres.database(url)))
        consumer = pipeline.consumer(handle, table=PostgresInbox(pool), concurrency=6)
        assert pipeline.deliver(consumer, remaining=600) == []
    assert dict(list(database.execute(b"SELECT article, cents FROM sale"))) == {"total": 6} | {
        str(n): n for n in range(6)
    }
