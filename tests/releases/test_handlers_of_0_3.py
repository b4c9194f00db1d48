"""Handlers that were written for release 0.3 get the results that they got from it.

These tests use only what 0.3 had, so that they also run on its code.
"""

import psycopg
import pytest

from claim_check import Condition, Event, PermanentError, Table
from claim_check.consume.inbox import WriteRefused
from claim_check.testing import InMemoryOutbox, run
from claim_check.testing.inbox import InMemoryInbox

pytestmark = pytest.mark.filterwarnings("ignore:Transaction.resumable is deprecated")

ROWS = Table("rows", partition_key="id")
TOTALS = Table("totals", partition_key="id")
CREDITED = Event.json({"cents": 500}, event_type="Credited", tenant_id="t-1", message_id="Credited-pay-7")


class RepeatedFile(PermanentError):
    code = "RepeatedFile"


def add(tx, number):
    tx.update(TOTALS, {"id": "all"}, "ADD n :n", values={":n": number})


def total_of(writes):
    return sum(write.values[":n"] for write in writes if write.table == "totals")


@pytest.fixture
def url(database):
    database.execute(b"DROP TABLE IF EXISTS added; CREATE TABLE added (n int)")
    with database.connection() as connection:
        return psycopg.conninfo.make_conninfo(connection.info.dsn, host=connection.info.host)


def insert(tx, number):
    tx.connection.execute("INSERT INTO added VALUES (%s)", [number])


def sum_in(database):
    return database.execute(b"SELECT coalesce(sum(n), 0) FROM added")[0][0]


@pytest.mark.parametrize("adds_first", [False, True])
def test_a_payment_is_credited_once_when_two_messages_stage_the_same_outbox_event(adds_first):
    outbox = InMemoryOutbox()

    def credit(_, tx):
        if adds_first:
            add(tx, 500)
        outbox.stage(CREDITED, tx)
        if not adds_first:
            add(tx, 500)

    outbox.writes += run(credit, message_id="first").writes
    second = run(credit, message_id="second")
    assert (second.dead_lettered, total_of(outbox.writes + second.writes)) == ("AlreadyStaged", 500)


def test_staging_a_duplicate_event_before_a_resumable_load_dead_letters_the_message():
    outbox = InMemoryOutbox()

    def count(_, tx):
        outbox.stage(CREDITED, tx)
        for number in tx.resumable(range(300)):
            tx.put(ROWS, {"id": number})

    outbox.writes += run(count, message_id="first", interruptions=0).writes
    second = run(count, message_id="second", interruptions=0)
    assert (second.dead_lettered, second.writes) == ("AlreadyStaged", [])


def summing_handler(write, save_total, *, fails_at):
    """Keeps its total in a variable, and meets one transient error at an item, or after its loop."""
    errors = [ConnectionError()]

    def fail_once(place):
        if place == fails_at and errors:
            raise errors.pop()

    def handle(_, tx):
        total = 0
        for number in tx.resumable([10, 20, 30]):
            fail_once(number)
            write(tx, number)
            total += number
        fail_once("after the loop")
        save_total(tx, total)

    return handle


@pytest.mark.parametrize("fails_at", [30, "after the loop"])
def test_sum_computed_in_a_short_resumable_loop_is_correct_after_a_transient_error(fails_at):
    handle = summing_handler(lambda tx, number: tx.put(ROWS, {"id": number}), add, fails_at=fails_at)
    result = run(handle, interruptions=0)
    assert (result.attempts, len(result.rows("rows")), total_of(result.writes)) == (2, 3, 60)


@pytest.mark.integration
@pytest.mark.parametrize("fails_at", [30, "after the loop"])
def test_a_resumable_loop_writes_the_correct_sum_to_postgresql_after_a_transient_error(database, url, fails_at):
    handle = summing_handler(lambda tx, _: insert(tx, 1), insert, fails_at=fails_at)
    assert (run(handle, database=url, interruptions=0).attempts, sum_in(database)) == (2, 3 + 60)


@pytest.mark.parametrize("leaves_early", [False, True])
def test_short_resumable_loop_commits_nothing_if_a_later_conditional_write_fails(monkeypatch, leaves_early):
    commit = InMemoryInbox.complete

    def commit_unless_conditional(self, row, *, writes, **options):
        """As a table does that has the file's item already."""
        conditional = [index for index, write in enumerate(writes) if write.condition]
        return WriteRefused(conditional[0]) if conditional else commit(self, row, writes=writes, **options)

    def count(_, tx):
        for number in tx.resumable([10, 20, 30]):
            add(tx, number)
            if leaves_early and number == 20:
                break
        is_new = Condition(expression="attribute_not_exists(id)")
        tx.put(ROWS, {"id": "december.csv"}, condition=is_new, if_condition_fails=RepeatedFile())

    monkeypatch.setattr(InMemoryInbox, "complete", commit_unless_conditional)
    result = run(count, interruptions=0)
    assert (result.dead_lettered, result.writes) == ("RepeatedFile", [])
