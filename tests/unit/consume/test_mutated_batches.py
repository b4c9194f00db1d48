"""Mutated standard and FIFO batches raise no exception, and no message is wrongly acknowledged.

The first test runs groups on the caller's thread, because starting threads would take most of the time. The second
runs fewer of the same mutations on real threads.
"""

import json
import random
from dataclasses import dataclass
from typing import Any

import pytest

from claim_check.consume import group_pool
from claim_check.dynamodb.transaction import Transaction
from claim_check.errors import MalformedBatch
from claim_check.handler.message import Message
from claim_check.messages.delivery import MessageAttribute, from_lambda
from claim_check.testing.objects import FakeObject
from tests.support.effort import effort
from tests.support.harness import BUCKET, EVENT_TYPE, Fakes, documents
from tests.support.mutations import KINDS, acknowledged_rightly, effects_are_true, envelopes_of
from tests.support.serial_executor import HereAndNow

pytestmark = pytest.mark.slow

BATCHES = effort(100_000, sample=1_000)
PARTS = effort(5, sample=1)
SEEDS = 16
SECONDS = 60.0
FAILING = "fails"
REFUSED = "the dead-letter queue refused"
"""How log lines begin about a message that is dead-lettered for good, so that its group continues."""


@dataclass(frozen=True)
class Start:
    """The valid input that a mutation starts from.

    Attributes:
        event: Lambda's event, as JSON.
        objects: What is in the bucket.
    """

    event: str
    objects: dict[tuple[str, str], list[FakeObject | None]]


def handler(message: Message, tx: Transaction) -> None:
    """Fail on some messages, so that groups stop."""
    if message.idempotency_key == FAILING:
        raise RuntimeError
    documents(message, tx)


def starts(*, fifo: bool) -> list[Start]:
    """Events with a few messages of every kind, failing ones among them."""
    found = []
    for seed in range(SEEDS):
        rng = random.Random(seed)
        world = Fakes(fifo=fifo)
        attributes = {
            "eventType": MessageAttribute(data_type="String", value=EVENT_TYPE),
            "raw": MessageAttribute(data_type="Binary", value=b"\x00"),
            "n": MessageAttribute(data_type="Number.int", value="7"),
        }
        twice = world.envelope(b'{"small":true}', inline=True)
        fails = world.envelope(b"{}", inline=True, identity=FAILING)
        choices = [None, twice, twice, fails]
        rng.shuffle(choices)
        for envelope in choices[: rng.randrange(1, 4)]:
            some = attributes if rng.random() < 0.3 else {}
            world.send(envelope, group=rng.choice(["g-1", "g-1", "g-2"]), attributes=some)
        if rng.random() < 0.2:
            world.send_body("no envelope", group="g-2")
        event = world.queue.lambda_event(world.queue_url)
        found.append(Start(json.dumps(event), {key: list(value) for key, value in world.objects.objects.items()}))
    return found


@pytest.mark.parametrize("part", range(PARTS))
@pytest.mark.parametrize("fifo", [False, True], ids=["standard", "fifo"])
def test_no_mutated_batch_produces_an_incorrect_batch_response(
    fifo: bool,
    part: int,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(group_pool, "ThreadPoolExecutor", HereAndNow)
    begin = starts(fifo=fifo)
    answered = refused = stopped = 0
    for number in range(BATCHES // (2 * PARTS)):
        seed = f"{fifo}-{part}-{number}"
        rng = random.Random(seed)
        start = rng.choice(begin)
        event = mutated(rng, json.loads(start.event))
        world = Fakes(fifo=fifo)
        world.objects.objects.update(start.objects)
        try:
            failed = judged(world, event)
        except BaseException as error:
            error.add_note(f"mutation {seed}: {repr(event)[:3000]}")
            raise
        answered += failed is not None
        refused += failed is None
        stopped += bool(failed)
    assert answered + refused == BATCHES // (2 * PARTS)
    assert min(answered, refused, stopped) > answered / 200, "every kind of answer was seen"


def mutated(rng: random.Random, event: Any) -> Any:
    """One to three mutations, as far as there is something to mutate."""
    for _ in range(rng.randrange(1, 4)):
        try:
            event = rng.choice(KINDS)(rng, event)
        except AttributeError, IndexError, KeyError, TypeError:
            break
    return event


def judged(world: Fakes, event: Any) -> list[str] | None:
    """Hand the event over, and judge the answer: the failed ids; None if the batch was refused as a whole."""
    consumer = world.consumer(handler)
    try:
        answer = consumer.handle_lambda(event, remaining_seconds=SECONDS)
    except MalformedBatch:
        assert world.calls() == [], "a batch is refused before any side effect"
        return None
    records = event["Records"]
    names: list[Any] = [item["itemIdentifier"] for item in answer["batchItemFailures"]]
    assert set(answer) == {"batchItemFailures"}
    assert all(isinstance(name, str) and name for name in names), "a bad itemIdentifier fails the whole batch on AWS"
    assert len(names) == len(set(names))
    assert set(names) <= {record.get("messageId") for record in records}
    for record in records:
        if record["messageId"] not in names:
            assert acknowledged_rightly(world, record), record["messageId"]
    assert "unexpected failure" not in world.telemetry.events()
    assert effects_are_true(world, envelopes_of(records))
    if world.fifo:
        refused = {line.fields.get("sqsMessageId") for line in world.telemetry.lines if line.event.startswith(REFUSED)}
        assert nothing_overtakes(records, [name for name in names if name not in refused])
    return names


def nothing_overtakes(records: list[Any], failed: list[str]) -> bool:
    """Whether in every group nothing behind a record that will be processed again is acknowledged.

    Of two records with one message id, which no queue delivers, an answer cannot tell which one it means.
    """
    if len({record["messageId"] for record in records}) < len(records):
        return True
    stopped: set[str | None] = set()
    for record in records:
        delivery = from_lambda(record)
        if delivery is None:  # no SQS message at all: it has no group to hold up
            continue
        if delivery.sqs_message_id in failed:
            stopped.add(delivery.group_id)
        elif delivery.group_id in stopped:
            return False
    return True


# --- On real threads --------------------------------------------------------------------------------------------------
# Mutated Lambda events: no record is acknowledged wrongly, and nothing but MalformedBatch escapes.


THREADED_BATCHES = effort(100_000, sample=300)
THREADED_PARTS = effort(8, sample=1)


def make_world(rng: random.Random) -> Fakes:
    """A world with a few messages of every kind in the source queue."""
    world = Fakes(fifo=rng.random() < 0.2)
    attributes = {
        "eventType": MessageAttribute(data_type="String", value=EVENT_TYPE),
        "raw": MessageAttribute(data_type="Binary", value=b"\x00"),
        "n": MessageAttribute(data_type="Number.int", value="7"),
    }
    world.send(attributes=attributes, trace_header="Root=1-2-3")
    twice = world.envelope(b'{"small":true}', inline=True)
    for _ in range(rng.randrange(1, 3)):
        world.send(twice)
    if rng.random() < 0.3:
        world.send_body("no envelope", group="g-2")
    return world


@pytest.mark.parametrize("part", range(THREADED_PARTS))
def test_no_mutated_record_is_wrongly_acknowledged_or_raises_an_unexpected_error(part: int) -> None:
    """Any bytes as body, a record that is no record, attributes of unknown types."""
    for seed in range(part, THREADED_BATCHES, THREADED_PARTS):
        rng = random.Random(seed)
        world = make_world(rng)
        event = mutated(rng, world.queue.lambda_event(world.queue_url))
        try:
            judged(world, event)
            assert {bucket for bucket, _ in world.objects.objects} <= {BUCKET}
        except BaseException as error:
            error.add_note(f"mutation {seed}: {repr(event)[:3000]}")
            raise
