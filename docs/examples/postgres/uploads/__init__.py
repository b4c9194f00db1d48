"""Stores one row for each upload."""

from claim_check import Message
from claim_check.sql import Transaction


def handle(message: Message, tx: Transaction) -> None:
    size = len(message.read())
    tx.connection.execute("INSERT INTO upload (id, bytes) VALUES (%s, %s)", [message.message_id, size])
