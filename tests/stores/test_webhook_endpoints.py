"""The in-memory and DynamoDB tables of webhook endpoints behave the same way."""

import uuid
from dataclasses import replace
from unittest.mock import Mock

import pytest

from claim_check.aws.session import Clients
from claim_check.spec.tables import PARTITION_KEY, SORT_KEY
from claim_check.webhooks.breaker import RESERVED_SECONDS, Breaker
from claim_check.webhooks.endpoints import FAILURES, OPEN_SECONDS, Endpoint, HistoryEntry
from claim_check.webhooks.https import Answer
from claim_check.webhooks.table import DynamoDbEndpoints
from tests.support.fakes.webhooks import InMemoryEndpoints

TENANT = "t-1"
ONE = Endpoint(key=TENANT, endpoint_id="one", url="https://one", event_types=("Paid", "Sent"))
TWO = Endpoint(key=TENANT, endpoint_id="two", url="https://two")
NOW = 1_800_000_000.25
DOWN = Answer("503", 503)
WORKS = Answer("204", 204)
THROTTLED = Answer("429", 429)


@pytest.fixture(scope="module")
def fake() -> InMemoryEndpoints:
    return InMemoryEndpoints()


@pytest.fixture(scope="module")
def real(clients: Clients) -> DynamoDbEndpoints:
    table, keys = f"endpoints-{uuid.uuid4()}", {PARTITION_KEY: "HASH", SORT_KEY: "RANGE"}
    clients.dynamodb.create_table(
        TableName=table,
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[{"AttributeName": name, "KeyType": kind} for name, kind in keys.items()],  # type: ignore[typeddict-item]  # plain texts
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in keys],
    )
    return DynamoDbEndpoints(clients.dynamodb, table)


def breaker(items, now, *, attempt=2, age=0.0):
    """Return the circuit breaker of `ONE`, as a delivery would see it now."""
    endpoint = items.find(TENANT, ONE.endpoint_id)
    return Breaker(items, endpoint, delivery_id="d", attempt=attempt, published_at=now - age, probes_early=True)


def test_the_circuit_breaker_opens_after_five_consecutive_failures(items) -> None:
    def pause(now):
        return breaker(items, now).pause(now)

    def record(answer, now):
        breaker(items, now).record(answer, now)

    items.add(ONE)
    items.add(TWO)
    assert sorted(items.of(TENANT), key=lambda endpoint: endpoint.endpoint_id) == [ONE, TWO]
    assert items.find(TENANT, "three") is None

    new = breaker(items, NOW)
    assert [new.pause(NOW) for _ in range(3)] == [0, 1, 1], "it may never answer"
    assert pause(NOW + 4) == 4, "as long as the first delivery already takes"
    for answer in [DOWN] * (FAILURES - 1) + [WORKS] + [DOWN] * (FAILURES - 1):
        record(answer, NOW)
        assert pause(NOW) == 0
    record(DOWN, NOW)
    assert pause(NOW) == OPEN_SECONDS
    row = items.find(TENANT, ONE.endpoint_id)
    assert (row.failures, row.last_answer, row.answered_at) == (FAILURES, "503", NOW)

    now = NOW + OPEN_SECONDS
    probe = breaker(items, now)
    assert [probe.pause(now) for _ in range(3)] == [0, 1, 1], "one of them probes"
    probe.record(DOWN, now + 10)
    assert pause(now + 39) == 1
    record(WORKS, now + 40)
    assert pause(now + 41) == 0

    slow = breaker(items, now + 41)
    slow.mark_slow()
    assert [pause(now + 42) for _ in range(2)] == [0, 1], "one more delivery finds out"
    slow.record(WORKS, now + 43)
    assert [pause(now + 43) for _ in range(2)] == [0, 0]
    record(Answer("timeout"), now + 50)
    assert [pause(now + 52) for _ in range(2)] == [0, 10]
    assert items.find(TENANT, TWO.endpoint_id) == TWO


def test_an_open_circuit_breaker_lets_the_delivery_with_the_fewest_attempts_retry_first(items) -> None:
    due = NOW + OPEN_SECONDS
    items.add(replace(ONE, failures=FAILURES, open_until=due, last_answer="503"))
    slower = breaker(items, NOW, attempt=3)
    assert breaker(items, NOW + 10, attempt=2, age=10).pause(NOW + 10) == OPEN_SECONDS - 10
    slower.pause(NOW)  # it has read the row before, and cannot take the reservation away
    assert breaker(items, due, attempt=3).pause(due) == OPEN_SECONDS
    assert breaker(items, due, attempt=2, age=60).pause(due) == OPEN_SECONDS, "an older one"
    assert breaker(items, due, attempt=2, age=OPEN_SECONDS).pause(due) == 0
    assert items.find(TENANT, ONE.endpoint_id).next_rank is None


def test_a_delivery_loses_its_retry_priority_after_a_timeout_or_when_the_endpoint_recovers(items) -> None:
    due = NOW + OPEN_SECONDS
    items.add(replace(ONE, failures=FAILURES, open_until=due, last_answer="503"))
    assert breaker(items, NOW).pause(NOW) == OPEN_SECONDS
    now = due + RESERVED_SECONDS
    probe = breaker(items, now, attempt=9)
    assert probe.pause(now) == 0
    waiting = breaker(items, now)
    waiting.pause(now)
    probe.record(WORKS, now)
    waiting.pause(now)
    assert items.find(TENANT, ONE.endpoint_id).next_rank is None


def test_a_first_attempt_bypasses_an_open_circuit_breaker_without_keeping_it_open_longer(items) -> None:
    due = NOW + OPEN_SECONDS
    items.add(replace(ONE, failures=FAILURES, open_until=due, last_answer="503"))
    first = breaker(items, NOW + 20, attempt=1)
    assert first.pause(NOW + 20) == 0
    first.record(DOWN, NOW + 20)
    assert breaker(items, due).pause(due) == 0


@pytest.mark.parametrize(
    "fifth, late, seconds",
    [
        (DOWN, THROTTLED, OPEN_SECONDS),
        (Answer("429", 429, retry_after=20), THROTTLED, 20),
        (THROTTLED, Answer("429", 429, retry_after=20), 20),
        (THROTTLED, THROTTLED, 1),
    ],
)
def test_a_late_response_can_extend_a_pause_but_not_shorten_it(items, fifth, late, seconds) -> None:
    end_of_earlier_turn = NOW + 9
    items.add(replace(ONE, failures=FAILURES - 1, last_answer="429", open_until=end_of_earlier_turn))
    in_flight = breaker(items, NOW)
    breaker(items, NOW).record(fifth, NOW)
    in_flight.record(late, NOW)
    row = items.find(TENANT, ONE.endpoint_id)
    assert (row.open_until, row.failures) == (NOW + seconds, FAILURES + 1)


def test_a_throttled_probe_replaces_its_turn_with_a_shorter_pause(items) -> None:
    items.add(replace(ONE, failures=FAILURES, last_answer="429", answered_at=NOW - 1, open_until=NOW))
    probe = breaker(items, NOW)
    assert probe.pause(NOW) == 0
    probe.record(THROTTLED, NOW)
    assert items.find(TENANT, ONE.endpoint_id).open_until == NOW + 2


def test_each_delivery_has_its_own_history(items) -> None:
    entries = [
        HistoryEntry(attempt=1, at=NOW, answer="503", status=503),
        HistoryEntry(attempt=2, at=NOW + 1, answer="timeout"),
    ]
    for entry in (*entries, entries[-1]):  # the SDK can repeat a write
        items.add_history(ONE, "d-1", entry, expires_at=int(NOW) + 60)
    assert items.history(TENANT, ONE.endpoint_id, "d-1") == entries
    assert items.history(TENANT, ONE.endpoint_id, "d-2") == items.history(TENANT, TWO.endpoint_id, "d-1") == []


@pytest.mark.integration
def test_erasing_an_endpoint_erases_only_its_own_delivery_history(real: DynamoDbEndpoints) -> None:
    entry = HistoryEntry(attempt=1, at=NOW, answer="503", status=503)
    for name in ("e", "e-2"):
        endpoint = Endpoint(key="erased", endpoint_id=name, url="https://a")
        real.add(endpoint)
        real.add_history(endpoint, "d-1", entry, expires_at=int(NOW) + 60)
    real.erase("erased", "e")
    assert [real.history("erased", name, "d-1") for name in ("e", "e-2")] == [[], [entry]]
    assert [endpoint.endpoint_id for endpoint in real.every() if "erased" in endpoint.key] == ["e-2"]


@pytest.mark.integration
def test_endpoints_are_listed_and_removed(real: DynamoDbEndpoints) -> None:
    real.add(Endpoint(key="another", endpoint_id="failing", url="https://a", failures=2))
    real.add(Endpoint(key="another", endpoint_id="working", url="https://b"))
    assert [endpoint.endpoint_id for endpoint in real.every(failures=1) if endpoint.key == "another"] == ["failing"]
    found = real.find("another", "failing")
    assert found is not None
    assert [real.remove("another", "failing") for _ in range(2)] == [True, False]
    real.record_failure(found, "503", now=1.0, open_until=None)
    real.record_failure(found, "429", now=1.0, open_until=2.0)
    real.reserve_turn(found, "1")
    assert real.find("another", "failing") is None, "a late answer does not add it again"


def test_a_new_endpoint_is_listed_even_if_a_replica_lags() -> None:
    client = Mock()
    endpoints = DynamoDbEndpoints(client, "endpoints")
    endpoints.add(ONE)
    added = client.put_item.call_args.kwargs["Item"]
    client.query = lambda **request: {"Items": [added] if request.get("ConsistentRead") else []}
    assert [endpoint.url for endpoint in endpoints.of(TENANT)] == [ONE.url]
