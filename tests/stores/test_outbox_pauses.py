"""A destination that times out costs an outbox's other destinations about one timeout, while traffic goes on."""

import pytest

from claim_check.outbox.relay import OUTAGE_SECONDS
from tests.support.outbox_traffic import TIMEOUT, Traffic
from tests.support.outbox_world import OutboxWorld
from tests.support.sql_outbox_world import SqlWorld

pytestmark = pytest.mark.slow


@pytest.fixture(params=[False, True], ids=["standard", "fifo"])
def fifo(request):
    return request.param


@pytest.fixture(params=["dynamodb", pytest.param("postgres", marks=pytest.mark.integration)])
def world(request, fifo):
    if request.param == "dynamodb":
        return OutboxWorld(fifo=fifo)
    database = request.getfixturevalue("database")
    database.execute(b"CREATE TABLE IF NOT EXISTS orders ()")
    return SqlWorld(database, fifo=fifo)


@pytest.fixture
def traffic(world, monkeypatch):
    return Traffic(world, monkeypatch, "down", "healthy")


@pytest.fixture
def streamed(fifo, monkeypatch):
    return Traffic(OutboxWorld(fifo=fifo), monkeypatch, "down", "healthy")


@pytest.mark.parametrize("start", [-20, -10, -5], ids=["older", "mixed", "newer"])
def test_a_healthy_backlog_waits_for_one_timeout(traffic, start):
    traffic.fail("down")
    traffic.plan("down", 250, start=-10)
    traffic.plan("down", 40, every=1)
    traffic.plan("healthy", 250, start=start)
    traffic.sweep(until=40)
    assert traffic.longest_wait("healthy") < TIMEOUT + 1


@pytest.mark.parametrize("down", [["a"], ["a", "b"]], ids=["one down", "two down"])
def test_rows_that_arrive_during_an_outage_wait_for_two_timeouts_at_most(world, monkeypatch, down):
    traffic = Traffic(world, monkeypatch, "healthy", *down)
    for name in down:
        traffic.fail(name)
        traffic.plan(name, 150, start=-10)
        traffic.plan(name, 100, every=2)
    traffic.plan("healthy", 200, every=1, groups=3)
    traffic.sweep(until=250)
    assert traffic.longest_wait("healthy") < 2 * TIMEOUT + 3


def test_a_pause_outlasts_a_run_that_one_timeout_used_up(traffic):
    traffic.fail("down", after=58)
    traffic.plan("down", 250, start=-10)
    traffic.plan("healthy", 150, start=-5)
    traffic.sweep(until=61)
    assert traffic.longest_wait("healthy") < 60


@pytest.mark.parametrize("parallel", [2, 16], ids=["leased before the pause", "not leased"])
def test_skipped_rows_are_sent_in_the_same_run_if_the_others_are_idle(world, monkeypatch, parallel):
    traffic = Traffic(world, monkeypatch, "down", "idle", parallel=parallel)
    traffic.fail("down", until=1)
    traffic.plan("down", 250, start=-10)
    swept = traffic.sweep_once()
    timed_out = min(10 * parallel, 100)
    assert (swept.pending, swept.sent) == (250, 250 - timed_out)
    assert traffic.now < TIMEOUT + 1
    assert [row.possibly_sent for row in world.table.open_rows("PENDING")] == [True] * timed_out


def test_rows_that_were_leased_before_a_pause_do_not_cost_more_timeouts(world, monkeypatch):
    traffic = Traffic(world, monkeypatch, "down", "healthy", parallel=2)
    traffic.fail("down")
    traffic.plan("down", 100, start=-10)
    traffic.plan("healthy", 100, start=-5)
    traffic.sweep_once()
    assert traffic.longest_wait("healthy") < TIMEOUT + 1


def test_a_quick_failure_beside_a_slow_call_causes_no_pause(traffic):
    traffic.fail("down", after=0.1, until=1)
    traffic.call_seconds["healthy"] = 5
    traffic.plan("down", 100, start=-10)
    traffic.plan("healthy", 300, start=-10)
    traffic.sweep_once()
    assert min(traffic.sent["down"].values()) < 6


def test_a_recovered_destination_does_not_wait_for_the_end_of_a_long_backlog(traffic):
    traffic.fail("down", after=2, until=1)
    traffic.call_seconds["healthy"] = 3
    traffic.plan("down", 300, start=-10, every=0.002)
    traffic.plan("healthy", 600, start=-10)
    traffic.sweep_once()
    assert min(traffic.sent["down"].values()) < 10


def test_an_outage_uses_no_attempts_and_keeps_the_order(traffic):
    traffic.fail("down", until=100)
    traffic.plan("down", 150, every=1, groups=1)
    traffic.plan("healthy", 150, every=1, groups=1)
    traffic.sweep(until=50)
    assert {row.attempts for row in traffic.world.table.open_rows("PENDING")} == {0}
    traffic.sweep(until=152)
    assert traffic.longest_wait("down") < 100 + TIMEOUT + OUTAGE_SECONDS + 2
    if traffic.world.fifo:
        assert list(traffic.sent["down"]) == list(traffic.sent["healthy"]) == [str(number) for number in range(150)]


@pytest.mark.parametrize("per_second", [1, 5])
def test_a_stream_keeps_up_and_the_sweep_sends_what_it_left(streamed, per_second):
    streamed.fail("down", until=120)
    for name in ("down", "healthy"):
        streamed.plan(name, 120 * per_second, every=1 / per_second)
    streamed.stream(until=180)
    assert streamed.longest_wait("healthy") < TIMEOUT + 1
    streamed.sweep_once()
    assert set(streamed.world.states()) == {"SENT"}


def test_a_stream_that_is_not_behind_sends_a_recovered_destination_its_rows(streamed):
    streamed.fail("down", until=1)
    streamed.plan("down", 10, every=2)
    streamed.stream(until=TIMEOUT + 1)
    assert len(streamed.sent["down"]) == 9


@pytest.mark.parametrize("names", [["a"], ["a", "b"]])
def test_a_stream_skips_nothing_if_every_destination_was_down(monkeypatch, names):
    traffic = Traffic(OutboxWorld(), monkeypatch, *names)
    for name in names:
        traffic.fail(name, until=1)
        traffic.plan(name, 200, start=-10)
    traffic.stream(until=TIMEOUT + 1)
    assert traffic.world.states().count("PENDING") == 100


@pytest.mark.parametrize("relay", [Traffic.stream, Traffic.sweep])
def test_a_busy_group_does_not_keep_skipped_rows_waiting_after_their_pause(monkeypatch, relay):
    traffic = Traffic(OutboxWorld(fifo=True), monkeypatch, "down", "healthy")
    traffic.fail("down", after=2, until=1)
    traffic.call_seconds["healthy"] = 0.5
    traffic.plan("down", 2, every=1)
    traffic.plan("healthy", 60, start=1, every=0.4, groups=1)
    relay(traffic, until=40)
    assert traffic.sent["down"]["1"] < 8
    assert list(traffic.sent["healthy"]) == [str(number) for number in range(60)]


def test_a_dynamodb_sweep_tries_each_row_once_if_the_others_are_idle(streamed):
    streamed.fail("down", after=10)
    streamed.plan("down", 400, start=-10)
    streamed.sweep_once()
    assert len(streamed.calls["down"]) == 40


@pytest.mark.parametrize("trigger", ["stream", "sweep"])
def test_a_busy_group_continues_after_the_pause_of_another_destination(monkeypatch, trigger):
    """The run knows of the group only by its first row. Other relays leave the rest to the holder of the lease."""
    world = OutboxWorld(fifo=True)
    traffic = Traffic(world, monkeypatch, "down", "healthy")
    traffic.fail("down", after=2, until=1)
    traffic.plan("down", 1, start=-40)
    traffic.sweep_once()
    traffic.plan("down", 1, start=-30)
    traffic.plan("healthy", 1, start=-30, groups=1)
    traffic.plan("healthy", 40, start=2, every=0.1, groups=1)
    traffic.call_seconds["healthy"] = 0.5
    traffic.pass_time(0)
    keys = [world.key("1", "down"), world.key("0", "healthy")] if trigger == "stream" else None
    traffic.relay.run(keys, remaining_seconds=60, min_age_seconds=20)
    assert list(traffic.sent["healthy"]) == [str(number) for number in range(41)]
