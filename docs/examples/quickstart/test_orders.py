"""Count the lines of each uploaded file once."""

from claim_check import Message, Table, Transaction
from claim_check.testing import run

UPLOADS = Table("uploads", partition_key="id")


def handle(message: Message, tx: Transaction) -> None:
    lines = sum(1 for _ in message.open_text())  # a verified stream from S3
    tx.put(UPLOADS, {"id": f"{message.tenant_id}#{message.message_id}", "lines": lines})  # committed once


def test_handle() -> None:
    result = run(handle, b"tea,2\nmilk,1\n", tenant_id="acme", message_id="2026-07")  # in memory, without AWS
    assert result.rows("uploads") == [{"id": "acme#2026-07", "lines": 2}]
