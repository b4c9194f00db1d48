"""`InMemoryOutbox` keeps events and rows as a deployed outbox does."""

import asyncio
from contextlib import suppress
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal

import pytest

from claim_check import AlreadyStaged, Event, Table
from claim_check.dynamodb.writes import TableWrite
from claim_check.testing import InMemoryOutbox, run, run_batch, run_ingest

# --- Staged twice -----------------------------------------------------------------------------------------------------
# Two messages of one run stage the same event, and the outbox of the test treats it as a deployed one does.


BOOKINGS = Table("bookings", partition_key="pk")


def billed(identity="bill-1", payload=b"same"):
    return Event("Billed", tenant_id="t", message_id=identity, payload=payload)


def twice(handler):
    return run_batch(handler, [Event("Ordered", tenant_id="t", message_id=name, payload=b"") for name in "ab"])


def book_once(outbox, name, tx):
    with suppress(AlreadyStaged):
        outbox.stage(billed(), tx)
        tx.put(BOOKINGS, {"pk": name})


def test_staging_the_same_id_with_different_content_is_a_conflict():
    outbox = InMemoryOutbox()
    result = twice(lambda message, tx: outbox.stage(billed(payload=message.message_id.encode()), tx))
    assert result.dead_letters == {"b": "Conflict"}


def test_handler_succeeds_when_it_catches_two_duplicates():
    outbox = InMemoryOutbox()

    def handle(message, tx):
        book_once(outbox, message.message_id, tx)
        with suppress(AlreadyStaged):
            outbox.stage(billed("bill-2"), tx)

    for _ in range(2):  # an outbox that several tests share
        result = twice(handle)
        assert (result.rows("bookings"), len(result.staged), result.dead_lettered) == ([{"pk": "a"}], 2, None)


def test_run_ingest_detects_that_two_s3_objects_stage_the_same_outbox_event():
    outbox = InMemoryOutbox()
    result = run_ingest(lambda change, _, tx: book_once(outbox, change.key.text, tx), print, ("a", b""), ("b", b""))
    assert result.rows("bookings") == [{"pk": "a"}]


@pytest.mark.parametrize("in_load", [False, True])
def test_an_outbox_event_is_stored_once_when_two_messages_stage_it_in_an_asyncio_task_group(in_load):
    outbox = InMemoryOutbox()

    async def book(_names, tx):
        async with asyncio.TaskGroup() as group:
            group.create_task(asyncio.to_thread(outbox.stage, billed(), tx))

    def handle(message, tx):
        return tx.load([message.message_id], book) if in_load else book([message.message_id], tx)

    result = twice(handle)
    assert (len(result.staged), result.dead_lettered) == (1, "AlreadyStaged")


def test_only_one_of_two_overlapping_transactions_commits_an_event():
    outbox = InMemoryOutbox()

    def be_overtaken():
        with outbox.transaction() as slow, outbox.transaction() as fast:
            book_once(outbox, "slow", slow)
            book_once(outbox, "fast", fast)

    with pytest.raises(AlreadyStaged):
        be_overtaken()
    assert outbox.rows(BOOKINGS) == [{"pk": "fast"}]


def test_staging_an_event_does_not_search_all_earlier_writes():
    reads = []

    class Counted(TableWrite):
        def __getattribute__(self, name):
            reads.append(name)
            return super().__getattribute__(name)

    outbox = InMemoryOutbox()
    outbox.writes.append(Counted(action="Delete", table="bookings", key={"pk": "a"}))
    for number in range(20):
        with outbox.transaction() as tx:
            outbox.stage(billed(f"bill-{number}"), tx)
    assert reads.count("table") == 1


def test_an_event_can_be_staged_again_after_a_test_clears_the_writes():
    outbox = InMemoryOutbox()
    for _ in range(2):
        for name in "ab":
            with outbox.transaction() as tx:
                outbox.stage(billed(name), tx)
        assert len(outbox.staged) == 2
        outbox.writes.clear()


# --- Committed rows ---------------------------------------------------------------------------------------------------
# The rows that a test finds after several transactions.


ROWS = Table("rows", partition_key="pk")


def test_a_decimal_key_and_an_equal_float_key_refer_to_the_same_row():
    outbox = InMemoryOutbox()
    for number in (Decimal("0.10"), 0.1):
        with outbox.transaction() as tx:
            tx.put(ROWS, {"pk": number})
    assert outbox.rows("rows") == [{"pk": 0.1}]


# --- Delayed events ---------------------------------------------------------------------------------------------------


PAST = datetime(2026, 7, 6, 12, 0, 0, 123_457, tzinfo=timezone(timedelta(hours=2)))


def stage_reminders(outbox, tx):
    """Stage delayed events around an ordinary one, and return the times that a test should see."""
    tomorrow = datetime.now(UTC) + timedelta(days=1)
    outbox.stage(billed("past"), tx, deliver_at=PAST)
    outbox.stage(billed("now"), tx)
    outbox.stage(billed("due"), tx, deliver_at=tomorrow)
    outbox.stage(Event("Billed", tenant_id="other", message_id="due", payload=b""), tx, deliver_at=PAST)
    return {"past": PAST, "due": tomorrow, "other#due": PAST}


def test_a_result_has_the_times_of_the_delayed_events_that_committed():
    outbox, expected = InMemoryOutbox(max_delay=timedelta(days=1)), []
    result = run(lambda _, tx: expected.append(stage_reminders(outbox, tx)), crashes=1)
    assert (result.deliver_at, len(result.staged)) == (expected[1], 4)


def test_an_outbox_has_the_times_of_its_delayed_events(store_url):
    outbox = InMemoryOutbox(database=store_url, max_delay=timedelta(days=1))
    with outbox.transaction() as tx:
        expected = stage_reminders(outbox, tx)
    assert outbox.deliver_at == expected
