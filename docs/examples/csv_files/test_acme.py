"""Tests a sample file."""

from decimal import Decimal
from pathlib import Path

import pytest
from acme.handler import handle

from claim_check.testing import run


def test_a_sample_file(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ORDERS_TABLE", "orders")
    first, second = run(handle, Path(__file__).with_name("orders.csv")).rows("orders")
    assert (first["placed_on"], first["price"]) == ("2026-02-01", Decimal("1250.00"))
    assert second["note"] is None
