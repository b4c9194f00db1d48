"""Tests the handler that stores invoices."""

import os
from decimal import Decimal
from unittest.mock import patch

from bookkeeping.handler import handle

from claim_check import Event
from claim_check.testing import run, run_batch

INVOICE = Event.json({"prices": [19.99, 5.10]}, event_type="InvoiceSent", tenant_id="acme", message_id="2026-07")


@patch.dict(os.environ, INVOICES_TABLE="invoices")
def test_an_invoice_is_stored_once() -> None:
    result = run_batch(handle, [INVOICE, INVOICE], crashes=1)  # a duplicate, and a crash before the commit
    assert result.rows("invoices") == [{"pk": "acme#2026-07", "total": Decimal("25.09")}]
    assert len(result.writes) == 1


def test_an_empty_invoice_is_dead_lettered() -> None:
    assert run(handle, b'{"prices": []}').dead_lettered == "InvalidPayload"
