"""Measures how much S3 storage ``compression="gzip"`` saves.

`PayloadStore` writes 2 MB of compact JSON. The page shows generated orders with random UUIDs, times, addresses, and
amounts. The other payload consists of operations and shapes from botocore's description of EC2's API.
"""

from __future__ import annotations

import gzip
import json
import random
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

LIMIT: Final = 0.2
PAYLOAD_BYTES: Final = 2_000_000

_BUCKET: Final = "bench"
_TOPIC: Final = Topic(Section.COST, "Compressed vs. uncompressed JSON", "Uncompressed", ours="With gzip")
_CITIES: Final = ("Berlin", "Lyon", "Porto", "Leeds", "Turin", "Gdansk", "Utrecht", "Malmo", "Graz", "Bilbao")
_WORDS: Final = ("steel", "oak", "cable", "lamp", "shelf", "filter", "blue", "compact", "outdoor", "set", "mount")


def measure(stand: Stand) -> Iterator[Figure]:
    """Store each payload with compression."""
    stand.say("compressing payloads")
    how = "The payload consists of generated orders."
    for name, content in {"orders": _orders(), "documents": _documents()}.items():
        row = Row("Size in S3", Unit.MEGABYTES, _stored_bytes(content) / 1e6, len(content) / 1e6)
        figure = Figure.at_most(f"bytes in S3 with gzip : JSON {name}", round(row.ratio, 3), LIMIT, unit="x", how=how)
        yield figure.on_page(_TOPIC, row) if name == "orders" else figure


def _stored_bytes(content: bytes) -> int:
    objects = InMemoryObjects()
    claim = PayloadStore(_BUCKET, objects=objects, compression="gzip").put(content)
    return len(objects.content(_BUCKET, claim.key) or content)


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
