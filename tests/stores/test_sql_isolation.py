"""Handlers under ``REPEATABLE READ`` and ``SERIALIZABLE``, and locks that other sessions hold."""

from contextlib import closing

import psycopg
import pytest
import sqlalchemy

from claim_check.errors import Unavailable
from claim_check.handler.call_loop import CallLoop
from claim_check.inbox import Lease
from claim_check.runtime import LeasedDeadline
from claim_check.sql import Database, PostgresInbox
from claim_check.testing import run
from tests.support.harness import TTL_SECONDS, Fakes
from tests.support.sql_loads import insert, url_with_empty_table, written

pytestmark = pytest.mark.integration

LEASE_SECONDS = 60
JOB_SECONDS = 600
CONFLICT = "DO $$ BEGIN RAISE serialization_failure; END $$"


@pytest.fixture
def url(database):
    database.execute(b"TRUNCATE claim_check.inbox")
    return url_with_empty_table(database)


class LongJob:
    """A worker's long handler, with its heartbeats, and a second worker that keeps trying to take the event."""

    def __init__(self, database, *, conflicts=None):
        """``conflicts`` maps the number of a call to the time after which it conflicts with another transaction."""
        self.world = Fakes()
        self.table = PostgresInbox(database)
        self.conflicts = conflicts or {}
        self.lease_seconds = []
        self.was_taken_over = False

    def run(self):
        """Process the event once; returns whether it was completed."""
        self.world.send()
        (self.delivery,) = self.world.queue.receive_batch(
            self.world.queue_url, count=1, wait_seconds=0, visibility_seconds=LEASE_SECONDS, attempt_id=None
        )
        processor = self.world.consumer(self.handle, table=self.table).processor
        self.reading = processor.read(self.delivery)
        deadline = LeasedDeadline(self.world.clock.runtime(), 12 * 3600, lease_seconds=LEASE_SECONDS)
        outcome = processor.process(
            self.reading, deadline=deadline, lease_seconds=LEASE_SECONDS, alone=True, on_lease=self.hold
        )
        return outcome.acknowledged

    def hold(self, held):
        """Keep the lease for the heartbeats."""
        self.held = held

    def handle(self, _, tx):
        """Write a row, and work for a long time."""
        self.lease_seconds.append(self.held.until - self.world.clock.now())
        call = len(self.lease_seconds)
        tx.connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        insert(tx, call)
        self.spend(self.conflicts.get(call, JOB_SECONDS))
        if call in self.conflicts:
            tx.connection.execute(CONFLICT)

    def spend(self, seconds):
        """Advance the clock, while heartbeats run and the other worker tries to take the event."""
        for _ in range(seconds // 20):
            self.world.clock.advance(20)
            self.held.extend(LEASE_SECONDS)
            other = self.world.inbox(table=self.table).gate(self.reading.content, self.delivery, lease_seconds=60)
            self.was_taken_over |= isinstance(other, Lease)


@pytest.mark.usefixtures("url")
@pytest.mark.parametrize(
    "conflicts, calls",
    [({}, 2), ({1: 0}, 3), ({2: 0}, 3), ({2: JOB_SECONDS, 3: JOB_SECONDS}, 4)],
    ids=["only the heartbeat", "before a heartbeat", "early in the repeat", "late in two repeats"],
)
def test_a_long_job_keeps_its_lease_while_it_is_repeated_after_a_conflict(database, conflicts, calls):
    job = LongJob(database, conflicts=conflicts)
    assert (job.run(), job.was_taken_over, written(database)) == (True, False, [calls])


@pytest.mark.usefixtures("url")
def test_a_job_keeps_its_lease_while_it_waits_for_its_turn_between_repeats(database, monkeypatch):
    job = LongJob(database, conflicts={1: 20, 2: 20, 3: 20})
    monkeypatch.setattr(CallLoop, "take_turn", lambda _: job.spend(3 * LEASE_SECONDS))
    monkeypatch.setattr(f"{__name__}.JOB_SECONDS", 20)
    assert (job.run(), job.was_taken_over, written(database)) == (True, False, [4])


@pytest.mark.usefixtures("url")
def test_the_lease_of_a_repeat_ends_long_before_the_time_limit(database):
    """Otherwise the message would wait for hours if the worker died."""
    job = LongJob(database)
    job.run()
    assert job.lease_seconds == [LEASE_SECONDS, pytest.approx(2 * JOB_SECONDS, abs=1)]


@pytest.mark.usefixtures("url")
def test_a_job_is_repeated_even_if_its_lease_cannot_be_extended(database, monkeypatch):
    job = LongJob(database, conflicts={1: 20, 2: 0})
    replace = job.table.replace

    def replace_unless_closed(row, *, guard):
        if job.held.is_closed:
            raise Unavailable("no response")
        return replace(row, guard=guard)

    monkeypatch.setattr(job.table, "replace", replace_unless_closed)
    monkeypatch.setattr(f"{__name__}.JOB_SECONDS", 20)
    assert (job.run(), written(database)) == (True, [3])


def read_serializably(tx):
    tx.connection.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
    tx.connection.execute("SELECT count(*) FROM written")


def test_a_serializable_read_is_allowed_before_a_load(database, url):
    def handle(_, tx):
        read_serializably(tx)
        tx.load([1], lambda numbers, tx: insert(tx, *numbers))

    assert (run(handle, database=url).error, written(database)) == (None, [1])


def test_a_locked_expired_row_does_not_hold_up_a_message(database, url):
    world = Fakes()
    locked, unlocked = (world.key(world.send().envelope) for _ in range(2))
    world.deliver(world.consumer(lambda *_: None, table=PostgresInbox(database)))
    world.clock.advance(TTL_SECONDS + 1)
    world.send()
    impatient = Database(lambda: psycopg.connect(url, autocommit=True, options="-c lock_timeout=1s"))
    with psycopg.connect(url) as other, closing(impatient):
        other.execute("SELECT FROM claim_check.inbox WHERE key = %s FOR UPDATE", [locked])
        assert world.deliver(world.consumer(lambda *_: None, table=PostgresInbox(impatient))) == []
    assert list(PostgresInbox(database).rows([locked, unlocked])) == [locked]


@pytest.mark.parametrize(
    "options, level", [({}, "serializable"), ({"isolation_level": "REPEATABLE READ"}, "repeatable read")]
)
def test_a_session_inherits_the_handlers_level_unless_its_engine_has_one(url, options, level):
    levels = []

    def handle(_message, tx):
        tx.connection.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
        with sqlalchemy.create_engine("postgresql+psycopg://", creator=tx.join, **options).begin() as connection:
            levels.append(connection.exec_driver_sql("SHOW transaction_isolation").scalar())

    assert (run(handle, database=url).dead_lettered, levels) == (None, [level])
