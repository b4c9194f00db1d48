"""Events that fail do not delay the others, and our own failures do not count against an endpoint."""

from dataclasses import replace

import pytest

from claim_check.consume import group_pool
from claim_check.errors import ReadRefused, Unavailable
from claim_check.messages.event import Event
from claim_check.webhooks.endpoints import FAILURES, OPEN_SECONDS
from claim_check.webhooks.https import TIMEOUT, Answer
from tests.support.fakes.webhooks import InMemoryEndpoints
from tests.support.harness import EVENT_TYPE, TENANT
from tests.support.outage_check import expect_outage
from tests.support.serial_executor import HereAndNow
from tests.support.webhook_world import Deliveries

ACCEPTED = Answer("204", 204)
FAILED = Answer("500", 500)


@pytest.fixture
def deliveries(monkeypatch):
    return Deliveries(monkeypatch, InMemoryEndpoints("https://a"))


def publish(deliveries, name):
    deliveries.handler.producer.publish(Event.json(name, event_type=EVENT_TYPE, tenant_id=TENANT))


def run_for(deliveries, seconds):
    world = deliveries.world
    end = world.clock.now() + seconds
    while world.queued() and min(message.visible_at for message in world.queued()) <= end:
        world.pass_time()
        world.deliver(deliveries.consumer())
    world.clock.advance(max(0, end - world.clock.now()))


def sent(deliveries):
    return [body["data"] for _, _, body, _ in deliveries.requests]


def delivery_row(deliveries):
    _, row = deliveries.world.table.rows.values()
    return row


def fail_once(monkeypatch, owner, name, error):
    def fail(*_, **__):
        monkeypatch.setattr(owner, name, original)
        raise error

    original = getattr(owner, name)
    monkeypatch.setattr(owner, name, fail)


@pytest.mark.slow
@pytest.mark.parametrize(
    "failure, longest_wait", [(FAILED, 1), (Answer(TIMEOUT), 2 * OPEN_SECONDS), (Answer("429", 429), 2 * OPEN_SECONDS)]
)
def test_fifty_events_that_always_fail_do_not_delay_later_ones(deliveries, monkeypatch, failure, longest_wait):
    monkeypatch.setattr(group_pool, "ThreadPoolExecutor", HereAndNow)
    deliveries.answers = lambda _: failure if sent(deliveries)[-1] == "bad" else ACCEPTED
    for _ in range(50):
        publish(deliveries, "bad")
    for number, gap in enumerate([7, 100, 200, 313]):
        run_for(deliveries, gap)
        publish(deliveries, number)
        run_for(deliveries, longest_wait)
        assert number in sent(deliveries)


def test_a_good_event_among_fifty_failing_ones_is_sent_at_once(deliveries):
    deliveries.answers = lambda _: FAILED if sent(deliveries)[-1] == "bad" else ACCEPTED
    for name in ["bad"] * 20 + ["good"] + ["bad"] * 30:
        publish(deliveries, name)
    run_for(deliveries, 5)
    assert "good" in sent(deliveries)


@pytest.mark.slow
def test_retries_of_a_new_event_are_not_starved_by_fifty_repeatedly_failing_events(deliveries):
    deliveries.answers = lambda _: FAILED
    for _ in range(50):
        publish(deliveries, "bad")
    run_for(deliveries, 60)
    publish(deliveries, "good")
    run_for(deliveries, 3 * OPEN_SECONDS)
    assert sent(deliveries).count("good") >= 2


def test_repeated_429_responses_pause_delivery_of_new_events_to_the_endpoint(deliveries):
    deliveries.answers = lambda _: Answer("429", 429)
    for number in range(20):
        publish(deliveries, number)
    run_for(deliveries, OPEN_SECONDS - 1)
    assert len(deliveries.requests) == FAILURES + 4  # the probes after 1, 3, 7, and 15 seconds


@pytest.mark.parametrize("method", ["record_success", "mark_slow"])
def test_failed_write_to_the_endpoint_table_does_not_resend_a_delivered_event(deliveries, monkeypatch, caplog, method):
    deliveries.slow = True
    fail_once(monkeypatch, deliveries.endpoints, method, Unavailable("DynamoDB: ThrottlingException"))
    publish(deliveries, "event")
    run_for(deliveries, 3600)
    assert sent(deliveries) == ["event"]
    assert "ThrottlingException" in caplog.text


def test_an_unreadable_endpoint_table_does_not_use_up_an_attempt(deliveries, monkeypatch):
    fail_once(monkeypatch, deliveries.endpoints, "find", ReadRefused("DynamoDB refuses to show the table"))
    publish(deliveries, "event")
    run_for(deliveries, 3600)
    assert (sent(deliveries), delivery_row(deliveries).attempts) == (["event"], 1)


def test_unreadable_secret_does_not_count_as_an_attempt_or_change_the_circuit_breaker(deliveries):
    def secrets():
        raise Unavailable("Secrets Manager does not return the secret")

    endpoint = replace(deliveries.endpoints.rows["e-0"], failures=FAILURES, last_answer=TIMEOUT)
    deliveries.endpoints.add(endpoint)
    deliveries.handler = replace(deliveries.handler, secrets=secrets)
    publish(deliveries, "event")
    run_for(deliveries, 60)
    assert (deliveries.endpoints.rows["e-0"], delivery_row(deliveries).attempts) == (endpoint, 0)


def test_no_request_starts_if_the_function_has_too_little_time_left(deliveries):
    publish(deliveries, "event")
    deliveries.world.deliver(deliveries.consumer())
    with expect_outage():
        deliveries.world.deliver(deliveries.consumer(), remaining=12)
    assert sent(deliveries) == []
    run_for(deliveries, 3600)
    assert sent(deliveries) == ["event"]


def test_the_history_records_endpoint_responses_but_not_local_failures(deliveries):
    answers = iter([FAILED, Answer(TIMEOUT), Unavailable("the function has too many open files"), ACCEPTED])

    def answer(_):
        if isinstance(upcoming := next(answers), Exception):
            raise upcoming
        return upcoming

    deliveries.answers = answer
    publish(deliveries, "event")
    run_for(deliveries, 3600)
    history = deliveries.endpoints.history(TENANT, "e-0", delivery_row(deliveries).message_id)
    assert [(entry.answer, entry.status) for entry in history] == [("500", 500), (TIMEOUT, None), ("204", 204)]
    assert delivery_row(deliveries).attempts == 3


def test_an_event_that_is_accepted_at_once_has_no_history(deliveries):
    publish(deliveries, "event")
    run_for(deliveries, 3600)
    assert deliveries.endpoints.history(TENANT, "e-0", delivery_row(deliveries).message_id) == []
