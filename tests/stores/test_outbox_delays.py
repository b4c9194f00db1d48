"""Delayed events in every outbox store: they're never early, keep their order, and hold up no other event."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from itertools import islice

import pytest

from claim_check.errors import AlreadyStaged, Conflict, Unavailable
from claim_check.outbox import due_items, items, releases
from claim_check.outbox.failed import FailedRows
from claim_check.outbox.relay import Relay
from claim_check.outbox.sweep import StreamRelay
from claim_check.outbox.table import DynamoDbOutbox
from tests.support.benchmark_code import analyze, empty, fill_outbox, rows_read
from tests.support.outbox_world import DESTINATION, OutboxWorld, event_of, relay_settings, stream_event
from tests.support.sql_outbox_world import SqlWorld
from tests.support.tables import create_table

HOUR = 3600
DAY = 24 * HOUR

STORES = {name: pytest.param(name, marks=pytest.mark.integration) for name in ("dynamodb", "postgres")}
STORES["fake"] = pytest.param("fake")


def in_stores(*names):
    return pytest.mark.parametrize("store", [STORES[name] for name in names], indirect=True)


@pytest.fixture(params=STORES.values())
def store(request):
    """Creates an empty outbox in one of the stores."""

    def create(*, fifo):
        if request.param == "postgres":
            database = request.getfixturevalue("database")
            database.execute(b"CREATE TABLE IF NOT EXISTS orders (id text)")
            return SqlWorld(database, fifo=fifo)
        world = OutboxWorld(fifo=fifo)
        if request.param == "dynamodb":
            clients = request.getfixturevalue("clients")
            world.table = DynamoDbOutbox(clients.dynamodb, create_table(clients))
            unique = world.table.name[-12:]  # the emulator remembers the tokens of transactions across tables
            world.new_token = lambda token=world.new_token: f"{unique}-{token()}"
        return world

    return create


@pytest.fixture
def fifo(store):
    return store(fifo=True)


@pytest.fixture(params=[False, True], ids=["standard", "fifo"])
def world(request, store):
    return store(fifo=request.param)


def stage(world, *names, delay=None, group="g", **event):
    """Commit events in one transaction. They're due after ``delay`` seconds."""
    outbox = world.outbox()
    events = [event_of(name, group=group if world.fifo else None, **event) for name in names]
    with outbox.transaction() as tx:
        outbox.stage_many(events, tx, deliver_at=None if delay is None else world.after(delay))


def sweep(world, after=0, relay=None):
    world.clock.advance(after)
    return (relay or world.relay()).run(remaining_seconds=60)


def take(world):
    """Return the events that have arrived since the last call, and empty the queue before they expire."""
    sent = world.sent()
    world.queue.create(world.queue_url, visibility_timeout=360)
    return sent


def row(world, name):
    return world.table.rows([world.key(name)]).get(world.key(name))


def operator(world):
    return FailedRows(world.table, world.objects, relay_settings({DESTINATION: "url"}), runtime=world.runtime())


def names(rows):
    return [one.message_id for one in rows]


@pytest.mark.parametrize("header", ["Root=1-2-3;Sampled=1;{}", "Root=1-2-3;{};Sampled=1"])
def test_a_delayed_event_continues_the_trace_but_not_lambdas_loop_count(world, header):
    header = header.format("Lineage=15:a87bd80c:0")
    outbox = world.outbox()
    with outbox.transaction() as tx:
        for name, deliver_at in (("now", None), ("later", world.after(HOUR))):
            event = event_of(name, group="g" if world.fifo else None)
            outbox.stage(event, tx, deliver_at=deliver_at, trace_header=header)
    sweep(world, after=60)
    sweep(world, after=HOUR)
    sent = [one.message.trace_header for one in world.queue.messages(world.queue_url)]
    assert sent == [header, "Root=1-2-3;Sampled=1"]


def test_events_are_sent_once_when_they_are_due_and_their_wait_is_neither_lag_nor_age(world):
    stage(world, "month", delay=30 * DAY)
    stage(world, "day", delay=DAY)
    for name, wait in (("day", DAY), ("month", 29 * DAY - 5)):
        early = sweep(world, after=wait - 0.001)
        assert (early.sent, early.pending, early.lag_seconds) == (0, 0, 0)
        due = sweep(world, after=5.001)
        assert (due.sent, due.pending, due.lag_seconds) == (1, 1, pytest.approx(5, abs=0.01))
        assert (take(world), row(world, name).state) == ([name], "SENT")
    assert sweep(world, after=HOUR).sent == 0


def test_a_waiting_event_does_not_hold_up_its_group_and_goes_last_when_due(fifo):
    stage(fifo, "delayed", delay=HOUR)
    stage(fifo, "before")
    sweep(fifo)
    assert take(fifo) == ["before"]

    fifo.clock.advance(2 * HOUR)
    stage(fifo, "held")
    fifo.faults.fail("send_batch", Unavailable("no answer"))
    sweep(fifo)
    stage(fifo, "after")
    sweep(fifo, after=60)
    assert take(fifo) == ["held", "delayed", "after"]


def test_a_groups_events_go_in_the_order_of_their_times_and_then_of_their_staging(fifo):
    together = [f"together-{number}" for number in range(20)]
    stage(fifo, "fraction", delay=60.5)
    stage(fifo, *together, delay=60)
    stage(fifo, "also", delay=60)
    stage(fifo, "sooner", delay=59.999999)
    sweep(fifo, after=61)
    assert take(fifo) == ["sooner", *together, "also", "fraction"]


def test_a_past_time_means_now_and_overtakes_nothing_that_is_due(fifo):
    stage(fifo, "due", delay=5)
    fifo.clock.advance(10)
    stage(fifo, "past", delay=-400 * DAY)
    assert sweep(fifo, after=2.5).lag_seconds == pytest.approx(7.5)
    assert take(fifo) == ["due", "past"]


def test_a_repeat_keeps_the_first_time(world):
    stage(world, "reminder", delay=HOUR)
    for delay in (None, 60, DAY):
        with pytest.raises(AlreadyStaged):
            stage(world, "reminder", delay=delay)
    with pytest.raises(Conflict):
        stage(world, "reminder", delay=HOUR, payload=b"[]")
    assert [sweep(world, after=HOUR / 2).sent for _ in range(2)] == [0, 1]


def test_an_event_that_is_released_too_late_fails_and_can_be_retried(world):
    stage(world, "late", delay=DAY)
    assert sweep(world, after=2 * DAY + 1).lag_seconds == pytest.approx(DAY + 1)
    assert (row(world, "late").state, row(world, "late").last_code) == ("FAILED", "TooOld")
    settings = replace(relay_settings({DESTINATION: world.queue_url}), late_seconds=DAY)
    assert (
        FailedRows(world.table, world.objects, settings, runtime=world.runtime()).retry(world.key("late")) == "retried"
    )
    assert Relay(world.table, world.queue, settings, runtime=world.runtime()).run(remaining_seconds=60).sent == 1


def test_scheduled_rows_are_listed_by_their_time_and_are_neither_pending_nor_failed(world):
    for number in (3, 1, 4, 2, 5):
        stage(world, f"hour-{number}", delay=number * HOUR, group=f"g-{number}")
    table = world.table
    in_order = [f"hour-{number}" for number in range(1, 6)]
    assert names(table.open_rows("SCHEDULED")) == names(table.open_rows("SCHEDULED", [DESTINATION])) == in_order
    assert names(table.due_rows(world.clock.now() + 2 * HOUR)) == in_order[:2]
    assert [*table.open_rows("PENDING"), *table.open_rows("FAILED"), *table.open_rows("SCHEDULED", ["other"])] == []
    assert sorted(name for shard in table.open_shards(DESTINATION) for name in names(shard)) == in_order
    assert sorted(names(table.tenant_rows("t-1"))) == in_order


def test_an_operator_can_discard_a_waiting_event_but_not_hurry_it(world):
    stage(world, "discarded", "kept", delay=HOUR)
    failed = operator(world)
    assert (list(failed.delayed_rows()), failed.retry(world.key("kept"))) == ([], "not failed")
    assert failed.discard(world.key("discarded")) == "discarded"
    assert (row(world, "discarded").body, names(failed.rows("SCHEDULED"))) == (None, ["kept"])
    with pytest.raises(AlreadyStaged):
        stage(world, "discarded", delay=HOUR)
    assert [sweep(world, after=HOUR / 2).sent for _ in range(2)] == [0, 1]
    assert take(world) == ["kept"]


def test_a_row_that_was_released_meanwhile_is_not_discarded(world):
    stage(world, "due", delay=60)
    stale = row(world, "due")
    sweep(world, after=60)
    assert not world.table.replace_scheduled(stale, replace(stale, state="DISCARDED"))
    assert row(world, "due").state == "SENT"


def test_an_erased_pending_event_that_is_staged_again_with_a_delay_does_not_block_its_group(fifo):
    stage(fifo, "erased", "behind")
    fifo.table.delete(fifo.key("erased"))
    stage(fifo, "erased", delay=HOUR)
    sweep(fifo)
    sweep(fifo, after=HOUR)
    assert take(fifo) == ["behind", "erased"]


@pytest.fixture
def small_portions(monkeypatch):
    """Makes a DynamoDB sweep release three rows at a time."""
    monkeypatch.setattr(due_items, "PORTION", 3)
    monkeypatch.setattr(releases, "PORTION", 3)


# --- DynamoDB -------------------------------------------------------------------------------------------------------


@in_stores("fake", "dynamodb")
def test_the_stream_leaves_delayed_events_to_the_sweep(world):
    stage(world, "due", delay=5)
    world.clock.advance(10)
    answer = StreamRelay(world.relay()).handle(stream_event([world.key("due")]), remaining_seconds=60)
    assert (answer, take(world), world.telemetry.lines[-1].event) == ({"batchItemFailures": []}, [], "staged")
    assert world.sweep().sent == 1


@in_stores("fake", "dynamodb")
def test_a_lagging_index_brings_back_no_erased_event_and_sends_none_early(world, monkeypatch):
    stage(world, "erased", "moved", "kept", delay=60)
    stale = list(world.table.open_rows("SCHEDULED"))
    world.clock.advance(60)
    for name in ("erased", "moved"):
        world.table.delete(world.key(name))
    stage(world, "moved", delay=DAY)
    monkeypatch.setattr(world.table, "due_rows", lambda _now: iter(stale))
    sweep(world)
    sweep(world)
    assert (take(world), row(world, "erased"), row(world, "moved").state) == (["kept"], None, "SCHEDULED")


@in_stores("fake")
@pytest.mark.parametrize("reached_after", [0, 10], ids=["at once", "after a burst"])
def test_a_group_waits_while_the_index_may_still_lack_an_earlier_event(fifo, monkeypatch, reached_after):
    stage(fifo, "first", "second", delay=0)

    def page_without_the_first(_now):
        fifo.clock.advance(reached_after)
        yield row(fifo, "second")

    with monkeypatch.context() as lagging:
        lagging.setattr(fifo.table, "due_rows", page_without_the_first)
        sweep(fifo, after=0.1)
    sweep(fifo, after=60)
    assert take(fifo) == ["first", "second"]


@in_stores("fake", "dynamodb")
@pytest.mark.usefixtures("small_portions")
def test_a_full_group_keeps_all_its_later_events_scheduled_and_counts_as_lag(fifo, monkeypatch):
    monkeypatch.setattr(items, "_MOST_BEFORE_RELEASE", 2)
    delayed = [f"delayed-{number}" for number in range(7)]
    stage(fifo, *delayed, delay=60)
    stage(fifo, "other", delay=61, group="other")
    fifo.clock.advance(600)
    stage(fifo, "a", "b", "c")
    assert sweep(fifo).lag_seconds == pytest.approx(540)  # the group empties between the portions
    assert sorted(take(fifo)) == ["a", "b", "c", "other"]
    assert names(fifo.table.open_rows("SCHEDULED")) == delayed
    sweep(fifo)
    assert take(fifo) == delayed


@in_stores("fake")
def test_delayed_events_leave_room_for_ordinary_ones_in_a_group_that_cannot_be_sent(fifo):
    for start in range(0, 2000, 50):
        stage(fifo, *(f"delayed-{start + number}" for number in range(50)), delay=60)
    fifo.faults.fail("send_batch", Unavailable("no answer"))
    assert sweep(fifo, after=60).sent == 0
    stage(fifo, "ordinary")
    assert row(fifo, "ordinary").state == "PENDING"


def read_slowly(world, monkeypatch):
    """Make each due row take a second to read, as if it stood for thousands."""
    due_rows = world.table.due_rows

    def slowly(now):
        for one in due_rows(now):
            world.clock.advance(1)
            yield one

    monkeypatch.setattr(world.table, "due_rows", slowly)


def test_a_burst_for_a_destination_that_times_out_starves_no_other(monkeypatch):
    world = OutboxWorld()
    world.queue.create(world.other_url, visibility_timeout=360)
    outbox = world.outbox(destinations=[DESTINATION, "audit"])
    for number, destination in enumerate(["audit"] * 90 + [DESTINATION]):
        with outbox.transaction() as tx:
            outbox.stage(event_of(f"due-{number}"), tx, destination=destination, deliver_at=world.after(60))
    send_batch = world.queue.send_batch

    def time_out(url, messages):
        if url == world.other_url:
            world.clock.advance(20)
            raise Unavailable("no answer")
        return send_batch(url, messages)

    monkeypatch.setattr(world.queue, "send_batch", time_out)
    read_slowly(world, monkeypatch)
    relay = world.relay(destinations=[DESTINATION, "audit"])
    sweep(world, after=60, relay=relay)
    for _ in range(5):
        sweep(world, after=3, relay=relay)
    assert take(world) == ["due-90"]


@in_stores("fake")
def test_a_full_group_with_more_due_events_than_a_sweep_can_read_starves_no_other(fifo, monkeypatch):
    monkeypatch.setattr(items, "_MOST_BEFORE_RELEASE", -1)
    stage(fifo, "failed")
    fifo.table.items[fifo.key("failed")] = replace(row(fifo, "failed"), state="FAILED")
    stage(fifo, *(f"blocked-{number}" for number in range(90)), delay=60)
    stage(fifo, "other", delay=61, group="other")
    read_slowly(fifo, monkeypatch)
    relay = fifo.relay()
    assert sweep(fifo, after=600, relay=relay).sent == 0
    second = sweep(fifo, relay=relay)
    assert (take(fifo), second.lag_seconds > 540) == (["other"], True)


@in_stores("fake")
@pytest.mark.usefixtures("small_portions")
def test_a_burst_is_sent_in_order_over_several_sweeps(world):
    burst = [f"due-{number}" for number in range(40)]
    stage(world, *burst, delay=60)
    world.faults.on("send_batch", lambda: world.clock.advance(7), times=100)
    relay = world.relay()
    sent = [sweep(world, after=60, relay=relay).sent for _ in range(6)]
    assert 0 < sent[0] < len(burst)
    assert take(world) == burst


@in_stores("dynamodb")
def test_a_dynamodb_sweep_reads_no_waiting_row(world):
    stage(world, *(f"waiting-{number}" for number in range(30)), delay=DAY)
    stage(world, "due", delay=60)
    scanned = []
    events = world.table._client.meta.events
    events.register("after-call.dynamodb.Query", lambda parsed, **_: scanned.append(parsed["ScannedCount"]), "count")
    try:
        assert sweep(world, after=60).sent == 1
    finally:
        events.unregister("after-call.dynamodb.Query", unique_id="count")
    assert 1 <= sum(scanned) <= 2  # a released FIFO row is read as a pending one too


# --- PostgreSQL -----------------------------------------------------------------------------------------------------


@in_stores("postgres")
@pytest.mark.parametrize("is_analyzed", [False, True], ids=["no statistics", "statistics"])
def test_a_postgresql_sweep_reads_no_waiting_row(fifo, is_analyzed):
    database = fifo.database
    database.close()  # `rows_read` needs a single connection
    empty(database)
    fill_outbox(database, 10_000, state="SCHEDULED", groups=50, destination=DESTINATION, due_in=DAY)
    fill_outbox(database, 3, state="SCHEDULED", groups=2, destination=DESTINATION, due_in=-1)
    if is_analyzed:
        analyze(database)
    assert rows_read(database, lambda: fifo.process().run(remaining_seconds=60)) < 200
    assert len(fifo.queue.messages(fifo.queue_url)) == 3
    assert rows_read(database, fifo.table.scheduled_destinations) < 10


@in_stores("postgres")
def test_scheduled_rows_of_other_outboxes_are_listed_but_not_released(fifo):
    fill_outbox(fifo.database, 1200, state="SCHEDULED", destination="removed", due_in=-1)
    fill_outbox(fifo.database, 1, state="SCHEDULED", destination=DESTINATION, due_in=DAY)
    relayed = fifo.process().run(remaining_seconds=60)
    assert (relayed.sent, relayed.lag_seconds) == (0, 0)
    assert fifo.table.scheduled_destinations() == {"removed", DESTINATION}
    assert [one.destination for one in fifo.table.open_rows("SCHEDULED")] == ["removed"] * 1200 + [DESTINATION]


@in_stores("postgres")
def test_an_open_transaction_in_the_group_neither_blocks_a_release_nor_waits_for_a_delayed_event(fifo):
    with fifo.connection() as connection:
        connection.execute("SELECT")
        fifo.outbox().stage(event_of("open", group="g"), connection)
        stage(fifo, "due", delay=60)
        assert sweep(fifo, after=60).sent == 1
        connection.commit()
    sweep(fifo)
    assert take(fifo) == ["due", "open"]


@in_stores("postgres")
def test_a_row_that_another_relay_or_an_erasure_has_locked_holds_back_only_the_rest_of_its_group(fifo):
    stage(fifo, "first", "locked", "behind", delay=60)
    stage(fifo, "other", delay=61, group="other")
    with fifo.connection() as connection:
        connection.execute("SELECT FROM claim_check.outbox WHERE message_id = 'locked' FOR UPDATE")
        sweep(fifo, after=61)
    assert sorted(take(fifo)) == ["first", "other"]
    sweep(fifo)
    assert take(fifo) == ["locked", "behind"]


@in_stores("postgres")
def test_a_burst_in_one_group_holds_up_neither_other_groups_nor_its_own_ordinary_events(fifo):
    fill_outbox(fifo.database, 1100, state="SCHEDULED", groups=1, prefix="burst-", destination=DESTINATION, due_in=-9)
    fill_outbox(fifo.database, 1, state="SCHEDULED", groups=1, prefix="other-", destination=DESTINATION, due_in=-1)
    relay = fifo.process()
    fifo.faults.on("send_batch", relay.stop, skip=9)
    relay.run(remaining_seconds=600)
    assert "other-0" in [one.message.group_id for one in fifo.queue.messages(fifo.queue_url)]
    assert len(list(fifo.table.open_rows("SCHEDULED"))) == 600  # an ordinary event of the group would go before these


@in_stores("postgres")
@pytest.mark.slow
def test_two_relays_send_a_burst_once_and_in_order(fifo):
    fill_outbox(fifo.database, 1500, state="SCHEDULED", groups=30, destination=DESTINATION, due_in=-1)
    fifo.database.execute(b"UPDATE claim_check.outbox SET body = group_id || ' ' || extract(epoch FROM staged_at)")

    def relay(_):
        return fifo.process().run(remaining_seconds=600).sent

    with ThreadPoolExecutor(2) as pool:
        sent = sum(pool.map(relay, range(2))) + relay(None)
    bodies = [one.message.body for one in fifo.queue.messages(fifo.queue_url)]
    assert sent == len(bodies) == 1500
    assert sorted(bodies, key=lambda body: body.split()[0]) == sorted(bodies)


@in_stores("postgres")
@pytest.mark.slow
def test_a_burst_and_a_backlog_of_ordinary_events_share_the_relay(store):
    world = store(fifo=False)
    fill_outbox(world.database, 2000, state="SCHEDULED", destination=DESTINATION, due_in=-1)
    fill_outbox(world.database, 2000, destination=DESTINATION)
    world.database.execute(b"UPDATE claim_check.outbox SET body = state")
    assert world.process().run(remaining_seconds=600).sent == 4000
    first_half = [one.message.body for one in islice(world.queue.messages(world.queue_url), 2000)]
    assert 900 <= first_half.count("SCHEDULED") <= 1100
