"""Loads a CSV file of any size into PostgreSQL in batches, then records the file."""

from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from functools import partial

from claim_check import FileFormat, Message
from claim_check.sql import Transaction

SALES = FileFormat(separator=",", decimal=".", date_format="%Y-%m-%d", footer_rows=0)


@dataclass
class Sale:
    id: str
    sold_on: date
    price: Decimal
    quantity: int
    note: str


def save(tenant: str, sales: list[Sale], tx: Transaction) -> None:
    with tx.connection.cursor().copy("COPY sale (tenant, id, sold_on, price, quantity, note) FROM STDIN") as copy:
        for sale in sales:
            copy.write_row((tenant, sale.id, sale.sold_on, sale.price, sale.quantity, sale.note))


def handle(message: Message, tx: Transaction) -> None:
    count = tx.load(message.rows(Sale, format=SALES), partial(save, message.tenant_id))
    # Readers see each batch when it commits. This row tells them that the file is complete.
    loaded = [message.tenant_id, message.idempotency_key, count]
    tx.connection.execute("INSERT INTO loaded_file VALUES (%s, %s, %s)", loaded)
