"""How many of the library's files one call passes through: what a reader has to open to follow it."""

from __future__ import annotations

import json
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import claim_check
from benchmarks import child
from benchmarks.figure import Figure
from benchmarks.pipeline import Pipeline, event, handle, record
from claim_check.aws import wiring
from claim_check.aws.session import Clients, shared
from claim_check.consume.transaction import Table
from claim_check.limits import KIB
from claim_check.settings import IngestSettings

if TYPE_CHECKING:
    from types import FrameType

    from benchmarks.stand import Stand
    from claim_check.consume.transaction import Transaction
    from claim_check.ingest import ObjectChange
    from claim_check.payloads.verified_stream import VerifiedStream

HOW: Final = "the first call after wiring, traced with sys.setprofile in all threads; imports do not count"
LIMITS: Final[Mapping[str, int]] = {"publish a claim": 12, "consume a claim": 16, "apply an S3 event": 16}
_LIBRARY: Final = str(Path(claim_check.__file__).parent)


def measure(stand: Stand) -> Iterator[Figure]:
    """Files of each call beside their limits."""
    found: dict[str, list[str]] = child.run(f"{__name__}:trace", environment=stand.environment())
    for call, limit in LIMITS.items():
        yield Figure.at_most(call, len(found[call]), limit, unit="files", how=f"{HOW}: {', '.join(found[call])}")


def trace() -> dict[str, list[str]]:
    """Names of the files that each call passes through."""
    clients = shared()  # as in a function
    pipeline = Pipeline.make(clients, "files")
    producer, consumer = pipeline.producer(inline="never"), pipeline.consumer()
    published = passed_by(lambda: producer.publish(event(b"x" * KIB, "one")))
    records = pipeline.receive(1)
    consumed = passed_by(lambda: handle(consumer, records))
    return {"publish a claim": published, "consume a claim": consumed, "apply an S3 event": _ingested(clients)}


def passed_by(call: Callable[[], object]) -> list[str]:
    """Files of the library in which a function ran during a call."""
    seen: set[str] = set()

    def watch(frame: FrameType, what: str, _: Any) -> None:  # noqa: ANN401 - Python's own signature
        code = frame.f_code
        if what == "call" and code.co_name != "<module>" and code.co_filename.startswith(_LIBRARY):
            seen.add(str(Path(code.co_filename).relative_to(_LIBRARY)))

    threading.setprofile(watch)
    sys.setprofile(watch)
    try:
        call()
    finally:
        sys.setprofile(None)
        threading.setprofile(None)
    return sorted(seen)


def _ingested(clients: Clients) -> list[str]:
    """Files passed by one notification of a new object, whose content is read and whose row is written."""
    bucket, ledger, key = "bench-files-source", "bench-files-ledger", "in/one.csv"
    clients.s3.create_bucket(Bucket=bucket)
    etag = clients.s3.put_object(Bucket=bucket, Key=key, Body=b"a,b")["ETag"].strip('"')
    for table, keys in {ledger: ("pk", "sk"), "bench-files-catalogue": ("pk",)}.items():
        schema: list[Any] = [{"AttributeName": name, "KeyType": "HASH" if name == "pk" else "RANGE"} for name in keys]
        clients.dynamodb.create_table(
            TableName=table,
            KeySchema=schema,
            AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in keys],
            BillingMode="PAY_PER_REQUEST",
        )
    catalogue = Table("bench-files-catalogue", partition_key="pk")

    def put(change: ObjectChange, stream: VerifiedStream | None, tx: Transaction) -> None:
        tx.put(catalogue, {"pk": change.key.text, "size": len(stream.read(KIB)) if stream else 0})

    def delete(change: ObjectChange, tx: Transaction) -> None:
        tx.delete(catalogue, {"pk": change.key.text})

    settings = IngestSettings(
        name="bench", bucket=bucket, queue_url="https://sqs/0/q", ledger_table=ledger, apply_put="", apply_delete=""
    )
    ingester = wiring.ingester(settings, apply_put=put, apply_delete=delete, clients=clients)
    found = {"key": key, "size": 3, "eTag": etag, "sequencer": "0055AED6DCD90281E5"}
    notification = {
        "eventSource": "aws:s3",
        "eventName": "ObjectCreated:Put",
        "eventTime": "2026-12-01T00:00:00.000Z",
        "s3": {"bucket": {"name": bucket}, "object": found},
    }
    records = [record(json.dumps({"Records": [notification]}), "one")]
    return passed_by(lambda: handle(ingester, records))
