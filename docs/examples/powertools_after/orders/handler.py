"""Adds each order to its customer's total, once."""

import os

import claim_check
from claim_check import Message, Table, Transaction
from claim_check.foreign import Decoded, RawMessage

TOTALS = Table(os.environ["TOTALS_TABLE"], partition_key="customer")


def decode(message: RawMessage) -> Decoded:
    order = message.json()
    # A repeated orderId is dropped. If your producer repeats one on purpose, pass message_id=message.id instead.
    return Decoded(message_id=order["orderId"], payload=message.body, content_type="application/json")


def handle(message: Message, tx: Transaction) -> None:  # no @idempotent_function around writes through tx
    order = message.json()
    tx.update(TOTALS, {"customer": order["customer"]}, "ADD cents :cents", values={":cents": order["cents"]})


handler = claim_check.lambda_handler(handle)
