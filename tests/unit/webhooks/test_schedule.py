"""A webhook's retries end at the same deadline, whatever the circuit breaker does."""

from dataclasses import replace

import pytest

from claim_check.consume import group_pool
from claim_check.errors import ErrorCode
from claim_check.spec.limits import DAY_SECONDS, WEBHOOK_DELAYS
from claim_check.webhooks.breaker import MAX_PAUSE_SECONDS
from claim_check.webhooks.endpoints import OPEN_SECONDS
from claim_check.webhooks.https import TIMEOUT, Answer
from tests.support.fakes.webhooks import InMemoryEndpoints
from tests.support.pages import ROOT
from tests.support.serial_executor import HereAndNow
from tests.support.webhook_world import Deliveries

pytestmark = pytest.mark.slow

DOWN = Answer("503", 503)
DELAYS = (*WEBHOOK_DELAYS[:-1], 61)
"""Almost the default delays, which are the only ones whose sum doesn't end the retries."""
SCHEDULE = sum(DELAYS)
LATEST = SCHEDULE + OPEN_SECONDS + MAX_PAUSE_SECONDS + 30
DEFAULT_OVERRUN = 240
"""How long after the end of the default schedule, whose pauses are longer, an event is dead-lettered."""


@pytest.fixture(autouse=True)
def _one_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    """Thousands of consumers, each of which handles one message at a time, start no threads."""
    monkeypatch.setattr(group_pool, "ThreadPoolExecutor", HereAndNow)


def failing(monkeypatch: pytest.MonkeyPatch, events: int, answer: Answer = DOWN) -> Deliveries:
    deliveries = Deliveries(monkeypatch, InMemoryEndpoints("https://dead"))
    deliveries.handler = replace(deliveries.handler, delays=DELAYS)
    deliveries.answers = lambda _: answer
    for _ in range(events):
        deliveries.world.send()
    return deliveries


@pytest.mark.parametrize("events, answer", [(1, DOWN), (50, DOWN), (20, Answer(TIMEOUT))])
def test_all_undelivered_events_are_dead_lettered_when_the_webhook_retry_schedule_ends(
    monkeypatch: pytest.MonkeyPatch, events: int, answer: Answer
) -> None:
    deliveries = failing(monkeypatch, events, answer)
    world = deliveries.world
    began = world.clock.now()
    deliveries.settle(rounds=3000)
    assert [code for _, code in world.dead_lettered()] == [ErrorCode.ENDPOINT_FAILED] * events
    assert all(SCHEDULE <= copy.sent_at - began <= LATEST for copy in world.queue.messages(world.dlq_url))


def test_the_default_schedule_is_over_after_a_day(monkeypatch: pytest.MonkeyPatch) -> None:
    deliveries = failing(monkeypatch, 8)
    deliveries.handler = replace(deliveries.handler, delays=list(WEBHOOK_DELAYS))
    world = deliveries.world
    began = world.clock.now()
    while world.clock.now() < began + 60:
        world.pass_time()
        world.deliver(deliveries.consumer())
    world.clock.advance(DAY_SECONDS - 600)  # so that no event runs out of attempts
    deliveries.settle(rounds=3000)
    assert [code for _, code in world.dead_lettered()] == [ErrorCode.ENDPOINT_FAILED] * 8
    overruns = [copy.sent_at - began - DAY_SECONDS for copy in world.queue.messages(world.dlq_url)]
    assert all(0 <= overrun <= DEFAULT_OVERRUN for overrun in overruns)


def test_a_redriven_event_gets_the_full_retry_period_again(monkeypatch: pytest.MonkeyPatch) -> None:
    deliveries = failing(monkeypatch, 6)
    deliveries.settle(rounds=3000)
    world = deliveries.world
    world.redrive()
    began = world.clock.now()
    deliveries.settle(rounds=3000)
    assert min(copy.sent_at for copy in world.queue.messages(world.dlq_url)) >= began + SCHEDULE


def test_a_pipeline_outage_does_not_dead_letter_events_for_a_recovered_endpoint(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    deliveries = failing(monkeypatch, 8)
    world = deliveries.world
    while len(deliveries.requests) < 10:
        world.pass_time()
        world.deliver(deliveries.consumer())
    world.clock.advance(2 * SCHEDULE)
    (endpoint,) = deliveries.endpoints.rows.values()
    assert deliveries.endpoints.take_turn(endpoint, until=world.clock.now() + 10)  # another function is testing it
    deliveries.answers = lambda _: Answer("204", 204)
    deliveries.settle()
    assert world.dead_lettered() == []


@pytest.mark.parametrize("delays, hours", [([60 * 3600], 60), (WEBHOOK_DELAYS, 24)], ids=["longest", "default"])
def test_a_message_stays_below_the_sqs_receive_limit_during_a_long_retry_delay(
    monkeypatch: pytest.MonkeyPatch, delays: list[int], hours: int
) -> None:
    deliveries = failing(monkeypatch, 0)
    deliveries.handler = replace(deliveries.handler, delays=delays)
    world = deliveries.world
    (endpoint,) = deliveries.endpoints.rows.values()
    deliveries.endpoints.record_failure(endpoint, TIMEOUT, now=0, open_until=world.clock.now() + hours * 3600)
    deliveries.endpoints.reserve_turn(endpoint, "0")
    world.send()
    receives = 0
    while not deliveries.requests:
        world.pass_time()
        world.deliver(deliveries.consumer())
        receives += 1
    assert receives < 950, "the maxReceiveCount of a WebhookDelivery"


def test_the_guide_states_the_actual_retry_period() -> None:
    guide = (ROOT / "docs" / "guides" / "webhooks.md").read_text(encoding="utf-8")
    assert f" {sum(WEBHOOK_DELAYS) // 60} minutes" in guide
    assert f" {DEFAULT_OVERRUN // 60} minutes" in guide
