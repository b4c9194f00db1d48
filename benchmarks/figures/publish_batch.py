"""Compares how fast this library and Amazon's Extended Client publish large payloads.

Each side reads and publishes 200 files of 256 KiB on ten threads. This library gets a generator of events with `Path`
payloads, as in the publishing guide. Each result is the best of alternating rounds.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import boto3

from benchmarks import child
from benchmarks.far_services import SQS_SECONDS, far_services
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.page_rows import Row, Section, Topic, Unit
from benchmarks.pipeline import event
from claim_check import Producer, PublishError
from claim_check.spec.limits import DAY_SECONDS, KIB

if TYPE_CHECKING:
    from benchmarks.stand import Stand
    from claim_check import Event

ROUNDS: Final = 4
PAYLOAD_BYTES: Final = 256 * KIB
EVENTS: Final = 200
THREADS: Final = 10
"""The number of threads that a producer uses by default."""

QUEUE: Final = "https://sqs.us-east-1.amazonaws.com/000000000000/bench"
LIBRARIES: Final = Topic(Section.PUBLISHING, "Batches vs. other libraries", "Other library")
LIBRARIES_HOW: Final = "The first row shows files per second, and the second shows CPU time."
_BUCKET: Final = "bench"
PRODUCER_SETTINGS: Final = {
    "CLAIM_CHECK_BUCKET": _BUCKET,
    "CLAIM_CHECK_QUEUE_URL": QUEUE,
    "CLAIM_CHECK_BEFORE_SEND_SECONDS": str(DAY_SECONDS),
    "CLAIM_CHECK_SERVICE": "Invoices/invoices-producer",
}


def measure(stand: Stand) -> Iterator[Figure]:
    """Compare how many large payloads this library and Amazon's Extended Client each publish per second."""
    folder = stand.folder / "batch"
    folder.mkdir()
    for number in range(EVENTS):
        (folder / str(number)).write_bytes(b"x" * PAYLOAD_BYTES)
    with far_services(sqs_seconds=SQS_SECONDS) as endpoint:
        environment = stand.bare_environment() | PRODUCER_SETTINGS | {"AWS_ENDPOINT_URL": endpoint}
        ours, theirs = child.run(f"{__name__}:rates", environment=environment, folder=str(folder))
    row = Row("Files of 256 KiB, Extended Client", Unit.RATE, ours, theirs)
    name = "large payloads published per second : Extended Client"
    yield Figure.noted(name, round(row.ratio, 2), unit="x", how=LIBRARIES_HOW).on_page(LIBRARIES, row)


def rates(folder: str) -> list[float]:
    """Return the payloads published per second by this library, and by the Extended Client."""
    producer = Producer.from_environment()
    extended = _extended_client()
    paths = sorted(Path(folder).iterdir())

    def ours() -> None:
        publish_all(producer, (event(path, path.name) for path in paths))

    def send(path: Path) -> None:
        extended.send_message(QueueUrl=QUEUE, MessageBody=path.read_text(encoding="utf-8"))

    def theirs() -> None:
        with ThreadPoolExecutor(THREADS) as pool:
            list(pool.map(send, paths))

    rounds = [(_seconds(ours), _seconds(theirs)) for _ in range(ROUNDS)]
    return [EVENTS / min(side) for side in zip(*rounds, strict=True)]


def publish_all(producer: Producer, events: Iterable[Event]) -> None:
    """Publish a batch, and raise `BenchmarkError` if any event fails."""
    try:
        producer.publish_batch(events)
    except PublishError as error:
        raise BenchmarkError(str(error)) from error


def _seconds(work: Callable[[], None]) -> float:
    began = time.perf_counter()
    work()
    return time.perf_counter() - began


def _extended_client() -> Any:
    """Create Amazon's client. Importing it patches boto3 for the whole process, so create the `Producer` first."""
    try:
        import sqs_extended_client  # noqa: F401 - imported for its side effect
    except ImportError as error:
        raise BenchmarkError("amazon-sqs-extended-client is missing; `make setup` installs it.") from error
    client: Any = boto3.client("sqs")
    client.large_payload_support = _BUCKET
    client.always_through_s3 = True
    return client
