"""Loads a CSV file into PostgreSQL with COPY, and records each bad row in a table instead of failing.

Any violated constraint makes a row a reject, even if the cause is a new NOT NULL column, or a parent row that comes
later in the file. Other errors, such as a missing partition or a trigger's exception, fail the file. Rows that don't
fit the model are recorded only when the file completes.

A file with too many rejects is dead-lettered, and the rows that it has already loaded stay. To resume it, raise the
limit and redrive it, or correct the rows that it hasn't reached. Before you rerun a completed file, delete its payments
and rejects, or its stored rows are rejected as duplicates.
"""

from dataclasses import dataclass
from functools import partial

from psycopg import DataError, IntegrityError

from claim_check import InvalidPayload, Message
from claim_check.sql import Transaction

SCHEMA = """
CREATE TABLE payment (
    tenant text, file text, id text CHECK (id <> ''), cents int CHECK (cents >= 0), PRIMARY KEY (tenant, id)
);
CREATE TABLE reject (tenant text, file text, data text, reason text);
CREATE INDEX ON reject (tenant, file);
"""

MAX_REJECTS = 1000
File = tuple[str, str]


@dataclass
class Payment:
    id: str
    cents: int  # for an amount with a fraction, use Decimal


def handle(message: Message, tx: Transaction) -> None:
    file = (message.tenant_id, message.idempotency_key)
    payments = message.rows(Payment, max_rejects=MAX_REJECTS)
    tx.load(payments, partial(save, file))  # put any filter here, not in save
    for invalid in payments.rejects:  # the rows that didn't fit the model
        reject(file, invalid.cells, invalid.reason, tx)


def save(file: File, payments: list[Payment], tx: Transaction) -> None:
    tx.connection.execute("SET CONSTRAINTS ALL IMMEDIATE")  # a deferred one would fail only at the commit
    write(file, [(payment.id, payment.cents) for payment in payments], tx)


def write(file: File, rows: list[tuple[str, int]], tx: Transaction) -> None:
    statement = "COPY payment (tenant, file, id, cents) FROM STDIN"
    try:
        with tx.connection.transaction(), tx.connection.cursor().copy(statement) as copy:
            for row in rows:
                copy.write_row([*file, *row])
    except (DataError, IntegrityError, UnicodeError) as error:  # not an outage or a missing table
        if len(rows) == 1:
            reject(file, rows[0], error, tx)
        else:  # the savepoint has undone the COPY, so try each half
            middle = len(rows) // 2
            write(file, rows[:middle], tx)
            write(file, rows[middle:], tx)


def reject(file: File, data: object, reason: object, tx: Transaction) -> None:
    # repr() escapes any character that PostgreSQL can't store.
    tx.connection.execute("INSERT INTO reject VALUES (%s, %s, %s, %s)", [*file, repr(data), repr(reason)])
    # Count in the table, because a variable would start again after an interruption.
    [(count,)] = tx.connection.execute("SELECT count(*) FROM reject WHERE tenant = %s AND file = %s", file)
    if count > MAX_REJECTS:
        raise InvalidPayload(f"more than {MAX_REJECTS} rows are invalid")
