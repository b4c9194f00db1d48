"""How a worker keeps the messages that it's working on, and shows that it's alive."""

from typing import Any

import pytest

from claim_check.dynamodb.transaction import Transaction
from claim_check.errors import ErrorCode, PermanentError, Unavailable
from claim_check.handler.message import Message
from claim_check.handler.signatures import Handler
from claim_check.metrics import Metric
from claim_check.spec.backoff import DEFAULT_BACKOFF, receive_count_for
from claim_check.spec.limits import SQS_MAX_VISIBILITY_SECONDS
from tests.support.harness import Fakes, documents
from tests.support.worker_world import VISIBILITY_SECONDS, Gate, beat, make_worker, wait_for

pytestmark = pytest.mark.usefixtures("patient_worker")

OUTAGE = Unavailable("the service did not answer")


def beating(world: Fakes, times: int, *, step: float) -> tuple[Handler, list[Any]]:
    """A handler that lets time pass while the worker beats."""
    workers: list[Any] = []

    def handle(message: Message, tx: Transaction) -> None:
        for _ in range(times):
            beat(world, workers[0].worker, step)
        documents(message, tx)

    return handle, workers


def test_heartbeats_prevent_redelivery_during_a_long_running_handler(world: Fakes) -> None:
    sent = world.send()
    handle, workers = beating(world, 40, step=15)  # ten minutes, ten times the visibility
    workers.append(make_worker(world, handle))
    workers[0].run()
    assert world.effects(sent) == 1
    assert [change.seconds for change in world.queue.visibility_changes] == [VISIBILITY_SECONDS] * 20
    assert "visibility was not extended" not in world.telemetry.events()
    assert world.telemetry.counts[Metric.PROCESSED] == 1
    assert world.faults.count("receive_batch") <= 3
    assert world.row(sent).attempts == 1


def test_without_heartbeats_a_slow_message_is_redelivered_but_committed_once(world: Fakes) -> None:
    """The counter-example: what the heartbeat is for."""
    sent = world.send()

    def handle(message: Message, tx: Transaction) -> None:
        world.clock.advance(VISIBILITY_SECONDS + 1)
        other = make_worker(world)
        other.run()
        documents(message, tx)

    make_worker(world, handle).run()
    assert world.effects(sent) == 1
    assert world.telemetry.counts["LostLease"] == 1


def test_lease_and_visibility_are_extended_together(world: Fakes) -> None:
    sent = world.send()
    seen: list[tuple[float, float]] = []

    def handle(message: Message, tx: Transaction) -> None:
        world.clock.advance(15)
        started.worker.beat()
        row = world.row(sent)
        seen.append((row.lease_until - world.clock.now(), world.hidden(sent.sqs_message_id)))
        assert (row.state, row.attempts, row.updated_at) == ("IN_PROGRESS", 1, world.clock.now() - 15)
        documents(message, tx)

    started = make_worker(world, handle)
    started.run()
    assert seen == [(VISIBILITY_SECONDS, VISIBILITY_SECONDS)]


def test_heartbeat_does_not_extend_a_finished_message(world: Fakes) -> None:
    world.send()
    started = make_worker(world).run()
    world.clock.advance(15)
    started.worker.beat()
    assert not world.queue.visibility_changes
    assert world.faults.count("replace") == 0


def test_message_waiting_behind_another_in_its_group_stays_hidden(fifo: Fakes) -> None:
    """Or its receipt handle would be of no use any more when its turn comes."""
    head, tail = fifo.send(), fifo.send()
    handle, workers = beating(fifo, 10, step=15)
    workers.append(make_worker(fifo, handle, concurrency=2))
    workers[0].run()
    assert (fifo.effects(head), fifo.effects(tail)) == (1, 1)
    assert fifo.telemetry.counts[Metric.PROCESSED] == 2
    assert Metric.DUPLICATE not in fifo.telemetry.counts


def test_visibility_is_never_extended_past_twelve_hours_in_total(world: Fakes) -> None:
    sent = world.send()
    worked, hidden = list[float](), list[float]()

    def handle(message: Message, tx: Transaction) -> None:
        received = world.clock.now()
        world.clock.advance(10)
        started.worker._heartbeat.beat()
        while message.remaining_seconds() > 0:
            world.clock.advance(1200)
            started.worker._heartbeat.beat()
            hidden.append(world.hidden(sent.sqs_message_id) + world.clock.now() - received)
        worked.append(world.clock.now() - received)
        documents(message, tx)

    started = make_worker(world, handle, visibility_seconds=3600, consumer={"max_attempts": 1})
    started.run()
    assert SQS_MAX_VISIBILITY_SECONDS - 2 * 3600 <= worked[0] <= SQS_MAX_VISIBILITY_SECONDS - 3600
    assert SQS_MAX_VISIBILITY_SECONDS - 3 * 3600 < max(hidden) <= SQS_MAX_VISIBILITY_SECONDS
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.DEADLINE_EXCEEDED)]
    assert "visibility was not extended" not in world.telemetry.events()


def test_heartbeats_stop_once_a_handler_exceeds_its_time_limit(world: Fakes) -> None:
    sent = world.send()

    def handle(message: Message, tx: Transaction) -> None:
        world.clock.advance(31)
        started.worker._heartbeat.beat()
        assert not world.queue.visibility_changes
        assert not world.faults.count("replace")
        documents(message, tx)

    started = make_worker(world, handle, time_limit_seconds=30, consumer={"max_attempts": 1})
    started.run()
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.DEADLINE_EXCEEDED)]


def test_a_lost_lease_stops_the_heartbeat_and_expires_the_handlers_deadline(world: Fakes) -> None:
    sent = world.send()
    left: list[float] = []

    def handle(message: Message, tx: Transaction) -> None:
        world.seed_row(sent, "IN_PROGRESS", owner="another", lease_until=world.clock.now() + 100)
        world.clock.advance(8)
        started.worker._heartbeat.beat()
        left.append(message.remaining_seconds())
        assert not world.queue.visibility_changes
        world.clock.advance(8)
        started.worker._heartbeat.beat()
        documents(message, tx)

    started = make_worker(world, handle, ends=False)
    started.start()
    wait_for(lambda: "LostLease" in world.telemetry.counts, "the loss is counted")
    started.worker.stop()
    started.join()
    assert left == [0]
    assert (world.effects(sent), world.row(sent).owner) == (0, "another")
    assert world.faults.count("replace") == 2  # the beat, and the attempt to record a failure: both refused
    assert not world.queue.visibility_changes
    assert not world.dead_lettered()


def test_the_handlers_deadline_expires_if_heartbeats_fail_until_the_lease_ends(world: Fakes) -> None:
    sent = world.send()
    left: list[float] = []

    def handle(message: Message, tx: Transaction) -> None:
        world.faults.fail("replace", OUTAGE, times=4)
        for _ in range(4):
            world.clock.advance(20)
            started.worker._heartbeat.beat()
            left.append(message.remaining_seconds())
        other = make_worker(world)  # the table is back, and somebody else takes over
        world.clock.advance(VISIBILITY_SECONDS)
        other.run()
        documents(message, tx)

    started = make_worker(world, handle)
    started.run()
    assert [bool(seconds) for seconds in left] == [True, True, False, False]
    assert world.effects(sent) == 1
    assert world.row(sent).owner != "token-1"


def test_dead_lettering_after_a_heartbeat_does_not_lose_the_lease(world: Fakes) -> None:
    sent = world.send()

    def handle(_: Message, __: Transaction) -> None:
        world.clock.advance(20)
        started.worker.beat()
        raise PermanentError("never")

    started = make_worker(world, handle)
    started.run()
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.HANDLER_FAILED)]
    assert "LostLease" not in world.telemetry.counts


def test_heartbeat_racing_the_commit_does_not_lose_the_lease(world: Fakes) -> None:
    sent = world.send()
    started = make_worker(world)
    world.faults.on("complete", started.worker.beat, when="after")
    started.run()
    assert world.row(sent).state == "COMPLETED"
    assert world.telemetry.counts[Metric.PROCESSED] == 1
    assert "LostLease" not in world.telemetry.counts


def test_a_rejected_visibility_extension_is_logged_and_the_lease_is_kept(world: Fakes) -> None:
    sent = world.send()

    def handle(message: Message, tx: Transaction) -> None:
        (stored,) = world.queued()
        world.queue.refuse_handles[stored.receipt_handle] = 2
        world.clock.advance(15)
        started.worker.beat()
        assert world.row(sent).lease_until == world.clock.now() + VISIBILITY_SECONDS
        documents(message, tx)

    started = make_worker(world, handle)
    started.run()
    assert world.telemetry.events("warning") == ["visibility was not extended"]
    assert world.effects(sent) == 1


# --- Signs of life ----------------------------------------------------------------------------------------------------


def test_busy_worker_reports_alive_and_polls_again_once_a_handler_times_out(world: Fakes) -> None:
    world.send()
    gate = Gate()

    def handle(message: Message, tx: Transaction) -> None:
        gate.wait()
        documents(message, tx)

    started = make_worker(world, handle, ends=False, time_limit_seconds=100).start()
    gate.reached()
    before = len(started.alive)
    started.worker.beat()
    assert len(started.alive) == before + 1
    receives = world.faults.count("receive_batch")
    world.clock.advance(101)
    started.worker.beat()
    wait_for(lambda: world.faults.count("receive_batch") > receives, "another receive")
    gate.open()
    started.worker.stop()
    started.join()


@pytest.mark.parametrize("fifo", [False, True])
def test_a_hung_handler_does_not_block_other_messages(*, fifo: bool) -> None:
    """Neither its own next delivery, nor what was received behind it, nor a message that must run alone."""
    world = Fakes(fifo=fifo)
    hanging, behind, crashing = world.send(group="a"), world.send(group="a"), world.send(group="b")
    world.seed_row(crashing, "IN_PROGRESS", lease_until=world.clock.now() - 1)
    gate, handled = Gate(), list[str]()

    def handle(message: Message, tx: Transaction) -> None:
        handled.append(message.idempotency_key)
        name = hanging.envelope.idempotency_key
        if message.idempotency_key == name and handled.count(name) == 1:
            gate.wait()
        documents(message, tx)

    started = make_worker(world, handle, concurrency=3, ends=False, time_limit_seconds=100).start()
    gate.reached()
    wait_for(lambda: started.worker._schedule._aside, "the possibly crashing message is set aside")
    wait_for(lambda: len(started.worker._schedule._running) == 1, "only the hanging one runs")
    beat(world, started.worker, 101)
    sent = (hanging, behind, crashing)

    def all_are_processed():
        # Depending on which thread comes first, a message can return to the queue with a delay.
        with world.queue._lock:
            if not started.worker._schedule._groups and started.worker._updates.wait_until_idle(0):
                world.clock.advance(0.01)
        return [world.effects(one) for one in sent] == [1, 1, 1]

    wait_for(all_are_processed, "all are processed")
    gate.open()
    wait_for(lambda: not world.queued(), "all are deleted")
    started.worker.stop()
    started.join()
    assert [world.effects(one) for one in sent] == [1, 1, 1]
    if fifo:
        group = [one.envelope.idempotency_key for one in (hanging, hanging, behind)]
        assert [one for one in handled if one in group] == group


# --- Duplicates -------------------------------------------------------------------------------------------------------
# A duplicate waits for a long job without using up its receives.


RECEIVES = receive_count_for(DEFAULT_BACKOFF)
UNTIL_THE_LEASE_ENDS = VISIBILITY_SECONDS + 1


def in_a_worker(world):
    started = make_worker(world)
    started.polled.rounds = 0
    started.run()


def delays(world, receive, *, times, state="IN_PROGRESS", **row):
    """Return how long a message is hidden after each receive, while another consumer keeps extending its lease."""
    sent = world.send()
    seconds = []
    for _ in range(times):
        world.seed_row(sent, state, lease_until=world.clock.now() + VISIBILITY_SECONDS, **row)
        receive(world)
        seconds.append(world.hidden(sent.sqs_message_id))
        world.clock.advance(seconds[-1])
    return seconds


@pytest.mark.parametrize("fifo", [False, True])
def test_a_duplicate_outlasts_a_job_of_six_hours_even_with_the_shortest_delays(fifo, monkeypatch):
    monkeypatch.setattr("claim_check.spec.backoff.Backoff.pause", lambda self, failures, *_: self.ceiling(failures) / 2)
    seconds = delays(Fakes(fifo=fifo), in_a_worker, times=RECEIVES - 1, sqs_message_id="the-original")
    assert sum(seconds) > 6 * 3600
    assert seconds[0] == UNTIL_THE_LEASE_ENDS


@pytest.mark.parametrize(
    "receive, row",
    [
        (in_a_worker, {}),
        (in_a_worker, {"state": "DEAD_LETTERING", "sqs_message_id": "the-original"}),
        (Fakes.deliver, {"sqs_message_id": "the-original"}),
    ],
    ids=["a crashed worker's own message", "a redriven copy", "a duplicate in Lambda"],
)
def test_other_messages_wait_only_for_the_lease(receive, row):
    assert set(delays(Fakes(), receive, times=12, **row)) == {UNTIL_THE_LEASE_ENDS}
