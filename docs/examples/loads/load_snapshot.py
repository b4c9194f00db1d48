"""Replaces a tenant's price list in PostgreSQL with the one in a file."""

from dataclasses import dataclass

from claim_check import Message
from claim_check.sql import Transaction

UPSERT = """
INSERT INTO price (tenant, article, cents, loaded_by) VALUES (%s, %s, %s, %s)
ON CONFLICT (tenant, article) DO UPDATE SET cents = excluded.cents, loaded_by = excluded.loaded_by
"""


@dataclass
class Price:
    article: str
    cents: int


def handle(message: Message, tx: Transaction) -> None:
    tenant, token = message.tenant_id, message.effect_token

    def save(prices: list[Price], tx: Transaction) -> None:
        tx.connection.cursor().executemany(UPSERT, [(tenant, price.article, price.cents, token) for price in prices])

    tx.load(message.rows(Price), save)
    tx.connection.execute("DELETE FROM price WHERE tenant = %s AND loaded_by <> %s", [tenant, token])
