"""Measures the log volume and the CPU time of publishing small events, compared with boto3 and fanferro.

Each side encodes 2,000 JSON documents of 200 bytes and sends them ten at a time. `publish_batch` also validates each
event and wraps it in an envelope, while the others send the bare documents. Each result is the median of alternating
rounds.
"""

from __future__ import annotations

import json
import subprocess
import sys
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final

import boto3

from benchmarks import child, pairs
from benchmarks.far_services import SQS_SECONDS, far_services
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.figures import fanferro
from benchmarks.figures.publish_batch import LIBRARIES, LIBRARIES_HOW, PRODUCER_SETTINGS, QUEUE, THREADS, publish_all
from benchmarks.page_rows import Row, Section, Topic, Unit
from benchmarks.pipeline import small_event
from benchmarks.sides import Round, Side, median_seconds
from claim_check import Producer, handlers
from claim_check.spec.limits import SQS_MAX_BATCH_ENTRIES

if TYPE_CHECKING:
    from benchmarks.stand import Stand

ROUNDS: Final = 7
EVENTS: Final = 2000
EVENT_BYTES: Final = 200
CALLS: Final = 100

PUBLISHING: Final = Topic(Section.PUBLISHING, "Events vs. plain boto3", "boto3")
PUBLISHING_HOW: Final = "CPU time to encode and send JSON."


def measure(stand: Stand) -> Iterator[Figure]:
    """Measure the log output per ``publish`` call, and the CPU time per small event in ``publish_batch``.

    Log output is measured in a long-running service and in a `ProducerFunction`. CPU time is compared with that of
    plain boto3 and of fanferro.
    """
    with far_services(sqs_seconds=SQS_SECONDS) as endpoint:
        environment = stand.bare_environment() | PRODUCER_SETTINGS | {"AWS_ENDPOINT_URL": endpoint}
        how = f"All that a process writes for {CALLS} calls in a row, metrics included"
        written = _kilobytes_per_call("publish_in_a_loop", environment)
        yield Figure.at_most("logs per publish() in a service", written, 0.1, unit="kB", how=how)
        how = "One event for each invocation, whose metrics cannot wait for the next; without Lambda's own lines"
        written = _kilobytes_per_call("invoke_in_a_loop", environment | {"AWS_LAMBDA_FUNCTION_NAME": "bench"})
        yield Figure.at_most("logs per publish() in a ProducerFunction", written, 0.1, unit="kB", how=how).as_goal()
        stand.say("boto3")
        seconds = child.run(f"{__name__}:beside_boto3", environment=environment)
        yield pairs.figure(f"{EVENTS:,} small events", seconds, PUBLISHING, how=PUBLISHING_HOW)
        stand.say("fanferro")
        yield _beside_fanferro(stand, environment)


def _kilobytes_per_call(function: str, environment: dict[str, str]) -> float:
    command = [sys.executable, "-c", f"import {__name__} as module; module.{function}()"]
    done = subprocess.run(command, env=environment, cwd=child.ROOT, capture_output=True, check=False, timeout=60)  # noqa: S603 - runs this project's code
    if done.returncode != 0:
        raise BenchmarkError(f"{function} failed:\n{done.stderr.decode()}")
    return round(len(done.stdout + done.stderr) / CALLS / 1000, 3)


def publish_in_a_loop() -> None:
    """Publish events one at a time, as a long-running service would."""
    producer = Producer.from_environment()
    for _ in range(CALLS):
        producer.publish(small_event(1000, str(uuid.uuid4())))


def invoke_in_a_loop() -> None:
    """Invoke a `ProducerFunction`'s entry point repeatedly, with one event each time."""
    for _ in range(CALLS):
        context: Any = SimpleNamespace(aws_request_id=str(uuid.uuid4()))
        handlers.producer({"tenantId": "bench", "eventType": "Measured", "payload": {"text": "x" * 1000}}, context)


def _beside_fanferro(stand: Stand, environment: dict[str, str]) -> Figure:
    work = {"queue_url": QUEUE, "events": EVENTS, "event_bytes": EVENT_BYTES}
    our_side = Side(f"{__name__}:publisher", environment, {})
    their_side = Side("benchmarks.fanferro_producer:publisher", environment, work, python=fanferro.install(stand))
    ours, theirs = median_seconds([our_side, their_side], ROUNDS)
    row = Row("A small event, fanferro", Unit.MICROSECONDS, ours * 1e6, theirs * 1e6)
    name = "CPU for a small event in `publish_batch` : fanferro"
    return Figure.at_most(name, round(row.ratio, 2), 3, unit="x", how=LIBRARIES_HOW).on_page(LIBRARIES, row)


@contextmanager
def publisher() -> Iterator[Round]:
    """Provide a round that publishes the events with this library, and returns the CPU seconds for each."""
    publish = partial(_publish_events, Producer.from_environment())
    publish()  # opens the connections
    yield lambda: pairs.timed(publish)() / EVENTS


def _publish_events(producer: Producer) -> None:
    publish_all(producer, [small_event(EVENT_BYTES, str(number)) for number in range(EVENTS)])


def beside_boto3() -> list[float]:
    """Return the CPU seconds to create and send the events, for this library and for boto3."""
    ours = partial(_publish_events, Producer.from_environment())
    sqs = boto3.client("sqs")

    def send_batch(first: int) -> None:
        entries: list[Any] = [
            {"Id": str(number), "MessageBody": json.dumps({"text": "x" * EVENT_BYTES})}
            for number in range(first, first + SQS_MAX_BATCH_ENTRIES)
        ]
        if sqs.send_message_batch(QueueUrl=QUEUE, Entries=entries).get("Failed"):
            raise BenchmarkError("not every message was sent")

    def plain() -> None:
        with ThreadPoolExecutor(THREADS) as pool:
            list(pool.map(send_batch, range(0, EVENTS, SQS_MAX_BATCH_ENTRIES)))

    return pairs.cpu_seconds(ours, plain, rounds=ROUNDS)
