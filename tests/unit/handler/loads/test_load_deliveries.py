"""A long load's many receives aren't treated as failures, and its state shows when they run out."""

import pytest

from claim_check import Unavailable
from claim_check.messages.delivery import from_lambda
from claim_check.states.event_state import state_of
from claim_check.testing.faults import Crash
from tests.support.harness import Fakes
from tests.support.number_loads import assert_loaded, loader, save, slow
from tests.support.worker_world import Gate, make_worker, wait_for

ITEMS = 1000


def after_continuations(count, **settings):
    world = Fakes()
    sent = world.send()
    consumer = world.consumer(loader(ITEMS, slow(world, 1)), **settings)
    for _ in range(count):
        world.pass_time()
        world.deliver(consumer)
    world.pass_time()
    return world, sent, consumer


def test_a_load_continues_without_delay_when_the_response_to_a_lease_request_is_lost():
    world, sent, consumer = after_continuations(11)
    before = world.row(sent).position.items
    world.faults.fail("take", Unavailable("no answer"), when="after")
    world.deliver(consumer)
    assert world.row(sent).position.items > before
    assert world.hidden(sent.sqs_message_id) == 1


def test_the_backoff_of_a_load_counts_only_the_failures_since_its_last_commit():
    world, sent, consumer = after_continuations(11)
    world.faults.fail("open", Unavailable("S3: 503"), times=4)
    delays = []
    for _ in range(4):
        world.deliver(consumer)
        delays.append(round(world.hidden(sent.sqs_message_id)))
        world.pass_time()
    assert delays == [2, 3, 6, 12]


def test_a_load_is_dead_lettered_on_its_last_receive_and_resumes_after_a_redrive():
    world, sent, consumer = after_continuations(10, max_receive_count=10)
    state = state_of(world.row(sent), world.clock.now())
    assert (state.status, state.code) == ("dead-lettered", "DeadlineExceeded")
    assert f"committed {state.items:,} items. Fix: redrive it" in world.row(sent).last_message
    world.redrive()
    world.settle(lambda: consumer)
    assert_loaded(world.table.applied, ITEMS)


def test_a_load_paused_for_over_an_hour_is_reported_as_retrying():
    world, sent, _ = after_continuations(1)
    state = state_of(world.row(sent), world.clock.now() + 3601)
    assert (state.status, state.code) == ("retrying", "Paused")


@pytest.mark.parametrize("commits_before_crash, runs_alone", [(0, True), (1, False)])
def test_a_message_is_blamed_for_a_crash_only_if_its_load_committed_nothing(commits_before_crash, runs_alone):
    world = Fakes()
    sent = world.send()
    world.faults.fail("complete", Crash(), skip=commits_before_crash)
    with pytest.raises(Crash):
        world.deliver(world.consumer(loader(3, size=1)))
    world.pass_time()
    (delivery,) = map(from_lambda, world.queue.lambda_event(world.queue_url)["Records"])
    assert world.inbox().gate(sent.envelope, delivery, lease_seconds=60).possibly_crashing == runs_alone


@pytest.mark.usefixtures("patient_worker")
@pytest.mark.parametrize("commits_before_crash", [0, 1])
def test_after_a_crash_a_worker_resumes_all_its_loads(commits_before_crash):
    world = Fakes()
    for _ in range(3):
        world.send()
        world.faults.fail("complete", Crash(), skip=commits_before_crash)
        with pytest.raises(Crash):
            world.deliver(world.consumer(loader(3, size=1)), count=1)
    world.clock.advance(1000)
    gate = Gate()

    def apply(numbers, tx):
        if numbers == [3]:
            gate.wait()
        save(numbers, tx)

    started = make_worker(world, loader(3, apply, size=1), ends=False, concurrency=10).start()

    def all_are_at_their_last_item():
        world.clock.advance(0.1)
        started.worker.beat()
        return [row.position.items for row in world.table.rows.values()] == [2, 2, 2]

    try:
        wait_for(all_are_at_their_last_item, "the loads run side by side")
        gate.reached(3)  # a stop would pause a load that hasn't begun its last batch
    finally:
        gate.open()
        started.worker.stop()
        started.join()
    assert_loaded(world.table.applied, 3, times=3)
