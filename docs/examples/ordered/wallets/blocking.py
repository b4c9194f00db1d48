"""Applies an account's deposits and withdrawals, on a queue that has no DLQ."""

import os

from claim_check import Message, Table, Transaction


def handle(message: Message, tx: Transaction) -> None:
    accounts = Table(os.environ["ACCOUNTS_TABLE"], partition_key="pk")
    key = {"pk": f"{message.tenant_id}#{message.domain_ref['account']}"}
    account = tx.get(accounts, key) or {**key, "balance": 0}
    cents = message.json()["cents"]
    if account["balance"] + cents < 0:  # even a PermanentError would block the account's group
        tx.put(accounts, {"pk": f"{key['pk']}#declined#{message.idempotency_key}", "cents": cents})
    else:
        tx.put(accounts, {**account, "balance": account["balance"] + cents})
