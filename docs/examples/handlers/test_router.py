"""A handler for two event types, and its tests."""

from decimal import Decimal

from pydantic import BaseModel, Field

from claim_check import Event, Message, Router, Table, Transaction
from claim_check.testing import run, run_batch

ORDERS = Table("orders", partition_key="id")


class OrderId(BaseModel):
    id: str = Field(min_length=1)  # or all orders without an ID would share one item


class Order(OrderId):
    total: Decimal


router = Router()  # the pipeline's handler is "orders.handler:router"


@router.on("OrderPlaced")
def place(order: Order, message: Message, tx: Transaction) -> None:
    key = {"id": f"{message.tenant_id}#{order.id}"}
    stored = tx.get(ORDERS, key) or key  # the cancellation can arrive first
    tx.put(ORDERS, {**stored, "total": order.total})


@router.on("OrderCanceled")
def cancel(order: OrderId, message: Message, tx: Transaction) -> None:
    key = {"id": f"{message.tenant_id}#{order.id}"}
    stored = tx.get(ORDERS, key) or key
    tx.put(ORDERS, {**stored, "canceled": True})  # final; if it can be undone, compare versions instead


def test_an_order_is_stored() -> None:
    result = run(router, b'{"id": "o-1", "total": 19.99}', event_type="OrderPlaced")
    assert result.rows("orders") == [{"id": "tenant-1#o-1", "total": Decimal("19.99")}]


def test_the_events_can_arrive_in_either_order() -> None:
    placed = Event.json({"id": "o-1", "total": 5}, event_type="OrderPlaced", tenant_id="acme")
    canceled = Event.json({"id": "o-1"}, event_type="OrderCanceled", tenant_id="acme")
    for events in ([placed, canceled], [canceled, placed]):
        assert run_batch(router, events).rows("orders") == [{"id": "acme#o-1", "total": 5, "canceled": True}]


def test_a_route_gets_every_version() -> None:
    event = Event.json({"id": "o-1", "total": 5}, event_type="OrderPlaced", tenant_id="acme", event_version=2)
    assert run_batch(router, [event]).rows("orders") == [{"id": "acme#o-1", "total": 5}]


def test_an_order_with_an_empty_id_is_dead_lettered() -> None:
    for event_type in ("OrderPlaced", "OrderCanceled"):
        assert run(router, b'{"id": "", "total": 5}', event_type=event_type).dead_lettered == "InvalidPayload"


def test_an_order_without_a_total_is_dead_lettered() -> None:
    result = run(router, b'{"id": "o-1"}', event_type="OrderPlaced")
    assert result.dead_lettered == "InvalidPayload"
    assert str(result.error) == "payload: not a valid Order: total: missing"
