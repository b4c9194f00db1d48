"""Marks an order as overdue if it hasn't been paid 24 hours after it was placed."""

import os
from contextlib import suppress
from datetime import timedelta
from functools import cache

from pydantic import AwareDatetime, BaseModel

from claim_check import AlreadyStaged, Event, Message, Router, Table, Transaction
from claim_check.outbox import Outbox

router = Router()


class Order(BaseModel):
    id: str


class OrderPlaced(Order):
    placed_at: AwareDatetime


@cache
def outbox() -> Outbox:  # a function, so that a test can import this module and replace it
    return Outbox.from_environment()


def payments() -> Table:
    return Table(os.environ["PAYMENTS_TABLE"], partition_key="pk")


@router.on("OrderPlaced")
def place(order: OrderPlaced, message: Message, tx: Transaction) -> None:
    reminder = Event.json(
        {"id": order.id},
        event_type="PaymentDue",
        tenant_id=message.tenant_id,
        message_id=f"due-{order.id}",  # its own ID, and the same on every attempt
    )
    with suppress(AlreadyStaged):
        outbox().stage(reminder, tx, deliver_at=order.placed_at + timedelta(hours=24))


@router.on("OrderPaid")
def pay(order: Order, message: Message, tx: Transaction) -> None:
    tx.put(payments(), {"pk": f"{message.tenant_id}#{order.id}", "status": "paid"})


@router.on("PaymentDue")
def remind(order: Order, message: Message, tx: Transaction) -> None:
    key = {"pk": f"{message.tenant_id}#{order.id}"}
    if tx.get(payments(), key) is None:  # the customer hasn't paid in the meantime
        tx.put(payments(), {**key, "status": "overdue"})
