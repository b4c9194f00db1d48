"""Handlers that use a savepoint, and change the settings of their transaction.

Set an isolation level before your first statement. A load's batches and SQLAlchemy's sessions inherit it.
"""

from contextlib import suppress
from operator import itemgetter

from psycopg import IsolationLevel
from psycopg.errors import UniqueViolation

from claim_check import InvalidPayload, Message
from claim_check.sql import Transaction


def save_payments(message: Message, tx: Transaction) -> None:
    payments = message.json()
    if any(payment["id"] in ("", None) for payment in payments):  # or all but the first would be skipped as repeats
        raise InvalidPayload("a payment has no ID")
    for payment in sorted(payments, key=itemgetter("id")):
        row = [message.tenant_id, payment["id"], payment["cents"]]
        with suppress(UniqueViolation), tx.connection.transaction():  # a savepoint for this row alone
            tx.connection.execute("INSERT INTO payment (tenant, id, cents) VALUES (%s, %s, %s)", row)


def save_strictly(message: Message, tx: Transaction) -> None:
    tx.connection.isolation_level = IsolationLevel.SERIALIZABLE
    tx.connection.execute("SET LOCAL statement_timeout = '30s'")
    tx.connection.execute("SELECT set_config('app.tenant', %s, true)", [message.tenant_id])  # true: until the commit
    save_payments(message, tx)
