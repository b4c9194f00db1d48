"""Generates JSON orders with random IDs, times, amounts, and names, so that they compress like real data."""

import json
import random
import uuid
from datetime import UTC, datetime
from typing import Any, Final

from claim_check import Event

_FIRST_NAMES: Final = ("Amara", "Bjorn", "Chiara", "Dmitri", "Elena", "Farid", "Grace", "Hiroshi", "Ingrid", "Joaquin")
_LAST_NAMES: Final = ("Okafor", "Lindqvist", "Moretti", "Petrov", "Alvarez", "Haddad", "Whitfield", "Tanaka", "Dubois")
_PLACES: Final = ("Portland", "Richmond", "Madison", "Savannah", "Boulder", "Oakwood", "Lakeview", "Fairmont")
_QUALITIES: Final = ("Stainless", "Wireless", "Organic", "Foldable", "Ceramic", "Waterproof", "Bamboo", "Insulated")
_PRODUCTS: Final = ("kettle", "keyboard", "backpack", "desk lamp", "frying pan", "rain jacket", "notebook", "speaker")


def order_json(size: int, seed: int) -> bytes:
    """Return a JSON order of exactly ``size`` bytes, which must be at least 600.

    The order has as many items as fit. Random digits in its ``reference`` field fill the remaining bytes.
    """
    chance = random.Random(seed)  # noqa: S311 - seeded, so that every run gets the same documents
    order = _order(chance)
    length = len(_dump(order)) - 1  # the first item has no comma
    while length + len(_dump(item := _item(chance))) < size:
        order["items"].append(item)
        length += len(_dump(item)) + 1
    missing = size - len(_dump(order))
    order["reference"] = "".join(chance.choices("0123456789", k=missing))
    return _dump(order)


def order_event(size: int, seed: int, *, group_id: str | None = None) -> Event:
    """Return a realistic event for an `order_json` payload, with UUIDs as its IDs and a timestamp."""
    return Event(
        tenant_id="tenant-4711",
        event_type="OrderPlaced",
        payload=order_json(size, seed),
        content_type="application/json",
        correlation_id=str(uuid.uuid4()),
        occurred_at=datetime.now(UTC),
        group_id=group_id,
    )


def _dump(document: object) -> bytes:
    return json.dumps(document, separators=(",", ":")).encode()


def _order(chance: random.Random) -> dict[str, Any]:
    first = chance.choice(_FIRST_NAMES)
    last = chance.choice(_LAST_NAMES)
    return {
        "orderId": str(uuid.UUID(int=chance.getrandbits(128), version=4)),
        "placedAt": datetime.fromtimestamp(chance.randrange(1_790_000_000, 1_800_000_000), UTC).isoformat(),
        "status": "confirmed",
        "customer": {
            "id": str(uuid.UUID(int=chance.getrandbits(128), version=4)),
            "name": f"{first} {last}",
            "email": f"{first}.{last}@mail.example".lower(),
        },
        "shippingAddress": {
            "street": f"{chance.randrange(1, 2000)} {chance.choice(_PLACES)} Avenue",
            "city": chance.choice(_PLACES),
            "postalCode": str(chance.randrange(10_000, 100_000)),
            "country": "US",
        },
        "payment": {"method": "card", "amount": chance.randrange(1000, 90_000) / 100, "currency": "USD"},
        "items": [],
        "reference": "",
    }


def _item(chance: random.Random) -> dict[str, Any]:
    return {
        "sku": f"SKU-{chance.randrange(10**6):06}",
        "name": f"{chance.choice(_QUALITIES)} {chance.choice(_PRODUCTS)}",
        "quantity": chance.randrange(1, 6),
        "unitPrice": chance.randrange(199, 20_000) / 100,
    }
