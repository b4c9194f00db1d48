"""Writes an invoice."""

import os

from claim_check import Message, Table, Transaction


def handle(message: Message, tx: Transaction) -> None:
    invoice = {"pk": f"invoice#{message.tenant_id}#{message.idempotency_key}", "cents": message.json()["cents"]}
    tx.put(Table(os.environ["RESULTS_TABLE"], partition_key="pk"), invoice)
