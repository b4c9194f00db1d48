"""Loads a CSV file of any size into DynamoDB, and keeps a total for the file."""

import os
from dataclasses import dataclass

from claim_check import FileFormat, InvalidPayload, Message, Table, Transaction

EXPORT = FileFormat(separator=",", decimal=".", footer_rows=0)


@dataclass
class Order:
    id: str
    cents: int

    def __post_init__(self) -> None:
        if not self.id:  # or all such orders would overwrite each other
            raise InvalidPayload("the order has no ID")


def handle(message: Message, tx: Transaction) -> None:
    orders_table = Table(os.environ["ORDERS_TABLE"], partition_key="id")
    files_table = Table(os.environ["FILES_TABLE"], partition_key="id")
    tenant = message.tenant_id  # IDs are unique only within a tenant
    file = {"id": f"{tenant}#{message.idempotency_key}"}  # each file has its own counter

    def save(orders: list[Order], tx: Transaction) -> None:
        for order in orders:
            tx.put(orders_table, {"id": f"{tenant}#{order.id}", "cents": order.cents})
        cents = sum(order.cents for order in orders)
        tx.update(files_table, file, "ADD cents :cents", values={":cents": cents})

    orders = message.rows(Order, format=EXPORT, max_rejects=100)  # skipped rows are counted below
    if orders.rejects and len(orders) == 0:
        raise InvalidPayload("every row is invalid")
    loaded = tx.load(orders, save)
    counts = {":loaded": loaded, ":rejected": len(orders.rejects)}
    tx.update(files_table, file, "SET loaded = :loaded, rejected = :rejected", values=counts)
