"""A handler, and the test that runs it on an exported message."""

from claim_check import Message, Table, Transaction
from claim_check.testing import run_exported

ORDERS = Table("orders", partition_key="pk")


def handle(message: Message, tx: Transaction) -> None:
    tx.put(ORDERS, {"pk": f"{message.tenant_id}#{message.idempotency_key}", "price": message.json()["price"]})


def test_the_order_that_failed() -> None:
    run_exported(handle, "exports/order-17")
