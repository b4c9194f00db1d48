"""Applies an account's deposits and withdrawals."""

import os

from claim_check import Message, PermanentError, Table, Transaction


def handle(message: Message, tx: Transaction) -> None:
    accounts = Table(os.environ["ACCOUNTS_TABLE"], partition_key="pk")
    key = {"pk": f"{message.tenant_id}#{message.domain_ref['account']}"}
    account = tx.get(accounts, key) or {**key, "balance": 0}
    balance = account["balance"] + message.json()["cents"]
    if balance < 0:
        raise PermanentError("the account does not cover the withdrawal")
    tx.put(accounts, {**account, "balance": balance})
