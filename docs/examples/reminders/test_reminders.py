"""Tests a handler that stages a delayed event, and the handler of that event."""

from datetime import UTC, datetime, timedelta

import pytest
from payments import handler

from claim_check import Event
from claim_check.testing import InMemoryOutbox, run, run_batch


def test_an_unpaid_order_is_overdue_after_a_day(monkeypatch: pytest.MonkeyPatch) -> None:
    outbox = InMemoryOutbox(max_delay=timedelta(days=7))
    monkeypatch.setattr(handler, "outbox", lambda: outbox)
    monkeypatch.setenv("PAYMENTS_TABLE", "payments")
    order = handler.OrderPlaced(id="o-1", placed_at=datetime.now(UTC))

    placed = run(handler.router, order, tenant_id="acme")
    assert placed.deliver_at == {"due-o-1": order.placed_at + timedelta(hours=24)}

    reminded = run_batch(handler.router, placed.staged)
    assert reminded.rows("payments") == [{"pk": "acme#o-1", "status": "overdue"}]


def test_only_an_unpaid_order_becomes_overdue(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PAYMENTS_TABLE", "payments")
    history = [("OrderPaid", "o-1"), ("PaymentDue", "o-1"), ("PaymentDue", "o-2")]
    events = [Event.json({"id": order}, event_type=kind, tenant_id="acme") for kind, order in history]
    rows = run_batch(handler.router, events).rows("payments")
    assert rows == [{"pk": "acme#o-1", "status": "paid"}, {"pk": "acme#o-2", "status": "overdue"}]
