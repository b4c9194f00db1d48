"""Losing to other writers uses no attempt for at least 15 minutes. After that, a handler that can't win fails."""

import pytest

from claim_check.errors import CommitFailed, ErrorCode
from claim_check.handler.commit import ItemChanged, LostRace
from claim_check.metrics import Metric
from claim_check.spec.backoff import DEFAULT_BACKOFF, receive_count_for
from tests.support.harness import DOCUMENTS, Fakes, documents
from tests.support.outages import LONGEST, SHORTEST
from tests.support.worker_world import make_worker

MINUTES = 60


def losing_for(world, seconds, error=ItemChanged):
    ends_at = world.clock.now() + seconds

    def handle(message, tx):
        if world.clock.now() < ends_at:
            raise LostRace(error("an item changed"))
        documents(message, tx)

    return handle


@pytest.mark.medium
@pytest.mark.parametrize("one_message", [True, False])
@pytest.mark.parametrize("fifo, dead_letter", [(False, True), (True, True), (True, False)])
def test_a_message_outlasts_fifteen_minutes_of_rivals_even_after_a_day_in_a_backlog(one_message, fifo, dead_letter):
    world = Fakes(fifo=fifo)
    sent = [world.send(), world.send()]
    world.clock.advance(86_400)
    handle = losing_for(world, 15 * MINUTES)
    options = {"one_message": one_message, "dead_letter": dead_letter, "random": lambda: SHORTEST}
    outcomes = []

    def consumer():
        made = world.consumer(handle, max_attempts=1, **options)
        handle_batch = made.handle

        def record(deliveries, **how):
            outcomes.extend(handled := handle_batch(deliveries, **how))
            return handled

        made.handle = record
        return made

    world.settle(consumer)
    assert {outcome.infrastructure for outcome in outcomes} == {False}, "a lost race is no outage"
    assert [(world.effects(one), world.row(one).attempts) for one in sent] == [(1, 1)] * 2
    assert Metric.GROUP_BLOCKED not in world.telemetry.counts


@pytest.mark.parametrize("jitter", [SHORTEST, LONGEST])
@pytest.mark.parametrize("retry_for", [0, 60])
def test_a_handler_that_never_wins_is_dead_lettered_within_an_hour(jitter, retry_for):
    world = Fakes()
    sent = world.send()
    handle = losing_for(world, 60 * MINUTES)
    world.settle(lambda: world.consumer(handle, random=lambda: jitter, retry_for_seconds=retry_for))
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.COMMIT_FAILED)]


@pytest.mark.medium
def test_a_fifo_batch_that_never_wins_does_not_use_up_its_last_messages_receives():
    world = Fakes(fifo=True)
    sent = [world.send() for _ in range(10)]
    receives = receive_count_for(DEFAULT_BACKOFF, attempts_ahead=5)
    handle = losing_for(world, 10**9)
    world.settle(lambda: world.consumer(handle, max_receive_count=receives), rounds=receives + 1)
    assert world.dead_lettered() == [(one.sqs_message_id, ErrorCode.COMMIT_FAILED) for one in sent]


def test_a_blocking_group_is_reported_once_the_refunds_end():
    world = Fakes(fifo=True)
    world.send()
    handle = losing_for(world, 60 * MINUTES)
    world.settle(lambda: world.consumer(handle, dead_letter=False))
    assert world.telemetry.counts[Metric.GROUP_BLOCKED] > 0


def test_a_worker_without_a_redrive_policy_refunds_too():
    world = Fakes()
    sent = world.send()
    handle = losing_for(world, 15 * MINUTES)
    make_worker(world, handle, consumer={"dead_letter": False, "one_message": True}).worker.run()
    assert (world.effects(sent), world.row(sent).attempts) == (1, 1)


def test_torn_reads_get_no_refund():
    world = Fakes()
    world.send()
    world.deliver(world.consumer(losing_for(world, 15 * MINUTES, CommitFailed), max_attempts=1))
    assert len(world.dead_lettered()) == 1


def test_a_loads_pauses_do_not_use_up_its_refunds():
    world = Fakes()
    sent = world.send()
    rivals_from = []

    def save(batch, tx):
        if batch == [15]:
            rivals_from.append(world.clock.now())
            if world.clock.now() < rivals_from[0] + 5 * MINUTES:
                raise LostRace(ItemChanged("an item changed"))
        world.clock.advance(40)  # so that each delivery commits one item
        tx.put(DOCUMENTS, {"pk": str(batch)})

    world.settle(lambda: world.consumer(lambda _, tx: tx.load(range(17), save, size=1), max_attempts=1))
    assert (world.row(sent).state, len(world.table.items(DOCUMENTS.name))) == ("COMPLETED", 17)
