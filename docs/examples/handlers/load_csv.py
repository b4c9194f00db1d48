"""Loads a CSV file into PostgreSQL: all of its rows, or none."""

from dataclasses import dataclass

from claim_check import Message
from claim_check.sql import Transaction


@dataclass
class Sale:
    article: str
    cents: int


def handle(message: Message, tx: Transaction) -> None:
    sales = message.rows(Sale)
    with tx.connection.cursor().copy("COPY sale (tenant, article, cents) FROM STDIN") as copy:
        for sale in sales:
            copy.write_row([message.tenant_id, sale.article, sale.cents])
