"""Loads a CSV file of any size into PostgreSQL in batches, then records the file."""

from dataclasses import dataclass

from claim_check import Message
from claim_check.sql import Transaction


@dataclass
class Sale:
    article: str
    cents: int


def save(sales: list[Sale], tx: Transaction) -> None:
    with tx.connection.cursor().copy("COPY sale (article, cents) FROM STDIN") as copy:
        for sale in sales:
            copy.write_row((sale.article, sale.cents))


def handle(message: Message, tx: Transaction) -> None:
    count = tx.load(message.rows(Sale), save)
    tx.connection.execute("INSERT INTO loaded_file VALUES (%s, %s)", [message.message_id, count])
