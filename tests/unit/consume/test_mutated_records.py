"""Mutated Lambda events: no record is acknowledged wrongly, and nothing but MalformedBatch escapes."""

from __future__ import annotations

import random
from typing import Any

import pytest

from claim_check.errors import MalformedBatch
from claim_check.messages.delivery import MessageAttribute
from tests.support.effort import effort
from tests.support.harness import BUCKET, EVENT_TYPE, Fakes
from tests.support.mutations import (
    KINDS,
    acknowledged_rightly,
    effects_are_true,
    envelopes_of,
)

pytestmark = pytest.mark.slow

MUTATIONS = effort(100_000, sample=300)
PARTS = effort(8, sample=1)
SECONDS = 60.0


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


@pytest.mark.parametrize("part", range(PARTS))
def test_no_mutated_record_is_wrongly_acknowledged_or_raises_an_unexpected_error(part: int) -> None:
    """Any bytes as body, a record that is no record, attributes of unknown types."""
    for seed in range(part, MUTATIONS, PARTS):
        rng = random.Random(seed)
        world = make_world(rng)
        event: Any = world.queue.lambda_event(world.queue_url)
        for _ in range(rng.randrange(1, 4)):
            try:
                event = rng.choice(KINDS)(rng, event)
            except (AttributeError, IndexError, KeyError, TypeError):
                break  # nothing is left that could be mutated further
        try:
            check(world, event)
        except BaseException as error:
            error.add_note(f"mutation {seed}: {repr(event)[:3000]}")
            raise


def check(world: Fakes, event: Any) -> None:
    """Hand the event over; the answer is right for every record of it."""
    try:
        answer = world.consumer().handle_lambda(event, remaining_seconds=SECONDS)
    except MalformedBatch:
        assert world.calls() == [], "a batch is refused before any side effect"
        return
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
    assert {bucket for bucket, _ in world.objects.objects} <= {BUCKET}
