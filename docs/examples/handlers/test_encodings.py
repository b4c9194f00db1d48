"""Reads files from partners who send windows-1252 and from those who send UTF-8."""

from claim_check import Message, Table, Transaction
from claim_check.testing import run

CUSTOMERS = Table("customers", partition_key="tenant", sort_key="name")


def handle(message: Message, tx: Transaction) -> None:
    for customer in message.rows(encoding="windows-1252"):
        tx.put(CUSTOMERS, {**customer, "tenant": message.tenant_id})


def test_both_encodings_are_read() -> None:
    for encoding in ("windows-1252", "utf-8"):
        result = run(handle, "name,city\nZoë,Köln\n".encode(encoding), tenant_id="acme")
        assert result.rows("customers") == [{"tenant": "acme", "name": "Zoë", "city": "Köln"}]
