"""Test that an order is committed together with its message."""

import place
import pytest

from claim_check.testing import InMemoryOutbox


def test_an_order_has_one_message(monkeypatch: pytest.MonkeyPatch) -> None:
    outbox = InMemoryOutbox()
    monkeypatch.setattr(place, "outbox", lambda: outbox)
    monkeypatch.setenv("ORDERS_TABLE", "orders")
    assert place.place_order("acme", "o-1", ["tea"]) == "placed"
    assert place.place_order("acme", "o-1", ["tea"]) == "placed before"
    assert outbox.rows("orders") == [{"pk": "acme#o-1", "lines": ["tea"]}]
    assert [message.message_id for message in outbox.staged] == ["OrderPlaced-o-1"]
