"""How the table's stream and the periodic sweep find the rows to send."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any

import pytest

from claim_check.errors import (
    InfrastructureUnavailable,
    MalformedBatch,
    Unavailable,
)
from claim_check.metrics import Metric
from claim_check.outbox.rows import OutboxRow
from claim_check.outbox.sweep import StreamRelay, Sweep
from claim_check.spec.tables import OutboxState
from tests.support.outbox_world import (
    BEFORE_SEND_SECONDS,
    REMAINING_SECONDS,
    OutboxWorld,
    stream_event,
)

GROUP = "order-1"


# --- The stream -----------------------------------------------------------------------------------------------------


def stream_relay(world: OutboxWorld) -> StreamRelay:
    return StreamRelay(world.relay())


def test_the_relay_reports_only_the_first_failed_stream_record_to_lambda(world: OutboxWorld) -> None:
    """Lambda repeats everything from the lowest one on (floci-io/floci#3262)."""
    keys = [world.stage(f"o-{number}") for number in range(5)]
    for skip in (1, 2):  # the leases of records 2 and 4 are not answered
        world.faults.fail("lease_row", Unavailable("down"), skip=skip, times=6)
    answer = stream_relay(world).handle(stream_event(keys, start=100), remaining_seconds=60)
    assert answer == {"batchItemFailures": [{"itemIdentifier": "101"}]}
    assert stream_relay(world).handle(stream_event(keys, start=100), remaining_seconds=60) == {"batchItemFailures": []}
    assert sorted(world.sent()) == [f"o-{number}" for number in range(5)]


def test_a_poison_row_does_not_block_its_stream_shard(world: OutboxWorld) -> None:
    key = world.stage("poison")
    world.queue.refuse_entries[world.row("poison").body or ""] = (99, True)
    assert stream_relay(world).handle(stream_event([key]), remaining_seconds=60) == {"batchItemFailures": []}


@pytest.mark.parametrize("name", ["REMOVE", "MODIFY"])
def test_the_stream_relay_ignores_records_that_are_not_inserts(world: OutboxWorld, name: str) -> None:
    """What a time to live removes comes through the stream, too (jgilbert01/aws-lambda-stream#426)."""
    key = world.stage("o-1")
    assert stream_relay(world).handle(stream_event([key], name=name), remaining_seconds=60) == {"batchItemFailures": []}
    assert world.sent() == []


def test_a_duplicate_stream_record_sends_the_row_once(world: OutboxWorld) -> None:
    """awsdocs/amazon-dynamodb-developer-guide#249."""
    key = world.stage("o-1")
    for _ in range(2):
        stream_relay(world).handle(stream_event([key, key]), remaining_seconds=60)
    assert world.sent() == ["o-1"]


def test_the_relay_ignores_dynamodb_stream_records_for_fifo_group_metadata(fifo: OutboxWorld) -> None:
    fifo.stage("o-1", group=GROUP)
    assert fifo.table.stream[0].startswith("@")
    assert fifo.deliver(count=1) == fifo.table.stream[:1]
    assert fifo.sent() == []
    fifo.deliver()
    assert fifo.sent() == ["o-1"]


def test_the_stream_relay_raises_if_the_table_is_unavailable(world: OutboxWorld) -> None:
    key = world.stage("o-1")
    world.faults.fail("rows", Unavailable("down"))
    with pytest.raises(InfrastructureUnavailable):
        stream_relay(world).handle(stream_event([key]), remaining_seconds=60)


def broken(change: Callable[[dict[str, Any]], object]) -> dict[str, Any]:
    event = stream_event(["invoices#t-1#a", "invoices#t-1#b"])
    change(event["Records"][1])
    return event


@pytest.mark.parametrize(
    "event",
    [
        {},
        {"Records": []},
        {"Records": ["text"]},
        broken(lambda record: record.update(eventSource="aws:sqs")),
        broken(lambda record: record.pop("dynamodb")),
        broken(lambda record: record["dynamodb"].pop("SequenceNumber")),
        broken(lambda record: record["dynamodb"].update(Keys={"id": {"S": "a"}})),
    ],
    ids=["nothing", "no-records", "text", "another-source", "no-item", "no-number", "another-table"],
)
def test_the_stream_relay_rejects_an_event_that_is_not_a_stream_batch(
    world: OutboxWorld, event: dict[str, Any]
) -> None:
    with pytest.raises(MalformedBatch):
        stream_relay(world).handle(event, remaining_seconds=60)
    assert world.faults.calls == []


# --- The sweep ------------------------------------------------------------------------------------------------------


def test_a_sweep_sends_what_the_stream_missed(world: OutboxWorld) -> None:
    world.stage("o-1")
    world.clock.advance(30)
    swept = world.sweep()
    assert (swept.pending, swept.sent, swept.failed, swept.lag_seconds) == (1, 1, 0, 30)
    assert world.sent() == ["o-1"]
    assert world.telemetry.flushed[-1] == {
        Metric.OUTBOX_LAG: 30,
        Metric.OUTBOX_FAILED: 0,
        Metric.OUTBOX_SWEPT: 1,
        Metric.PUBLISHED: 1,
        Metric.PUBLISHED_BYTES: 2,
    }


def test_the_periodic_scan_for_unsent_rows_skips_a_row_that_is_only_seconds_old(world: OutboxWorld) -> None:
    world.stage("o-1")
    world.clock.advance(5)
    swept = world.sweep()
    assert (swept.pending, swept.sent, swept.lag_seconds) == (1, 0, 5)


def test_a_sweep_emits_its_metrics_in_time_even_if_it_cannot_read_every_row(
    world: OutboxWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After an outage of the queue no row is due yet, so that none ends the look; a killed sweep measures nothing."""
    for number in range(100):
        key = world.stage(f"e-{number}")
        world.table.items[key] = replace(world.table.items[key], due_at=world.clock.now() + 3600)
    open_rows = world.table.open_rows

    def slowly(state: OutboxState, destinations=None) -> Iterator[OutboxRow]:
        for row in open_rows(state, destinations):
            world.clock.advance(1.0)
            yield row

    monkeypatch.setattr(world.table, "open_rows", slowly)
    began = world.clock.monotonic()
    swept = world.sweep()
    assert world.clock.monotonic() - began < REMAINING_SECONDS
    assert 0 < swept.pending < 100
    assert Metric.OUTBOX_LAG in world.telemetry.counts


def test_a_sweep_of_an_empty_outbox_emits_each_metric_with_the_value_zero(world: OutboxWorld) -> None:
    world.sweep()
    assert world.telemetry.flushed[-1] == {Metric.OUTBOX_LAG: 0, Metric.OUTBOX_FAILED: 0, Metric.OUTBOX_SWEPT: 0}


def test_a_sweep_counts_failed_rows(world: OutboxWorld) -> None:
    world.stage("o-1")
    world.clock.advance(BEFORE_SEND_SECONDS + 1)
    assert world.sweep().failed == 1
    assert world.sweep().failed == 1
    assert world.sweep().lag_seconds == 0  # a failed row is another metric's


def test_a_sweep_sends_more_rows_than_fit_in_one_batch(world: OutboxWorld) -> None:
    for number in range(250):
        world.stage(f"o-{number}")
    world.clock.advance(30)
    assert world.sweep().sent == 250


def test_a_sweep_stops_when_time_runs_out(world: OutboxWorld) -> None:
    for number in range(250):
        world.stage(f"o-{number}")
    world.clock.advance(30)
    world.faults.on("send_batch", lambda: world.clock.advance(10), times=999)
    swept = world.sweep()
    assert 0 < swept.sent < 250
    assert swept.lag_seconds == 30


def test_a_stale_index_entry_does_not_send_a_row_twice(world: OutboxWorld) -> None:
    world.stage("o-1")
    stale = world.row("o-1")
    world.deliver()
    world.clock.advance(30)
    world.table.items[stale.key] = stale
    rows = list(world.table.open_rows("PENDING"))
    world.table.items[stale.key] = replace(stale, state="SENT")
    world.relay().run([row.key for row in rows], remaining_seconds=60)
    assert world.sent() == ["o-1"]


def test_a_continuous_sweep_keeps_sending_rows_after_a_table_outage(
    world: OutboxWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It sends young rows, too, and an outage does not end it."""

    def pause(seconds: float) -> None:
        world.clock.advance(seconds)
        if len(staged) == 3:
            sweep.relay.stop()
        else:
            staged.append(world.stage(f"o-{len(staged)}"))

    staged: list[str] = []
    monkeypatch.setattr(world.clock, "sleep", pause)
    sweep = Sweep(world.relay())
    world.faults.fail("open_rows", Unavailable("down"))
    sweep.follow()
    assert world.sent() == ["o-0", "o-1", "o-2"]


# --- The sweep's deadline ---------------------------------------------------------------------------------------------
# A sweep that can't read every row ends in time, says so, and goes on from there.


@pytest.fixture
def slow_world(monkeypatch):
    """Rows that take 100 seconds to read."""
    slow_world = OutboxWorld()
    for number in range(500):
        slow_world.stage(f"e-{number}")
    open_rows = slow_world.table.open_rows

    def slowly(*arguments):
        for row in open_rows(*arguments):
            slow_world.clock.advance(0.2)
            yield row

    monkeypatch.setattr(slow_world.table, "open_rows", slowly)
    return slow_world


def test_counting_failed_rows_leaves_time_for_the_metrics(slow_world):
    for key, row in slow_world.table.items.items():
        slow_world.table.items[key] = replace(row, state="FAILED")
    began = slow_world.clock.monotonic()
    slow_world.sweep()
    assert slow_world.clock.monotonic() - began < REMAINING_SECONDS
    assert slow_world.telemetry.flushed[-1][Metric.OUTBOX_FAILED] > 0
    assert "out of time" in slow_world.telemetry.lines[-1].event


@pytest.mark.slow
@pytest.mark.parametrize("place", [0, 280, 499])
def test_a_due_row_is_sent_however_many_other_rows_are_waiting(slow_world, place):
    waiting = list(slow_world.table.open_rows("PENDING"))
    due = waiting.pop(place)
    for row in waiting:
        slow_world.table.items[row.key] = replace(row, due_at=slow_world.clock.now() + 3600)
    relay = slow_world.relay()
    for _ in range(3):
        slow_world.sweep(relay)
    assert slow_world.sent() == [due.message_id]
    assert any("out of time" in line.event for line in slow_world.telemetry.lines)


def test_a_resumed_run_with_enough_time_sends_the_rows_that_were_staged_meanwhile(slow_world):
    for key, row in slow_world.table.items.items():
        slow_world.table.items[key] = replace(row, due_at=slow_world.clock.now() + 3600)
    relay = slow_world.relay()
    slow_world.sweep(relay)
    slow_world.stage("new")
    relayed = relay.run(remaining_seconds=900)
    assert (slow_world.sent(), relayed.pending) == (["new"], 501)
