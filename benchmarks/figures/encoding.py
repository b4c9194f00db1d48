"""Compares the CPU time to publish 10 MB of JSON from a pydantic model, from dataclasses, and from a dict.

Each document has the same lines of an order, with a `Decimal` price. The other side encodes it in the usual way, with
`model_dump_json` or with ``json.dumps(default=...)``, computes its SHA-256, and calls `put_object` and `send_message`.
Neither side compresses. Each result is the median of alternating rounds.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final

import boto3
from pydantic import BaseModel

from benchmarks import child, pairs
from benchmarks.far_services import far_services
from benchmarks.figures.publish_batch import PRODUCER_SETTINGS, QUEUE
from benchmarks.figures.publish_cpu import PUBLISHING, PUBLISHING_HOW
from claim_check import Event, Producer

if TYPE_CHECKING:
    from benchmarks.figure import Figure
    from benchmarks.stand import Stand

ROUNDS: Final = 5
LINES: Final = 130_000
LIMITS: Final = {"a pydantic model": 3, "dataclasses": 2, "a dict with `Decimal`": 2}


@dataclass
class _Line:
    sku: str
    name: str
    quantity: int
    price: Decimal


class _LineModel(BaseModel):
    sku: str
    name: str
    quantity: int
    price: Decimal


class _Order(BaseModel):
    lines: list[_LineModel]


def measure(stand: Stand) -> Iterator[Figure]:
    """Publish each kind of document with this library and with boto3."""
    with far_services(s3_seconds=0, other_seconds=0) as endpoint:
        environment = stand.bare_environment() | PRODUCER_SETTINGS | {"AWS_ENDPOINT_URL": endpoint}
        results = child.run(f"{__name__}:cpu_seconds", environment=environment)
    for (kind, limit), seconds in zip(LIMITS.items(), results, strict=True):
        yield pairs.figure(f"10 MB from {kind}", seconds, PUBLISHING, how=PUBLISHING_HOW, limit=limit)


def cpu_seconds() -> list[list[float]]:
    """Return the CPU seconds of both sides for each kind of document, in the order of `LIMITS`."""
    producer = Producer.from_environment()
    s3, sqs = boto3.client("s3"), boto3.client("sqs")
    lines: list[Any] = [
        {"sku": f"SKU-{number:07}", "name": "Stainless kettle", "quantity": number % 9, "price": Decimal(number) / 100}
        for number in range(LINES)
    ]

    def compare(document: Any, encode: Callable[[Any], str]) -> list[float]:
        def plain() -> None:
            content = encode(document).encode()
            s3.put_object(Bucket="bench", Key="order", Body=content)
            pointer = {"key": "order", "sha256": hashlib.sha256(content).hexdigest()}
            sqs.send_message(QueueUrl=QUEUE, MessageBody=json.dumps(pointer))

        def ours() -> None:
            producer.publish(Event.json(document, tenant_id="bench", event_type="Measured"))

        return pairs.cpu_seconds(ours, plain, rounds=ROUNDS)

    return [
        compare(_Order(lines=lines), _Order.model_dump_json),
        compare({"lines": [_Line(**line) for line in lines]}, _dumps),
        compare({"lines": lines}, _dumps),
    ]


def _dumps(document: object) -> str:
    return json.dumps(
        document, separators=(",", ":"), default=lambda it: str(it) if isinstance(it, Decimal) else vars(it)
    )
