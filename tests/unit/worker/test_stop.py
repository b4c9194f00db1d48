"""A stopping worker gives its handlers notice and time, and doesn't count the stop as a failed attempt."""

import pytest

from claim_check.errors import DeadlineExceeded, ErrorCode, PermanentError
from tests.support.harness import Fakes, documents
from tests.support.worker_world import PATIENCE_SECONDS, VISIBILITY_SECONDS, Gate, make_worker, wait_for

pytestmark = pytest.mark.usefixtures("patient_worker")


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
