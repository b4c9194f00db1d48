"""How a worker stops."""

import threading
from typing import Any

import pytest

from claim_check.dynamodb.transaction import Transaction
from claim_check.errors import (
    DeadlineExceeded,
    ErrorCode,
    PermanentError,
    Unavailable,
)
from claim_check.handler.message import Message
from claim_check.handler.signatures import Handler
from claim_check.metrics import Metric
from claim_check.sharing.permits import Permits
from claim_check.worker.heartbeat import RECEIVED_SECONDS
from tests.support.harness import Fakes, documents, settings
from tests.support.worker_world import PATIENCE_SECONDS, VISIBILITY_SECONDS, Gate, make_worker, order, wait_for

pytestmark = pytest.mark.usefixtures("patient_worker")

OUTAGE = Unavailable("the service did not answer")


def stopped_while(world: Fakes, gate: Gate, handler: Handler, **options: Any) -> Any:
    """Start a worker, and ask it to stop while its handlers wait."""
    started = make_worker(world, handler, ends=False, **options).start()
    gate.reached(options.get("concurrency", 1))
    started.stop()
    return started


def test_stop_lets_running_handlers_finish_and_deletes_what_is_done(world: Fakes) -> None:
    sent = [world.send() for _ in range(3)]
    gate = Gate()

    def handle(message: Message, tx: Transaction) -> None:
        gate.wait()
        documents(message, tx)

    started = stopped_while(world, gate, handle, concurrency=3)
    receives = world.faults.count("receive_batch")
    gate.open()
    started.join()
    assert [world.effects(one) for one in sent] == [1] * 3
    assert not world.queued()
    assert world.faults.count("receive_batch") <= receives + 1


def test_stop_releases_all_unstarted_messages_of_a_group(fifo: Fakes) -> None:
    head, *tail = [fifo.send() for _ in range(5)]
    gate = Gate()

    def handle(message: Message, tx: Transaction) -> None:
        gate.wait()
        documents(message, tx)

    started = stopped_while(fifo, gate, handle, concurrency=1)
    gate.open()
    started.join()
    done = order(fifo)
    assert done == [head.envelope.idempotency_key]
    make_worker(fifo, concurrency=5).run()
    assert order(fifo) == [one.envelope.idempotency_key for one in (head, *tail)]
    assert all(fifo.row(one).attempts == 1 for one in tail)


def test_stop_releases_unstarted_messages_while_the_first_is_still_running(fifo: Fakes) -> None:
    for _ in range(5):
        fifo.send()
    gate = Gate()

    def handle(message: Message, tx: Transaction) -> None:
        gate.wait()
        documents(message, tx)

    started = make_worker(fifo, handle, concurrency=5, ends=False).start()
    gate.reached()
    started.worker.stop()
    wait_for(lambda: len(fifo.queue.visibility_changes) == 4, "the tail is handed back")
    assert {change.seconds for change in fifo.queue.visibility_changes} == {0}
    assert not fifo.queue.receive(fifo.queue_url)  # the head still blocks its group: order holds
    gate.open()
    started.join()
    assert len(fifo.queue.receive(fifo.queue_url)) == 4


def test_handler_interrupted_by_a_stop_does_not_use_up_an_attempt(
    world: Fakes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("claim_check.worker.loop.HANDLER_STOP_SECONDS", PATIENCE_SECONDS)
    sent = world.send()
    gate, noticed = Gate(), list[str]()

    def handle(message: Message, tx: Transaction) -> None:
        gate.arrive()
        wait_for(lambda: message.remaining_seconds() == 0, "the deadline is closed")
        noticed.append(message.message_id)
        documents(message, tx)

    started = make_worker(world, handle, ends=False, grace_seconds=0.05).start()
    gate.reached()
    started.worker.stop()
    started.join()
    assert noticed == [sent.envelope.message_id]
    row = world.row(sent)
    assert (row.state, row.attempts, row.last_code) == ("FAILED", 0, "WorkerStopped")
    assert world.hidden(sent.sqs_message_id) <= 0
    make_worker(world).run()
    assert world.effects(sent) == 1


def test_stop_releases_a_hung_handlers_message_and_prevents_its_commit(world: Fakes) -> None:
    sent = world.send()
    gate, refused = Gate(), list[BaseException]()

    def handle(message: Message, _: Transaction) -> None:
        gate.wait()
        try:
            message.open()
            message.read()
        except BaseException as error:
            refused.append(error)
            raise

    started = stopped_while(world, gate, handle, grace_seconds=0.05)
    started.join()
    row = world.row(sent)
    assert (row.state, row.attempts) == ("FAILED", 0)
    assert world.hidden(sent.sqs_message_id) <= 0
    make_worker(world).run()  # another worker takes it over, as any other message
    assert world.effects(sent) == 1
    assert world.row(sent).last_code is None
    gate.open()  # the zombie wakes up
    wait_for(lambda: refused, "the zombie is refused")
    wait_for(lambda: "LostLease" in world.telemetry.counts, "the zombie's end")
    assert world.effects(sent) == 1
    assert not world.dead_lettered()


def test_worker_shutdown_deletes_a_message_when_its_handler_hangs_after_committing(world: Fakes) -> None:
    sent = world.send()
    gate = Gate()
    world.faults.on("complete", gate.wait, when="after")
    started = make_worker(world, ends=False, grace_seconds=0.05).start()
    gate.reached()
    started.worker.stop()
    started.join()
    gate.open()
    assert world.effects(sent) == 1
    assert not world.queued()


def test_messages_received_after_a_stop_are_released(world: Fakes) -> None:
    gate = Gate()
    world.faults.on("receive_batch", gate.wait)
    started = make_worker(world, ends=False).start()
    gate.reached()
    sent = world.send()
    started.stop()
    gate.open()
    started.join()
    assert world.hidden(sent.sqs_message_id) <= 0
    assert world.faults.count("take") == 0


def test_a_message_is_returned_to_the_queue_again_when_a_stopping_worker_receives_it_again(world: Fakes) -> None:
    """Found with real processes: the dying worker's long poll took its own message back, and kept it hidden."""
    sent = world.send()
    running, polling, waiting = Gate(), threading.Event(), threading.Event()

    def handle(message: Message, tx: Transaction) -> None:
        running.wait()
        documents(message, tx)

    started = make_worker(world, handle, concurrency=2, ends=False, grace_seconds=0.05)
    receive = world.queue.receive_batch

    def long_poll(*where: Any, **how: Any) -> Any:
        found = receive(*where, **how)
        while not found and polling.is_set():
            waiting.set()
            found = receive(*where, **how)
        return found

    started.polled.receive_batch = long_poll  # type: ignore[method-assign]
    polling.set()
    started.start()
    running.reached()
    assert waiting.wait(PATIENCE_SECONDS)
    started.worker.stop()
    started.join()
    assert world.queued()[0].receive_count == 2
    assert world.hidden(sent.sqs_message_id) <= 0
    running.open()


def test_stop_releases_a_message_that_is_waiting_to_run_alone(world: Fakes) -> None:
    slow, crashing = world.send(), world.send()
    world.seed_row(crashing, "IN_PROGRESS", lease_until=world.clock.now() - 1)
    gate = Gate()

    def handle(message: Message, tx: Transaction) -> None:
        gate.wait()
        documents(message, tx)

    started = make_worker(world, handle, concurrency=2, ends=False).start()
    gate.reached()
    wait_for(lambda: world.row(crashing).last_code == ErrorCode.HANDLER_CRASHED, "it is set aside")
    started.stop()
    gate.open()
    started.join()
    assert (world.effects(slow), world.effects(crashing)) == (1, 0)
    assert world.hidden(crashing.sqs_message_id) <= 0


def test_stop_waits_for_the_release_of_a_message_that_is_set_aside_during_the_stop(
    world: Fakes, monkeypatch: pytest.MonkeyPatch
) -> None:
    crashing = world.send()
    world.seed_row(crashing, "IN_PROGRESS", lease_until=world.clock.now() - 1)
    started = make_worker(world, ends=False)
    schedule = started.worker._schedule
    set_aside = schedule.set_aside
    was_idle: list[bool] = []

    def stop_and_set_aside(group: Any) -> Any:
        started.stop()
        result = set_aside(group)
        was_idle.append(schedule.wait_until_idle(0))  # once it's idle, a stopping worker sends its last updates
        return result

    monkeypatch.setattr(schedule, "set_aside", stop_and_set_aside)
    started.run()
    assert was_idle == [False]
    assert world.hidden(crashing.sqs_message_id) <= 0


def test_the_handler_is_not_started_when_the_lease_is_granted_after_the_worker_stops(world: Fakes) -> None:
    sent = world.send()
    gate, ran = Gate(), list[str]()
    world.faults.on("take", gate.wait, when="after")
    started = make_worker(
        world, lambda message, _: ran.append(message.message_id), ends=False, grace_seconds=0.05
    ).start()
    gate.reached()
    started.worker.stop()
    started.join()
    assert world.hidden(sent.sqs_message_id) <= 0
    gate.open()
    wait_for(lambda: not started.worker._schedule._running, "its end")
    row = world.row(sent)
    assert (ran, row.state, row.attempts) == ([], "FAILED", 0)
    assert world.telemetry.counts[Metric.DEFERRED] == 1
    assert Metric.RETRIED not in world.telemetry.counts  # the first outcome counts, and no other


def test_stop_releases_a_message_that_is_waiting_for_memory(world: Fakes) -> None:
    permits = Permits(settings(payload_access="memory", memory_budget_bytes=50))
    first, second = world.send(), world.send()
    gate = Gate()

    def handle(message: Message, tx: Transaction) -> None:
        gate.wait()
        documents(message, tx)

    started = make_worker(
        world, handle, concurrency=2, ends=False, grace_seconds=0.05, consumer={"permits": permits}
    ).start()
    gate.reached()
    started.worker.stop()
    started.join()
    assert world.faults.count("take") == 1
    assert all(world.hidden(one.sqs_message_id) <= 0 for one in (first, second))
    gate.open()


def test_stop_interrupts_the_receive_backoff(world: Fakes) -> None:
    world.faults.fail("receive_batch", OUTAGE, times=10**9)
    started = make_worker(world, ends=False, pause=lambda event, _: event.wait(3600)).start()
    wait_for(lambda: world.faults.count("receive_batch"), "a pause")
    started.worker.stop()
    started.join()


def test_system_exit_in_a_handler_ends_the_worker_without_updating_the_queue(world: Fakes) -> None:
    def handle(_: Message, __: Transaction) -> None:
        raise SystemExit(3)

    sent = world.send()
    started = make_worker(world, handle)
    with pytest.raises(SystemExit):
        started.run()
    assert world.row(sent).state == "IN_PROGRESS"
    assert world.hidden(sent.sqs_message_id) == RECEIVED_SECONDS
    assert not world.queue.deletes


@pytest.mark.parametrize("crashes", ["Receiver.run", "Worker._wait_for_stop_request"])
def test_a_crashed_worker_leaves_no_threads(world: Fakes, monkeypatch: pytest.MonkeyPatch, crashes: str) -> None:
    def crash(_: object) -> None:
        raise MemoryError

    earlier = set(threading.enumerate())
    monkeypatch.setattr(f"claim_check.worker.loop.{crashes}", crash)
    with pytest.raises(MemoryError):
        make_worker(world, ends=False).run()
    wait_for(lambda: set(threading.enumerate()) <= earlier, "the worker's threads end")


# --- The grace period -------------------------------------------------------------------------------------------------
# A stopping worker gives its handlers notice and time, and doesn't count the stop as a failed attempt.


def test_handlers_keep_their_messages_throughout_a_long_grace_period():
    world = Fakes()
    sent = [world.send() for _ in range(2)]
    gate = Gate()

    def handle(message, tx):
        gate.wait()
        documents(message, tx)

    started = make_worker(world, handle, concurrency=3, ends=False, grace_seconds=600).start()
    gate.reached(2)
    deadlines = [record.deadline for record in started.worker._schedule.at_work()]
    assert [deadline.stopping for deadline in deadlines] == [False, False]
    started.stop()
    wait_for(lambda: all(deadline.stopping for deadline in deadlines), "the notice")
    signs_of_life = len(started.alive)
    for _ in range(20):
        world.clock.advance(VISIBILITY_SECONDS / 4)
        started.worker.beat()
        assert all(world.hidden(one.sqs_message_id) > 0 for one in sent)
    assert len(started.alive) >= signs_of_life + 20
    gate.open()
    started.join()
    assert [world.effects(one) for one in sent] == [1, 1]


@pytest.mark.parametrize("error", [None, DeadlineExceeded("no time"), RuntimeError(), PermanentError("cut short")])
def test_error_from_a_stopped_handler_is_not_reported_as_a_failure(error, monkeypatch):
    monkeypatch.setattr("claim_check.worker.loop.HANDLER_STOP_SECONDS", PATIENCE_SECONDS)
    world = Fakes()
    sent = world.send()
    gate = Gate()

    def handle(message, tx):
        gate.arrive()
        wait_for(lambda: message.remaining_seconds() == 0, "the end of the grace period")
        if error is not None:
            raise error
        documents(message, tx)

    started = make_worker(world, handle, ends=False, grace_seconds=0).start()
    gate.reached()
    world.clock.advance(5)
    started.worker.stop()
    started.join()
    assert sum("had run for 5 seconds" in text for text in world.telemetry.events("warning")) == 1
    row = world.row(sent)
    assert (row.state, row.attempts, row.last_code) == ("FAILED", 0, "WorkerStopped")
    assert world.hidden(sent.sqs_message_id) <= 0
    assert world.telemetry.events("error") == []
    assert not {ErrorCode.HANDLER_CRASHED, ErrorCode.DEADLINE_EXCEEDED} & set(world.telemetry.counts)
