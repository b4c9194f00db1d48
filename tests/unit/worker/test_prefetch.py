"""A worker receives ahead of quick handlers, with several polls, but keeps no message from other workers."""

import threading
from contextlib import contextmanager

import pytest

from claim_check.spec.limits import SQS_LONG_POLL_SECONDS
from claim_check.worker.ordering import PACE_SECONDS, PREFETCH_PAUSE_SECONDS, PREFETCH_WAIT_SECONDS, Demand
from claim_check.worker.queue import EXTRA_POLL_SECONDS
from tests.support.harness import Fakes, documents
from tests.support.worker_world import PATIENCE_SECONDS, Gate, make_worker, wait_for

pytestmark = pytest.mark.usefixtures("patient_worker")

QUICK = 20


@pytest.fixture
def world():
    return Fakes()


def received(world):
    return [stored for stored in world.queued() if stored.visible_at > world.clock.now()]


@contextmanager
def behind_a_long_handler(world):
    """A worker with one thread that has prefetched for quick handlers, and then meets a long one."""
    sent = [world.send() for _ in range(60)]
    gate = Gate()

    def handle(message, tx):
        if message.message_id == sent[QUICK].envelope.message_id:
            gate.wait()
        documents(message, tx)

    started = make_worker(world, handle, ends=False).start()
    try:
        gate.reached()
        schedule = started.worker._schedule
        wait_for(lambda: len(schedule._ready) > 10 and not schedule._polls, "it has prefetched all that it may")
        wait_for(lambda: len(world.queued()) == len(sent) - QUICK, "the quick ones are deleted")
        yield started, gate, sent
    finally:
        gate.open()
        started.worker.stop()
        started.join()


def test_prefetched_messages_behind_a_slow_handler_are_released_to_the_queue_once(world):
    with behind_a_long_handler(world) as (_, gate, sent):
        prefetched = len(received(world)) - 1
        assert 10 < prefetched <= 20
        world.clock.advance(PREFETCH_WAIT_SECONDS)
        wait_for(lambda: len(received(world)) == 1, "other workers can have them")
        assert world.faults.count("take") == QUICK + 1  # no attempt was spent
        receives = len(world.queue.receives)
        gate.open()
        wait_for(lambda: not world.queued(), "all are processed")
    assert [world.effects(one) for one in sent] == [1] * len(sent)
    assert len(world.queue.visibility_changes) == prefetched
    assert {count for count, *_ in world.queue.receives[receives:]} == {1}


def test_a_stopping_worker_returns_prefetched_messages_to_the_queue_while_a_handler_runs(world):
    with behind_a_long_handler(world) as (started, _, sent):
        started.stop()
        wait_for(lambda: len(received(world)) == 1, "other workers can have them")
    make_worker(world).run()
    assert [(world.effects(one), world.row(one).attempts) for one in sent] == [(1, 1)] * len(sent)


@pytest.mark.parametrize("kind", ["slow", "failing", "fifo"])
def test_worker_does_not_prefetch_when_it_would_not_help(kind):
    world = Fakes(fifo=kind == "fifo")
    for number in range(30):
        world.send(group=f"g{number}")

    def handle(message, tx):
        if kind == "failing":
            raise ValueError
        if kind == "slow":
            world.clock.advance(PACE_SECONDS / 5)
        documents(message, tx)

    started = make_worker(world, handle)
    started.polled.rounds = 1  # failing messages keep attempts
    started.run()
    assert {count for count, *_ in world.queue.receives} == {1}


def test_an_idle_worker_keeps_only_one_long_poll_open(world):
    started = make_worker(world, concurrency=100, ends=False).start()
    wait_for(lambda: len(world.queue.receives) > 50, "many polls")
    started.worker.stop()
    started.join()
    assert {wait for _, wait, *_ in world.queue.receives} == {SQS_LONG_POLL_SECONDS}


@pytest.mark.parametrize("fifo", [False, True])
def test_backlog_is_received_and_deleted_with_concurrent_calls(fifo):
    world = Fakes(fifo=fifo)
    sent = [world.send(group=f"g{number // 5}") for number in range(100)]
    for call, skip in (("receive_batch", 1), ("delete_batch", 0)):
        together = threading.Barrier(2, timeout=PATIENCE_SECONDS)
        world.faults.on(call, together.wait, skip=skip, times=2)

    def handle(message, tx):
        if message.message_id == sent[-1].envelope.message_id:  # or one late call could delete all the messages
            wait_for(lambda: world.faults.count("delete_batch"), "the first delete has begun")
        documents(message, tx)

    started = make_worker(world, handle, concurrency=100, ends=False).start()
    wait_for(lambda: not world.queued(), "all are processed")
    started.worker.stop()
    started.join()
    assert [world.effects(one) for one in sent] == [1] * 100
    assert EXTRA_POLL_SECONDS in {wait for _, wait, *_ in world.queue.receives}
    if fifo:
        done = [item["pk"].partition("#")[2] for item in world.table.items("documents")]
        for start in range(0, 100, 5):
            group = [one.envelope.idempotency_key for one in sent[start : start + 5]]
            assert [name for name in done if name in group] == group


def test_poll_and_prefetch_counts_grow_to_a_limit_and_reset_when_the_queue_is_empty(world):
    demand = Demand(1000, world.clock.monotonic, fifo=False)

    def work():
        for _ in range(1000):
            demand.answered(asked=10, received=10)
            demand.processed()
        return demand.polls, demand.prefetch()

    assert work() == (8, 90)
    demand.answered(asked=10, received=0)
    assert (demand.polls, demand.prefetch()) == (1, 0)
    demand.pause_prefetch()
    assert work() == (8, 0)
    world.clock.advance(PREFETCH_PAUSE_SECONDS)
    assert work() == (8, 90)
