"""Stores one row for each upload."""

from claim_check import Message
from claim_check.sql import Transaction


def handle(message: Message, tx: Transaction) -> None:
    row = [message.tenant_id, message.idempotency_key, len(message.read())]
    tx.connection.execute("INSERT INTO upload (tenant, id, bytes) VALUES (%s, %s, %s)", row)
