"""Adds each order to its customer's total, once."""

import os

import claim_check
from claim_check import Message, Table, Transaction

TOTALS = Table(os.environ["TOTALS_TABLE"], partition_key="customer")


def handle(message: Message, tx: Transaction) -> None:  # no @idempotent_function around writes through tx
    order = message.json()
    tx.update(TOTALS, {"customer": order["customer"]}, "ADD cents :cents", values={":cents": order["cents"]})


handler = claim_check.lambda_handler(handle)
