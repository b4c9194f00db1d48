"""Records orders, payments, and invoice files."""

import os

from claim_check import Message, PermanentError, Table, Transaction

from .pricing import discount_percent, total_in_euros


class AccountClosed(PermanentError):
    code = "AccountClosed"


def place_order(message: Message, tx: Transaction) -> None:
    order = message.json()
    _save(message, tx, total=total_in_euros(order), discount=discount_percent(order))


def book_payment(message: Message, tx: Transaction) -> None:
    payment = message.json()
    if payment["account_status"] == "closed":
        raise AccountClosed("the account takes no more payments")
    _save(message, tx, cents=payment["cents"])


def count_invoices(message: Message, tx: Transaction) -> None:
    _save(message, tx, invoices=len(message.rows()))


def _save(message: Message, tx: Transaction, **values: object) -> None:
    table = Table(os.environ["SHOP_TABLE"], partition_key="pk")
    tx.put(table, {"pk": f"{message.tenant_id}#{message.message_id}", **values})
