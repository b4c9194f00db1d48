"""A mutated message from another producer neither stays in the queue nor affects the rest of its batch.

The cases cover our format and the Extended Clients', SNS notifications, and standard and FIFO queues.
"""

import json
import random
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

import pytest

from claim_check.consume import group_pool
from claim_check.errors import ErrorCode
from claim_check.foreign import Decoder
from claim_check.messages.delivery import MessageAttribute, OutgoingMessage, from_lambda
from claim_check.messages.envelope_codec import decode
from claim_check.messages.event import Event
from claim_check.spec.wire_format import ATTRIBUTE_PAYLOAD_SIZE
from claim_check.testing import queue
from tests.support.effort import effort
from tests.support.foreign_world import CONTENT, FOREIGN, ForeignWorld, notification, pointer, size, text
from tests.support.harness import EVENT_TYPE, TENANT, Fakes
from tests.support.ingest_world import DLQ, IngestWorld
from tests.support.mutations import mutate_text, mutate_tree
from tests.support.other_producers import FORMS, SHOP_MESSAGE, decode_shop
from tests.support.serial_executor import HereAndNow

MESSAGES = effort(100_000, sample=200)
PARTS = effort(4, sample=1)

Attributes = Mapping[str, MessageAttribute]


def starts() -> list[tuple[str, Attributes]]:
    """A message of every kind, with its attributes."""
    mark = {ATTRIBUTE_PAYLOAD_SIZE: size(len(CONTENT))}
    names = {"eventType": text(EVENT_TYPE), "tenantId": text(TENANT)}
    found: list[tuple[str, Attributes]] = [
        (pointer("in/1"), mark),
        (notification(pointer("in/1"), mark), {}),
        (notification("plain text", names), {}),
        ('{"TopicArn":"x","Type":"Notification","Message":"{}","MessageId":"a"}', names),
    ]
    world = ForeignWorld()
    for wire_format in ("claim-check", "extended-client"):
        for payload in (b"{}", b"x" * 100_000):
            event = Event(tenant_id=TENANT, event_type=EVENT_TYPE, payload=payload, content_type="application/json")
            world.producer(wire_format).publish(event)
    return found + [(one.message.body, one.message.attributes) for one in world.queued()]


def starts_of_other_producers() -> list[tuple[str, Attributes]]:
    """The common formats and one for a decoder, raw and in notifications."""
    bodies = [json.dumps(document) for document in (*FORMS.values(), SHOP_MESSAGE)]
    return [(body, {}) for body in (*bodies, *map(notification, bodies))]


def mutated(rng: random.Random, body: str, attributes: Attributes) -> tuple[str, Any]:
    """One to three changes of the body, of the message in a notification, or of the attributes, as Lambda has them."""
    record: Any = {name: {"dataType": one.data_type, "stringValue": one.value} for name, one in attributes.items()}
    for _ in range(rng.randrange(1, 4)):
        kind = rng.randrange(4)
        with suppress(ValueError, RecursionError, AttributeError, LookupError, TypeError):
            if kind == 0:
                body = mutate_text(rng, body)
            elif kind == 1 and record:
                record = mutate_tree(rng, record)
            else:
                document = json.loads(body)
                if kind == 2 and isinstance(document, dict) and "Message" in document:
                    document["Message"] = json.dumps(mutate_tree(rng, json.loads(document["Message"])))
                else:
                    document = mutate_tree(rng, document)
                body = json.dumps(document)
    return body, record


@pytest.mark.slow
@pytest.mark.parametrize("part", range(PARTS))
@pytest.mark.parametrize("other_producers", [False, True], ids=["Extended Clients", "other producers"])
@pytest.mark.parametrize("fifo", [False, True], ids=["standard", "fifo"])
def test_a_fuzzed_message_never_fails_a_valid_message_in_the_same_batch(
    *, fifo: bool, other_producers: bool, part: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(group_pool, "ThreadPoolExecutor", HereAndNow)
    begin = starts_of_other_producers() if other_producers else starts()
    foreign = replace(FOREIGN, detect_formats=True) if other_producers else FOREIGN
    decoder = decode_shop if other_producers else None
    for number in range(MESSAGES // (2 * PARTS)):
        seed = f"{fifo}-{part}-{number}"
        rng = random.Random(seed)
        world = ForeignWorld(fifo=fifo, foreign=foreign)
        world.store()
        other = world.send(group="g-1")
        world.send_body("to be mutated", group="g-2")
        event = world.queue.lambda_event(world.queue_url)
        record = event["Records"][1]
        record["body"], record["messageAttributes"] = mutated(rng, *rng.choice(begin))
        delivery = from_lambda(record)
        assert delivery is not None
        message = OutgoingMessage(body=delivery.body, attributes=delivery.attributes)
        if queue._problem(world.queue._queue("standard"), message):
            continue  # SQS would not have accepted it
        try:
            failed = failures(world, event, decoder)
            assert other.sqs_message_id not in failed
            for _ in range(10):
                world.clock.advance(1000)
                failed = failed and failures(world, event, decoder)
            assert not failed, "it comes again and again"
            assert "unexpected failure" not in world.telemetry.events()
        except BaseException as error:
            error.add_note(f"mutation {seed}: {repr(record)[:3000]}")
            raise


def failures(world: Fakes, event: Any, decoder: Decoder | None) -> list[str]:
    answer = world.consumer(decoder=decoder).handle_lambda(event, remaining_seconds=60.0)
    return [item["itemIdentifier"] for item in answer["batchItemFailures"]]


def test_an_unexpected_decoding_error_dead_letters_only_that_message(monkeypatch: pytest.MonkeyPatch) -> None:
    world = Fakes()
    sent, bad = world.send(), world.send_body("bad")
    monkeypatch.setattr(
        "claim_check.consume.acceptance.decode", lambda body: decode(body) if body != "bad" else {}[body]
    )
    assert world.deliver() == []
    assert world.effects(sent) == 1
    assert world.dead_lettered() == [(bad, ErrorCode.INVALID_ENVELOPE)]
    assert "unexpected failure" in world.telemetry.events()


def test_an_unexpected_error_parsing_an_s3_notification_dead_letters_only_that_message(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = IngestWorld()
    monkeypatch.setattr("claim_check.ingest.ingester.parse", lambda body: [] if body != "bad" else {}[body])
    answer = world.ingester().handle([world.delivery(body="good"), world.delivery(body="bad")], remaining_seconds=60.0)
    assert all(outcome.acknowledged for outcome in answer)
    assert [one.message.body for one in world.queue.messages(DLQ)] == ["bad"]
