"""Test a handler that writes to PostgreSQL."""

import os

import psycopg

from claim_check import Message
from claim_check.sql import Transaction
from claim_check.testing import run

DATABASE = os.environ.get("TEST_DATABASE", "postgresql://localhost/test")


def handle(message: Message, tx: Transaction) -> None:
    row = [message.tenant_id, message.idempotency_key, len(message.read())]
    tx.connection.execute("INSERT INTO invoice (tenant, id, size) VALUES (%s, %s, %s)", row)


def test_an_invoice_is_stored_once_despite_a_crash() -> None:
    with psycopg.connect(DATABASE, autocommit=True) as connection:
        connection.execute("DROP TABLE IF EXISTS invoice")  # an earlier test's rows are still there
        connection.execute("CREATE TABLE invoice (tenant text, id text, size int)")
        result = run(handle, b"%PDF-1.7", message_id="2026-07", database=DATABASE, crashes=1)
        assert (result.attempts, result.error) == (2, None)
        assert connection.execute("SELECT id, size FROM invoice").fetchall() == [("2026-07", 8)]
