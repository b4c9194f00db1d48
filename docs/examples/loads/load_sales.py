"""Loads sales into PostgreSQL, creates the articles that don't exist yet, and records the file's total."""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from claim_check import InvalidPayload, Message
from claim_check.sql import Transaction

SCHEMA = """
CREATE TABLE article (tenant text, id text, PRIMARY KEY (tenant, id));
CREATE TABLE sale (tenant text, article text, cents int, FOREIGN KEY (tenant, article) REFERENCES article);
CREATE TABLE file_total (tenant text, id text, cents bigint, PRIMARY KEY (tenant, id))
"""


@dataclass
class Sale:
    article: str
    cents: int

    def __post_init__(self) -> None:
        if not self.article:
            raise InvalidPayload("the sale has no article")


def save(tenant: str, sales: list[Sale], tx: Transaction) -> None:
    sales.sort(key=lambda sale: sale.article)  # batches that lock rows in the same order can't deadlock
    for sale in sales:
        tx.connection.execute("INSERT INTO article VALUES (%s, %s) ON CONFLICT DO NOTHING", [tenant, sale.article])
        tx.connection.execute("INSERT INTO sale VALUES (%s, %s, %s)", [tenant, sale.article, sale.cents])


def handle(message: Message, tx: Transaction) -> None:
    total = 0

    def sales() -> Iterator[Sale]:
        nonlocal total
        for sale in message.rows(Sale):
            total += sale.cents
            yield sale

    tx.load(sales(), partial(save, message.tenant_id))
    file = [message.tenant_id, message.idempotency_key, total]
    tx.connection.execute("INSERT INTO file_total VALUES (%s, %s, %s)", file)
