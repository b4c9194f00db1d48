"""Publishes small events with fanferro. This runs in fanferro's own environment, which doesn't have this library."""
# mypy: disable-error-code="import-not-found"

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager

import fanferro

from benchmarks.sides import Round


@contextmanager
def publisher(queue_url: str, events: int, event_bytes: int) -> Iterator[Round]:
    """Provide a round that sends ``events`` documents in batches, and returns the CPU seconds for each."""
    client = fanferro.Client(endpoint_url=os.environ["AWS_ENDPOINT_URL"], provisioning=fanferro.Provisioning.assume())
    queue = client.queue("bench", url=queue_url)

    async def seconds() -> float:
        began = time.process_time()
        await queue.send_batch([{"text": "x" * event_bytes} for _ in range(events)])
        return (time.process_time() - began) / events

    stack = AsyncExitStack()
    with asyncio.Runner() as runner:
        runner.run(stack.enter_async_context(client))
        runner.run(seconds())  # opens the connections
        yield lambda: runner.run(seconds())
        runner.run(stack.aclose())
