"""A message that must wait for memory or time holds no lease and has cost nothing."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from claim_check.consume.message import Message
from claim_check.consume.permits import Permits
from claim_check.consume.transaction import Transaction
from claim_check.metrics import Metric
from claim_check.runtime import Deadline
from claim_check.settings import ConsumerSettings
from tests.harness import (
    World,
    documents,
    settings,
)


class AskedPermits(Permits):
    """Tells how many records asked for a permit."""

    def __init__(self, budget: ConsumerSettings, wanted: int) -> None:
        """Set `all_asked` when so many have asked."""
        super().__init__(budget)
        self.all_asked = threading.Event()
        self._missing = wanted

    @contextmanager
    def hold(self, content_length: int, deadline: Deadline) -> Iterator[bool]:
        """Hold what a payload needs."""
        self._missing -= 1
        if self._missing == 0:
            self.all_asked.set()
        with super().hold(content_length, deadline) as granted:
            yield granted


def test_a_record_that_waits_for_memory_holds_no_lease(world: World) -> None:
    """Neither a lease nor an attempt before its memory is free."""
    first, second = world.send(), world.send()
    length = first.envelope.payload.content_length
    permits = AskedPermits(settings(payload_access="memory", memory_budget_bytes=length * 2 - 1), wanted=2)
    takes = []

    def handler(message: Message, tx: Transaction) -> None:
        assert permits.all_asked.wait(60)
        takes.append(world.faults.count("take"))
        documents(message, tx)

    assert world.deliver(world.consumer(handler, concurrency=2, permits=permits)) == []
    assert takes == [1, 2]
    assert world.effects(first) == world.effects(second) == 1


def test_a_payload_that_takes_the_whole_budget_gets_it(world: World) -> None:
    sent = world.send()
    length = sent.envelope.payload.content_length
    permits = Permits(settings(payload_access="memory", memory_budget_bytes=length))
    for _ in range(2):  # and gives it back
        assert world.deliver(world.consumer(permits=permits)) == []
        world.send()
    assert world.effects(sent) == 1


def test_a_record_whose_memory_is_not_free_in_time_is_handed_back(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("claim_check.consume.processor.START_SECONDS", 0.01)
    sent = world.send()
    permits = Permits(settings(payload_access="memory", memory_budget_bytes=10))
    with permits.hold(10, Deadline(world.clock.runtime(), 1)):
        failed = world.deliver(world.consumer(permits=permits), remaining=1.02)
    assert failed == [sent.sqs_message_id]
    assert world.calls("take") == []
    assert world.hidden(sent.sqs_message_id) == 1


def test_a_handler_that_never_returns_keeps_no_memory_from_later_messages(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("claim_check.consume.processor.START_SECONDS", 0.01)
    hanging, later = world.send(), threading.Event()

    def handler(message: Message, tx: Transaction) -> None:
        if message.message_id == hanging.envelope.message_id:
            later.wait(60)
        documents(message, tx)

    permits = Permits(settings(payload_access="memory", memory_budget_bytes=10))
    consumer = world.consumer(handler, permits=permits)
    assert world.deliver(consumer, remaining=1.02) == [hanging.sqs_message_id]
    sent = world.send()
    failed = world.deliver(consumer, remaining=1.02)
    later.set()
    assert failed == []
    assert world.effects(sent) == 1


@pytest.mark.parametrize("remaining", [1.9, 1.0, 0.6])
def test_without_enough_time_nothing_is_started_and_nothing_costs(world: World, remaining: float) -> None:
    """Handing back for lack of time costs no attempt."""
    sent = world.send()
    assert world.deliver(remaining=remaining) == [sent.sqs_message_id]
    assert world.calls() == ["change_visibility"]
    assert world.hidden(sent.sqs_message_id) == 1
    assert world.telemetry.counts[Metric.DEFERRED] == 1


def test_no_time_at_all_is_a_value(world: World) -> None:
    sent = world.send()
    assert world.deliver(remaining=0.0) == [sent.sqs_message_id]
    assert world.calls("take") == []


def test_just_enough_time_is_enough(world: World) -> None:
    sent = world.send()
    assert world.deliver(remaining=2.0) == []
    assert world.effects(sent) == 1
