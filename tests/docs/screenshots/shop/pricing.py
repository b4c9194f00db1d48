"""Prices an order. It has two bugs: it doesn't know Swiss francs, and an order that's free has no discount rate."""

from decimal import Decimal
from typing import Any

EUROS = {"EUR": Decimal(1), "GBP": Decimal("1.17"), "USD": Decimal("0.92")}


def total_in_euros(order: dict[str, Any]) -> Decimal:
    total = sum(line["quantity"] * line["cents"] for line in order["lines"])
    return total * EUROS[order["currency"]] / 100


def discount_percent(order: dict[str, Any]) -> int:
    total = sum(line["quantity"] * line["cents"] for line in order["lines"])
    return 100 * order["discount_cents"] // total
