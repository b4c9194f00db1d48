"""Stores the email addresses of many customers, except those that a newer message has already changed."""

from claim_check import Message
from claim_check.sql import Transaction

UPSERT = """
    INSERT INTO customer (tenant, id, email, version) VALUES (%s, %s, %s, %s)
    ON CONFLICT (tenant, id) DO UPDATE SET email = excluded.email, version = excluded.version
    WHERE excluded.version >= coalesce(customer.version, 0)
"""


def handle(message: Message, tx: Transaction) -> None:
    rows = [(message.tenant_id, one["id"], one["email"], int(one["version"])) for one in message.json()]
    rows.sort(key=lambda row: row[1])  # messages that lock rows in the same order can't deadlock
    tx.connection.cursor().executemany(UPSERT, rows)
