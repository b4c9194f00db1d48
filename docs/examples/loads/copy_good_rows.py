"""Loads a CSV file into PostgreSQL with COPY, and records each bad row in a table instead of failing."""

from functools import partial

from psycopg import DataError, IntegrityError

from claim_check import InvalidPayload, Message
from claim_check.sql import Transaction

SCHEMA = """
CREATE TABLE payment (tenant text, file text, id text, cents int CHECK (cents >= 0), PRIMARY KEY (tenant, id));
CREATE TABLE reject (tenant text, file text, number int, reason text, PRIMARY KEY (tenant, file, number));
"""

MAX_REJECTS = 1000
File = tuple[str, str]


def handle(message: Message, tx: Transaction) -> None:
    file = (message.tenant_id, message.message_id)
    tx.load(enumerate(message.rows(), start=1), partial(save, file))  # put any filter here, not in save


def save(file: File, rows: list[tuple[int, dict[str, str]]], tx: Transaction) -> None:
    tx.connection.execute("SET CONSTRAINTS ALL IMMEDIATE")  # a deferred one would fail only at the commit
    payments = []
    for number, row in rows:
        try:
            payments.append((number, row["id"], int(row["cents"])))
        except ValueError as error:
            reject(file, number, error, tx)
    if payments:
        write(file, payments, tx)


def write(file: File, payments: list[tuple[int, str, int]], tx: Transaction) -> None:
    statement = "COPY payment (tenant, file, id, cents) FROM STDIN"
    try:
        with tx.connection.transaction(), tx.connection.cursor().copy(statement) as copy:
            for _number, *values in payments:
                copy.write_row([*file, *values])
    except (DataError, IntegrityError, UnicodeError) as error:  # not an outage or a missing table
        if len(payments) == 1:
            reject(file, payments[0][0], error, tx)
        else:  # the savepoint has undone the COPY, so try each half
            middle = len(payments) // 2
            write(file, payments[:middle], tx)
            write(file, payments[middle:], tx)


def reject(file: File, number: int, error: Exception, tx: Transaction) -> None:
    reason = repr(error)  # escapes any character that PostgreSQL can't store
    tx.connection.execute("INSERT INTO reject VALUES (%s, %s, %s, %s) ON CONFLICT DO NOTHING", [*file, number, reason])
    # Count in the table, because a variable would start again after an interruption.
    [(count,)] = tx.connection.execute("SELECT count(*) FROM reject WHERE tenant = %s AND file = %s", file)
    if count > MAX_REJECTS:
        raise InvalidPayload(f"more than {MAX_REJECTS} rows are invalid")
