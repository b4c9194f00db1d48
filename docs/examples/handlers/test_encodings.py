"""Reads files from two partners who use code pages, and from others who send UTF-8."""

from claim_check import FileFormat, Message, Table, Transaction
from claim_check.testing import run

CUSTOMERS = Table("customers", partition_key="tenant", sort_key="name")
FORMATS = {
    "globex": FileFormat(encoding="windows-1252"),
    "initech": FileFormat(encoding="cp932"),  # Windows' Shift_JIS
}


def handle(message: Message, tx: Transaction) -> None:
    for customer in message.rows(format=FORMATS.get(message.tenant_id)):
        tx.put(CUSTOMERS, {**customer, "tenant": message.tenant_id})


def test_each_partners_encoding_is_read() -> None:
    files = [("globex", "cp1252", "Köln"), ("initech", "cp932", "東京"), ("acme", "utf-8", "Łódź")]
    for tenant, encoding, city in files:
        result = run(handle, f"name,city\nJo,{city}\n".encode(encoding), tenant_id=tenant)
        assert result.rows("customers") == [{"tenant": tenant, "name": "Jo", "city": city}]
