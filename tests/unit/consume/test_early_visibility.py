"""The call that shortens a batch's visibility runs alongside the handlers, and finishes before the final change."""

from __future__ import annotations

import threading

import pytest

from claim_check.spec.limits import LEASE_SLACK_SECONDS
from tests.support.harness import Fakes

SHORT_SECONDS = 30 + LEASE_SLACK_SECONDS
PATIENCE_SECONDS = 10


def test_the_call_that_shortens_visibility_runs_concurrently_with_the_handlers() -> None:
    world = Fakes()
    sent = world.send()
    failed = threading.Event()
    overlapped = []
    world.faults.on("change_visibility", lambda: overlapped.append(failed.wait(PATIENCE_SECONDS)))

    def fail(*_: object) -> None:
        failed.set()
        raise RuntimeError

    world.deliver(world.consumer(fail, visibility_seconds=1080), remaining=30)
    assert overlapped == [True]
    early, final = (change.seconds for change in world.queue.visibility_changes)
    assert early == SHORT_SECONDS
    assert world.hidden(sent.sqs_message_id) == final < early


@pytest.mark.parametrize("case, calls", [("quick", 1), ("FIFO", 2), ("redelivered", 2), ("after a slow batch", 2)])
def test_the_visibility_timeout_is_not_shortened_for_new_messages_after_a_fast_batch(
    monkeypatch: pytest.MonkeyPatch, case: str, calls: int
) -> None:
    monkeypatch.setattr("claim_check.consume.batch.QUICK_SECONDS", PATIENCE_SECONDS)
    world = Fakes(fifo=case == "FIFO")
    seconds = PATIENCE_SECONDS if case == "after a slow batch" else 0
    consumer = world.consumer(lambda *_: world.clock.advance(seconds), visibility_seconds=1080)
    world.send()
    world.deliver(consumer, remaining=30)
    world.send()
    event = world.queue.lambda_event(world.queue_url)
    if case == "redelivered":
        event["Records"][0]["attributes"]["ApproximateReceiveCount"] = "2"
    assert consumer.handle_lambda(event, remaining_seconds=30) == {"batchItemFailures": []}
    assert world.faults.count("change_visibility") == calls


def test_visibility_is_shortened_mid_batch_if_the_batch_is_unexpectedly_slow() -> None:
    world = Fakes()
    shortened = threading.Event()
    world.faults.on("change_visibility", shortened.set, when="after")
    seen = []
    consumer = world.consumer(lambda *_: seen.append(shortened.wait(PATIENCE_SECONDS)), visibility_seconds=1080)
    world.send()
    world.deliver(consumer, remaining=30)
    shortened.clear()
    world.faults.on("change_visibility", shortened.set, when="after")
    world.send()
    world.deliver(consumer, remaining=30)
    assert seen == [True, True]


def test_the_consumer_waits_for_a_handler_that_advances_the_fake_clock() -> None:
    world = Fakes()
    sent = world.send()
    time_is_up = threading.Event()
    world.faults.on("change_visibility", lambda: time_is_up.wait(PATIENCE_SECONDS))
    consumer_has_returned = threading.Event()

    def overrun(*_: object) -> None:
        world.clock.advance(31)
        time_is_up.set()
        consumer_has_returned.wait(0.2)  # only a consumer that has stopped waiting can return
        raise RuntimeError

    world.deliver(world.consumer(overrun, visibility_seconds=1080), remaining=30)
    state = world.row(sent).state
    consumer_has_returned.set()
    assert state == "FAILED"
