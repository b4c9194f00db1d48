"""Adds the amounts in a CSV file to its tenant's total."""

import os
from decimal import Decimal

from claim_check import Message, Table, Transaction

TOTALS = Table(os.environ["TOTALS_TABLE"], partition_key="pk")


def handle(message: Message, tx: Transaction) -> None:
    amount = sum(Decimal(row["amount"]) for row in message.rows())
    tx.update(TOTALS, {"pk": message.tenant_id}, "ADD amount :n", values={":n": amount})
