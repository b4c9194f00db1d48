"""Loads a CSV file of any size into PostgreSQL: all of its rows, or none."""

import csv

from claim_check import Message
from claim_check.sql import Transaction


def handle(message: Message, tx: Transaction) -> None:
    with tx.connection.cursor().copy("COPY sale (article, cents) FROM STDIN") as copy:
        for row in csv.DictReader(message.open_text()):
            copy.write_row([row["article"], row["cents"]])
