"""Checks the exact number of AWS requests for each step, and of round trips to a PostgreSQL inbox."""

import os
import threading
from collections import Counter
from collections.abc import Iterator, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from benchmarks import child, large_tables
from benchmarks.far_database import FarDatabase
from benchmarks.figure import Figure, Tally
from benchmarks.figures.peers import lambda_environment
from benchmarks.pipeline import VISIBILITY_SECONDS, Pipeline, event, handle, inline_record, small_event
from claim_check.aws import wiring
from claim_check.aws.session import Clients
from claim_check.settings import ConsumerSettings
from claim_check.spec.limits import KIB, SQS_MAX_BATCH_ENTRIES

if TYPE_CHECKING:
    from benchmarks.stand import Stand

HOW: Final = "HTTP requests of the clients of boto3 to the emulator, retries included, with the deployed settings"
TEN: Final = SQS_MAX_BATCH_ENTRIES
CLAIM_BYTES: Final = 100 * KIB
INLINE_BYTES: Final = 1 * KIB

_INVOCATION: Final = {"ChangeMessageVisibilityBatch": 1}
_INBOX: Final = {"UpdateItem": 1, "TransactWriteItems": 1} | _INVOCATION
_CLAIM: Final = {"GetObject": 1} | _INBOX
EXPECTED: Final[Mapping[str, Mapping[str, int]]] = {
    "publish ten claims in a batch": {"PutObject": TEN, "SendMessageBatch": 1},
    "consume ten claims on threads": dict.fromkeys(_CLAIM, TEN) | _INVOCATION,
    "consume a claim": _CLAIM,
    "consume a duplicate": {"UpdateItem": 1} | _INVOCATION,
    "consume inline": _INBOX,
    "consume a claim of a new tenant, isolated": {"AssumeRole": 1} | _CLAIM,
}


class RequestCounter:
    """Counts the HTTP requests that a set of clients sends, by operation."""

    def __init__(self, clients: Clients) -> None:
        self._counts: Counter[str] = Counter()
        self._lock = threading.Lock()
        for client in (clients.s3, clients.sqs, clients.dynamodb, clients.client("sts")):
            client.meta.events.register("before-send", self._count)

    def _count(self, event_name: str, **_: Any) -> None:
        with self._lock:
            self._counts[event_name.rpartition(".")[2]] += 1

    def take(self) -> dict[str, int]:
        """Return the requests sent since the last call, and reset the count."""
        with self._lock:
            counts = dict(self._counts)
            self._counts = Counter()
        return counts


def measure(stand: Stand) -> Iterator[Figure]:
    """Count the AWS requests in each publishing or consuming scenario, and yield one benchmark result per scenario.

    A result passes only if the request counts are exactly those in `EXPECTED`.
    """
    requests: dict[str, dict[str, int]] = child.run(f"{__name__}:count", environment=stand.environment())
    for step, expected in EXPECTED.items():
        yield Figure.exactly(step, as_text(requests[step]), as_text(expected), unit=Tally.REQUESTS, how=HOW)
    with stand.stand_ins() as variables:
        url = large_tables.new_url(stand.postgres.url)
        trips = child.run(f"{__name__}:round_trips", environment=lambda_environment(stand) | variables, url=url)
    how = "The lease, BEGIN, the handler's one statement, and the commit, counted between client and server"
    yield Figure.exactly("consume inline, with PostgreSQL", trips, 4, unit=Tally.ROUND_TRIPS, how=how)


def as_text(counts: Mapping[str, int]) -> str:
    """Format request counts as text, such as ``10 PutObject + 1 SendMessageBatch``."""
    return " + ".join(f"{count} {name}" for name, count in sorted(counts.items()))


def count() -> dict[str, dict[str, int]]:
    """Count the AWS requests of each publishing and consuming scenario, such as "consume a duplicate"."""
    clients = Clients()
    pipeline = Pipeline.make(clients, "requests")
    publisher = pipeline.producer()
    # A new consumer for each step: after a quick invocation, the visibility call would depend on the time.
    consumer = partial(pipeline.consumer, visibility_seconds=VISIBILITY_SECONDS)
    counter = RequestCounter(clients)
    claim = bytes(CLAIM_BYTES)
    requests: dict[str, dict[str, int]] = {}

    publisher.publish_batch([event(claim, f"claim-{number}") for number in range(TEN)])
    requests["publish ten claims in a batch"] = counter.take()
    handle(consumer(threads=True), received(pipeline, counter, TEN))
    requests["consume ten claims on threads"] = counter.take()

    publisher.publish(event(claim, "claim"))
    (record,) = received(pipeline, counter, 1)
    handle(consumer(), [record])
    requests["consume a claim"] = counter.take()
    handle(consumer(), [record | {"messageId": "another-delivery"}])
    requests["consume a duplicate"] = counter.take()

    publisher.publish(small_event(INLINE_BYTES, "inline"))
    handle(consumer(), received(pipeline, counter, 1))
    requests["consume inline"] = counter.take()

    role = "arn:aws:iam::000000000000:role/payloads"
    publisher.publish(event(claim, "isolated"))
    handle(consumer(payload_role=role), received(pipeline, counter, 1))
    requests["consume a claim of a new tenant, isolated"] = counter.take()
    return requests


def round_trips(url: str) -> int:
    """Count the round trips to PostgreSQL for one message, after another has opened the connection."""
    with FarDatabase(url) as far:
        settings = ConsumerSettings.from_environment(os.environ | {"CLAIM_CHECK_INBOX_TABLE": far.url})
        consumer = wiring.consumer(settings, handler=lambda _, tx: tx.connection.execute("SELECT 1").close())
        handle(consumer, [inline_record("first", KIB)])
        before = far.round_trips
        handle(consumer, [inline_record("second", KIB)])
        return far.round_trips - before


def received(pipeline: Pipeline, counter: RequestCounter, number: int) -> list[dict[str, Any]]:
    """Receive messages as Lambda would, without counting the requests that this takes."""
    records = pipeline.receive(number)
    counter.take()
    return records
