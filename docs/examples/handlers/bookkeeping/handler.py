"""Stores the total of each invoice."""

import os
from decimal import Decimal

from claim_check import InvalidPayload, Message, Table, Transaction


def handle(message: Message, tx: Transaction) -> None:
    invoice = message.json(parse_float=Decimal)  # sums of floats are inexact
    if not invoice["prices"]:
        raise InvalidPayload("the invoice has no prices")

    invoices = Table(os.environ["INVOICES_TABLE"], partition_key="pk")
    key = f"{message.tenant_id}#{message.idempotency_key}"  # two tenants can send the same ID
    tx.put(invoices, {"pk": key, "total": sum(invoice["prices"])})
