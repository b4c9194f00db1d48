"""A producer for an in-memory FIFO queue."""

import itertools
from typing import Any

from claim_check.payloads.writer import PayloadWriter
from claim_check.publish.producer import Producer
from tests.support.harness import (
    BUCKET,
    Fakes,
)
from tests.support.producers import make_producer

QUEUE_SECONDS = 1080
"""The visibility timeout for a function with a three-minute timeout: 6 x 180 s."""


def producer(world: Fakes, **options: Any) -> Producer:
    """Create a producer, as a cold start would."""
    store = PayloadWriter(world.objects, bucket=BUCKET, before_send_seconds=3600, runtime=world.clock.runtime())
    numbers = itertools.count()
    return make_producer(
        store,
        world.queue,
        queue_url=world.queue_url,
        runtime=world.clock.runtime(telemetry=world.telemetry, new_id=lambda: f"drawn-{next(numbers)}"),
        **({"parallel": 1} | options),
    )
