"""An event that a handler stages inherits the message's correlation ID."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from claim_check import AlreadyStaged, Event
from claim_check.testing import InMemoryOutbox, run
from tests.support.sql_loads import url_with_empty_table


def billed(identity="bill-1", **fields):
    return Event("Billed", tenant_id="t", message_id=identity, payload=b"same", **fields)


def test_events_inherit_the_id_unless_they_have_their_own():
    outbox = InMemoryOutbox()
    events = [billed("a"), billed("b", correlation_id="own")]

    def load(_, tx):
        tx.load(["c"], lambda items, batch: outbox.stage(billed(items[0]), batch))

    def stage(_, tx):
        outbox.stage_many(events, tx)
        with ThreadPoolExecutor() as pool:
            pool.submit(outbox.stage, billed("d"), tx).result()

    staged = [event for handler in (stage, load) for event in run(handler, correlation_id="order-1").staged]
    assert [event.correlation_id for event in staged] == ["order-1", "own", "order-1", "order-1"]
    assert events[0].correlation_id is None


def test_the_inherited_id_does_not_turn_a_duplicate_into_a_conflict():
    outbox = InMemoryOutbox()
    with outbox.transaction() as tx:
        outbox.stage(billed(), tx)

    def handle(_, tx):
        with pytest.raises(AlreadyStaged):
            outbox.stage(billed(), tx)

    result = run(handle, correlation_id="order-1")
    assert (result.attempts, result.error, outbox.staged[0].correlation_id) == (1, None, None)


@pytest.mark.integration
def test_in_postgresql_new_events_inherit_the_id_and_old_ones_stay_duplicates(database):
    url = url_with_empty_table(database)
    outbox = InMemoryOutbox(database=url)

    def handle(message, tx):
        with suppress(AlreadyStaged):
            outbox.stage_many([billed(f"{message.event_type}-{number}") for number in (1, 2)], tx)

    for event_type, correlation_id in (("Old", None), ("Old", "order-1"), ("New", "order-2")):
        assert run(handle, event_type=event_type, correlation_id=correlation_id, database=url).dead_letters == {}
    assert [event.correlation_id for event in outbox.staged] == [None, None, "order-2", "order-2"]
