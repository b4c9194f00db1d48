"""A handler that stores the text of a scan next to the scan, and its test."""

from claim_check import Message, Table, Transaction
from claim_check.payloads import Claim
from claim_check.testing import run

SCANS = Table("scans", partition_key="id")


def handle(message: Message, tx: Transaction) -> None:
    text = message.derive(message.read().upper(), content_type="text/plain")  # stands in for OCR
    tx.put(SCANS, {"id": f"{message.tenant_id}#{message.idempotency_key}", "text": text.to_json()})


def test_the_row_points_to_the_text() -> None:
    result = run(handle, b"scan")
    (row,) = result.rows("scans")
    assert result.read(Claim.from_json(row["text"])) == b"SCAN"
