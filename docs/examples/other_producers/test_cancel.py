"""A handler that reads the subject of a CloudEvent, and its test."""

from claim_check import Message, Table, Transaction
from claim_check.testing import run

CANCELLATIONS = Table("cancellations", partition_key="pk")


def cancel(message: Message, tx: Transaction) -> None:
    order = message.attributes["subject"]
    tx.put(CANCELLATIONS, {"pk": f"{message.tenant_id}#{order}"})


def test_the_order_is_the_subject() -> None:
    result = run(cancel, tenant_id="acme", attributes={"subject": "order-7"})
    assert result.rows("cancellations") == [{"pk": "acme#order-7"}]
