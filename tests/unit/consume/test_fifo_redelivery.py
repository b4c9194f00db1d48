"""FIFO messages that are delivered again: their backoff, and their order."""

from collections.abc import Callable

import pytest

from claim_check.dynamodb.transaction import Transaction
from claim_check.errors import PublishError, Unavailable
from claim_check.handler.message import Message
from claim_check.handler.signatures import Handler
from claim_check.messages.delivery import VisibilityChange
from claim_check.spec.backoff import DEFAULT_BACKOFF, DEFAULT_OUTAGE_SECONDS, receive_count_for
from claim_check.spec.limits import DEFAULT_MAX_ATTEMPTS, LEASE_SLACK_SECONDS
from tests.support.harness import REMAINING_SECONDS, VISIBILITY_SECONDS, Fakes, documents
from tests.support.worker_world import make_worker

# --- Backoff ----------------------------------------------------------------------------------------------------------
# A FIFO message's backoff ignores the receives that it spent behind other messages, as far as the queue allows.


OUTAGE = Unavailable("no response")
STANDARD_RECEIVES = receive_count_for(DEFAULT_BACKOFF)
FIFO_RECEIVES = receive_count_for(DEFAULT_BACKOFF, attempts_ahead=DEFAULT_MAX_ATTEMPTS)
SHORTEST_DELAYS = [1, 2, 4, 8, 16, 32]


def slow_to_succeed(message, tx):
    if message.message_id.startswith("ahead") and message.attempt < DEFAULT_MAX_ATTEMPTS:
        raise RuntimeError
    documents(message, tx)


def consumer_of(world, **options):
    options.setdefault("max_receive_count", FIFO_RECEIVES if options.get("dead_letter", True) else 0)
    return world.consumer(slow_to_succeed, random=lambda: 0.0, **options)


def deliver(world, consumer):
    """Deliver one batch, wait until its first remaining message is visible again, and return that delay."""
    world.deliver(consumer)
    delay = max(0, world.queued()[0].visible_at - world.clock.now()) if world.queued() else 0
    world.clock.advance(delay)
    return delay


def behind(world, consumer, messages):
    """Deliver until the last of the messages from `send_ahead` is about to succeed."""
    for _ in range(messages * (DEFAULT_MAX_ATTEMPTS - 1)):
        deliver(world, consumer)


def send_ahead(world, messages):
    for number in range(messages):
        world.send(world.envelope(b"{}", identity=f"ahead-{number}", inline=True))


@pytest.mark.parametrize("same_process", [True, False])
def test_an_outage_of_s3_starts_with_the_shortest_delay(same_process):
    world = Fakes(fifo=True)
    send_ahead(world, 2)
    world.send()
    consumer = consumer_of(world)
    behind(world, consumer, 2)
    world.faults.fail("open", OUTAGE, times=100)
    delays = [deliver(world, consumer if same_process else consumer_of(world)) for _ in SHORTEST_DELAYS]
    assert delays == SHORTEST_DELAYS


def test_an_outage_of_the_inbox_starts_with_the_shortest_delay():
    world = Fakes(fifo=True)
    send_ahead(world, 2)
    world.send()
    consumer = consumer_of(world)
    behind(world, consumer, 2)
    world.faults.fail("take", OUTAGE, skip=1, times=100)
    assert deliver(world, consumer) == 1
    # The gate's own retries add to the time that the message has been failing.
    assert [deliver(world, consumer) for _ in range(2)] == [2, 4]


def test_another_process_counts_an_outage_of_the_inbox_from_when_the_message_was_sent():
    world = Fakes(fifo=True)
    send_ahead(world, 2)
    world.send()
    behind(world, consumer_of(world), 2)
    world.faults.fail("take", OUTAGE, skip=1, times=100)
    deliver(world, consumer_of(world))
    age = world.clock.now() - world.queued()[0].sent_at
    assert age / 2 < deliver(world, consumer_of(world)) <= age + 1


@pytest.mark.parametrize("has_dlq", [True, False])
def test_a_rejected_message_that_stays_in_the_queue_starts_with_the_shortest_delay(has_dlq):
    world = Fakes(fifo=True)
    send_ahead(world, 2)
    world.send_body("{")
    consumer = consumer_of(world, dead_letter=has_dlq)
    behind(world, consumer, 2)
    world.faults.fail("send_batch", OUTAGE, times=100)
    assert deliver(world, consumer) == 1


def test_later_messages_that_succeed_do_not_restart_the_backoff():
    world = Fakes(fifo=True)
    world.send_body("{")
    world.faults.fail("send_batch", PublishError("access denied"), times=100)
    consumer = consumer_of(world)
    delays = []
    for number in range(len(SHORTEST_DELAYS)):
        world.send(world.envelope(identity=f"later-{number}"))
        world.queued()[-1].receive_count = 1
        delays.append(deliver(world, consumer))
        assert len(world.queued()) == 1
    assert delays == SHORTEST_DELAYS


def seconds_until_dead_lettered(world, consumer):
    return sum(deliver(world, consumer) for _ in range(FIFO_RECEIVES + 1) if world.queued())


@pytest.mark.parametrize("call", ["open", "take"])
def test_the_last_message_of_a_batch_of_slow_ones_still_outlasts_the_longest_outage(call):
    world = Fakes(fifo=True)
    world.queue.create(
        world.queue_url, visibility_timeout=VISIBILITY_SECONDS, dlq=world.dlq_url, max_receive_count=FIFO_RECEIVES
    )
    send_ahead(world, 9)
    world.send()
    consumer = consumer_of(world)
    behind(world, consumer, 9)
    world.faults.fail(call, OUTAGE, skip=int(call == "take"), times=1000)
    assert seconds_until_dead_lettered(world, consumer) >= DEFAULT_OUTAGE_SECONDS


@pytest.mark.parametrize(
    "fifo, max_receive_count, receives, failures",
    [
        (False, 0, 9, 9),
        (True, STANDARD_RECEIVES, 9, 9),
        (True, STANDARD_RECEIVES + 5, 9, 4),
        (True, 0, 9, 9),
        (True, FIFO_RECEIVES, 45, 1),
        (True, FIFO_RECEIVES, 45 + 7, 7),
        (True, 1000, 45 + 7, 7),
    ],
)
def test_only_the_receives_that_the_queue_can_spare_are_ignored(fifo, max_receive_count, receives, failures):
    world = Fakes(fifo=fifo)
    world.send()
    world.queued()[0].receive_count = receives - 1
    world.faults.fail("open", OUTAGE)
    consumer = consumer_of(world, max_receive_count=max_receive_count)
    assert deliver(world, consumer) == DEFAULT_BACKOFF.delay(failures, 0)


# --- Partial delivery -------------------------------------------------------------------------------------------------
# SQS can deliver the front of a FIFO group again while another consumer still holds the rest.


NAMES = ["first", "second", "third"]


def _in_lambda(world: Fakes, handler: Handler) -> None:
    world.deliver(world.consumer(handler))


def _in_a_worker(world: Fakes, handler: Handler) -> None:
    make_worker(world, handler, concurrency=10).run()


@pytest.mark.usefixtures("patient_worker")
@pytest.mark.parametrize("consume", [_in_lambda, _in_a_worker], ids=["lambda", "worker"])
@pytest.mark.parametrize("lease_ends", [False, True], ids=["leased", "lease ended"])
@pytest.mark.parametrize("failing", ["nobody", "rival", "holder"])
def test_the_order_holds_when_a_rival_receives_only_the_running_message(
    consume: Callable[[Fakes, Handler], None], failing: str, *, lease_ends: bool
) -> None:
    world = Fakes(fifo=True)
    sent = [world.send(world.envelope(identity=name)) for name in NAMES]
    rival_batches: list[list[str]] = []

    def rival(message: Message, tx: Transaction) -> None:
        if failing == "rival":
            raise RuntimeError
        documents(message, tx)

    def holder(message: Message, tx: Transaction) -> None:
        if not rival_batches:
            head, *rest = world.queued()
            changes = [VisibilityChange(one.receipt_handle, 3600) for one in rest]
            with world.queue._lock:  # or the worker's own poll could receive the message
                world.queue.change_visibility(world.queue_url, [VisibilityChange(head.receipt_handle, 0), *changes])
                if lease_ends:
                    world.clock.advance(REMAINING_SECONDS + LEASE_SLACK_SECONDS + 1)
                event = world.queue.lambda_event(world.queue_url)
            rival_batches.append([record["messageId"] for record in event["Records"]])
            response = world.consumer(rival).handle_lambda(event, remaining_seconds=REMAINING_SECONDS)
            world.queue.apply(world.queue_url, event, response)
            if failing == "holder":
                raise RuntimeError
        documents(message, tx)

    consume(world, holder)
    world.clock.advance(3600)
    world.settle()

    assert rival_batches == [[sent[0].sqs_message_id]]
    assert [write.key["pk"].partition("#")[2] for write in world.table.applied] == NAMES
    assert world.dead_lettered() == []
