"""Tests the indexer with a fake search service."""

from typing import Any
from unittest.mock import patch

from search.handler import OrderPlaced, handle

from claim_check import Event
from claim_check.testing import run_batch


def reject_blank_customers(documents: list[dict[str, Any]]) -> list[int]:
    return [200 if document["customer"] else 400 for document in documents]


def test_only_the_rejected_order_is_dead_lettered() -> None:
    orders = [OrderPlaced(id="o-1", customer="Amara"), OrderPlaced(id="o-2", customer="")]
    with patch("search.handler.put_documents", reject_blank_customers):
        result = run_batch(handle, orders, batch_size=50)
    assert result.dead_letters == {"event-2": "HandlerFailed"}


def test_two_tenants_orders_with_one_id_are_kept_apart() -> None:
    order = OrderPlaced(id="o-1", customer="Amara")
    events = [Event.json(order, event_type="OrderPlaced", tenant_id=tenant) for tenant in ("acme", "globex")]
    with patch("search.handler.put_documents", side_effect=reject_blank_customers) as put:
        run_batch(handle, events, batch_size=50)
    assert {document["id"] for call in put.call_args_list for document in call.args[0]} == {"acme#o-1", "globex#o-1"}
