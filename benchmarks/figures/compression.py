"""Measures how much S3 storage ``compression="gzip"`` saves, and how much CPU time it costs."""

from __future__ import annotations

import gzip
import json
import os
import random
import time
import uuid
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import botocore

from benchmarks.figure import Figure
from benchmarks.page_rows import Row, Section, Topic, Unit
from claim_check.payloads import PayloadStore
from claim_check.testing import InMemoryObjects

if TYPE_CHECKING:
    from benchmarks.stand import Stand
    from claim_check.spec.wire_format import Compression

LIMIT: Final = 0.2
PAYLOAD_BYTES: Final = 2_000_000
ROUNDS: Final = 7

_BUCKET: Final = "bench"
_TOPIC: Final = Topic(Section.COST, "Compressed vs. uncompressed JSON", "Uncompressed", ours="With gzip")
_CITIES: Final = ("Berlin", "Lyon", "Porto", "Leeds", "Turin", "Gdansk", "Utrecht", "Malmo", "Graz", "Bilbao")
_WORDS: Final = ("steel", "oak", "cable", "lamp", "shelf", "filter", "blue", "compact", "outdoor", "set", "mount")


def measure(stand: Stand) -> Iterator[Figure]:
    """Store and read each payload with and without compression."""
    stand.say("compressing payloads")
    orders = _orders()
    for name, content, what in (
        ("2 MB of JSON orders", orders, "generated orders with random UUIDs, times, addresses, and amounts"),
        ("2 MB of JSON documents", _documents(), "operations and shapes from the description of EC2's API in botocore"),
    ):
        how = f"`PayloadStore` writes the object, and compresses it with `isal`. The payload is compact JSON: {what}."
        row = Row("Size in S3", Unit.MEGABYTES, _stored_bytes(content) / 1e6, len(content) / 1e6)
        figure = Figure.at_most(f"bytes in S3 with gzip : {name}", round(row.ratio, 3), LIMIT, unit="x", how=how)
        yield figure.on_page(_TOPIC, row) if content is orders else figure
    how = f"CPU with gzip less CPU without, on a store in memory; the least of {ROUNDS} rounds."
    put, read = _added_milliseconds(orders)
    yield Figure.noted("CPU that compression adds to publishing 2 MB of JSON", put, unit="ms", how=how)
    yield Figure.noted("CPU that compression adds to reading 2 MB of JSON", read, unit="ms", how=how)
    put, _ = _added_milliseconds(os.urandom(PAYLOAD_BYTES))
    yield Figure.noted("CPU that compression adds to publishing 2 MB that do not shrink", put, unit="ms", how=how)


def _stored_bytes(content: bytes) -> int:
    objects = InMemoryObjects()
    claim = PayloadStore(_BUCKET, objects=objects, compression="gzip").put(content)
    return len(objects.content(_BUCKET, claim.key) or content)


def _added_milliseconds(content: bytes) -> tuple[float, float]:
    """Return the CPU milliseconds that compression adds to storing ``content``, and to reading it."""
    plain = [_seconds(content, None) for _ in range(ROUNDS)]
    compressed = [_seconds(content, "gzip") for _ in range(ROUNDS)]

    def added(step: int) -> float:
        return round(1000 * (min(seconds[step] for seconds in compressed) - min(seconds[step] for seconds in plain)), 1)

    return added(0), added(1)


def _seconds(content: bytes, compression: Compression | None) -> tuple[float, float]:
    store = PayloadStore(_BUCKET, objects=InMemoryObjects(), compression=compression)
    began = time.process_time()
    claim = store.put(content)
    written = time.process_time()
    with store.open(claim) as stream:
        stream.read()
    return written - began, time.process_time() - written


def _array(items: Iterator[Any]) -> bytes:
    """Return a compact JSON array with enough items to reach `PAYLOAD_BYTES`."""
    texts: list[bytes] = []
    size = 0
    while size < PAYLOAD_BYTES:
        texts.append(json.dumps(next(items), separators=(",", ":")).encode())
        size += len(texts[-1]) + 1
    return b"[" + b",".join(texts) + b"]"


def _documents() -> bytes:
    file = max((Path(botocore.__file__).parent / "data" / "ec2").glob("*/service-2.json.gz"))
    service = json.loads(gzip.decompress(file.read_bytes()))
    return _array(iter([*service["operations"].items(), *service["shapes"].items()]))


def _orders() -> bytes:
    chance = random.Random(0)  # noqa: S311 - seeded, so that every run gets the same orders
    products = [
        {"sku": f"SKU-{chance.randrange(10**6):06}", "name": " ".join(chance.sample(_WORDS, 3))}
        | {"unitPrice": chance.randrange(100, 20_000) / 100}
        for _ in range(200)
    ]

    def order() -> dict[str, Any]:
        placed = datetime(2026, 7, 6, tzinfo=UTC) + timedelta(seconds=chance.randrange(86_400))
        customer = chance.randrange(10**6)
        ordered = chance.sample(products, chance.randint(1, 6))
        return {
            "orderId": str(uuid.UUID(int=chance.getrandbits(128), version=4)),
            "placedAt": placed.isoformat(),
            "status": chance.choice(("placed", "paid", "shipped", "delivered")),
            "customer": {"id": customer, "email": f"customer{customer}@example.com"},
            "shippingAddress": {"city": chance.choice(_CITIES), "postalCode": f"{chance.randrange(10**5):05}"},
            "currency": "EUR",
            "lines": [product | {"quantity": chance.randint(1, 5)} for product in ordered],
        }

    return _array(iter(order, None))
