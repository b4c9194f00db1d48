"""Adds the amounts in a CSV file to its tenant's total."""

import os
from dataclasses import dataclass
from decimal import Decimal

from claim_check import Message, Table, Transaction

TOTALS = Table(os.environ["TOTALS_TABLE"], partition_key="pk")


@dataclass
class Sale:
    amount: Decimal


def handle(message: Message, tx: Transaction) -> None:
    amount = sum(sale.amount for sale in message.rows(Sale))
    tx.update(TOTALS, {"pk": message.tenant_id}, "ADD amount :n", values={":n": amount})
