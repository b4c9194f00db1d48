"""Measures a worker reading a large payload over several connections, each limited to S3's usual speed."""

from __future__ import annotations

import os
import time
import tracemalloc
from collections.abc import Iterator
from queue import SimpleQueue
from threading import Thread
from typing import TYPE_CHECKING, Final

from benchmarks import child
from benchmarks.backlog import worker_variables
from benchmarks.far_services import CONNECTION_BYTES_PER_SECOND, SQS_SECONDS, far_services
from benchmarks.figure import Figure
from benchmarks.pipeline import claim_record
from claim_check.aws import wiring
from claim_check.aws.session import shared
from claim_check.settings import ConsumerSettings
from claim_check.sharing.permits import read_ahead_bytes
from claim_check.spec.limits import MIB

if TYPE_CHECKING:
    from benchmarks.stand import Stand
    from claim_check import Message

PAYLOAD_BYTES: Final = 200_000_000
ROUNDS: Final = 3
FIRST_BYTE_SECONDS: Final = 0.02


def measure(stand: Stand) -> Iterator[Figure]:
    """Measure the time and memory that a worker needs to read a 200 MB payload over several connections.

    The time is compared with the time that one connection would take. The memory is compared with the worker's memory
    budget for reading ahead.
    """
    stand.say("reading 200 MB")
    bodies = [claim_record("bench", f"{number}", PAYLOAD_BYTES)["body"] for number in range(ROUNDS + 1)]
    with far_services(PAYLOAD_BYTES, s3_seconds=FIRST_BYTE_SECONDS, sqs_seconds=SQS_SECONDS) as endpoint:
        environment = stand.bare_environment() | worker_variables() | {"AWS_ENDPOINT_URL": endpoint}
        seconds, memory = child.run(f"{__name__}:read", environment=environment, bodies=bodies)
    how = (
        "A handler in a worker with default settings streams and verifies the whole payload, which the library fetches "
        f"over several connections. Each connection to S3 starts after {FIRST_BYTE_SECONDS * 1000:g} ms and transfers "
        f"{CONNECTION_BYTES_PER_SECOND / 1e6:g} MB/s. The result is the best of {ROUNDS} reads; the time for one "
        "connection is calculated from that speed."
    )
    ratio = seconds / (PAYLOAD_BYTES / CONNECTION_BYTES_PER_SECOND)
    name = "time for a worker to read 200 MB : one connection"
    yield Figure.at_most(name, round(ratio, 2), 0.35, unit="x", how=how).as_goal()
    name = "memory that a worker allocates to read 200 MB : its budget for reading ahead"
    how = (
        "the peak of Python's allocations, by tracemalloc, during one more read; resident memory would also count "
        "the freed blocks that each thread's malloc arena happens to keep"
    )
    yield Figure.at_most(name, round(memory, 2), 1.5, unit="x", how=how)


def read(bodies: list[str]) -> list[float]:
    """Send each message body to a worker, and measure how long the worker takes to read the message's payload.

    Returns:
        Two numbers. The first is the shortest read time, in seconds. The second is the peak of the memory that
        the last read allocates, divided by the memory that the worker may use for reading ahead.
    """
    durations: SimpleQueue[float] = SimpleQueue()

    def handle(message: Message, _: object) -> None:
        began = time.perf_counter()
        stream = message.open()
        while stream.read(MIB):
            pass
        durations.put(time.perf_counter() - began)

    settings = ConsumerSettings.from_environment(os.environ)
    worker = wiring.worker(settings, handler=handle)
    Thread(target=worker.run, daemon=True).start()

    def seconds_to_read(body: str) -> float:
        shared().sqs.send_message_batch(QueueUrl=settings.queue_url, Entries=[{"Id": "0", "MessageBody": body}])
        return durations.get(timeout=60)

    *timed, traced = bodies  # Tracing slows a read down.
    seconds = min(map(seconds_to_read, timed))
    tracemalloc.start()
    seconds_to_read(traced)
    _, peak = tracemalloc.get_traced_memory()
    return [seconds, peak / read_ahead_bytes(settings)]
