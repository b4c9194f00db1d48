"""Count the lines of each uploaded file once."""

from claim_check import Message, Table, Transaction
from claim_check.testing import run

UPLOADS = Table("uploads", partition_key="id")


def handle(message: Message, tx: Transaction) -> None:
    lines = sum(1 for _ in message.open_text())  # a verified stream from S3
    key = f"{message.tenant_id}#{message.idempotency_key}"  # the idempotency key defaults to the event's ID
    tx.put(UPLOADS, {"id": key, "lines": lines})  # committed once


def test_handle() -> None:
    result = run(handle, b"tea,2\nmilk,1\n", tenant_id="acme", message_id="2026-07")  # in memory, without AWS
    assert result.rows("uploads") == [{"id": "acme#2026-07", "lines": 2}]
