"""Stores how many words a text has."""

import os

from claim_check import Message, Table, Transaction


def handle(message: Message, tx: Transaction) -> None:
    row = {"pk": f"{message.tenant_id}#{message.idempotency_key}", "words": len(message.text().split())}
    tx.put(Table(os.environ["TEXTS_TABLE"], partition_key="pk"), row)
