"""Counts the lines of each file that is published."""

import os

from claim_check import Message, Table, Transaction

UPLOADS = Table(os.environ["TABLE_NAME"], partition_key="id")


def handle(message: Message, tx: Transaction) -> None:
    lines = sum(1 for _ in message.open_text())
    tx.put(UPLOADS, {"id": f"{message.tenant_id}#{message.idempotency_key}", "lines": lines})
