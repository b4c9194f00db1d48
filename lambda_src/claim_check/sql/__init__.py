"""The PostgreSQL inbox and outbox, which write in the same transaction as a handler.

Start with `inbox`, `transaction`, and `unit_of_work`. They need ``psycopg``, and the tables that
``claim-check db migrate`` creates.

A handler's statements pass through `handler_connection`, which reports them to `transaction_state`. That decides
whether the transaction may commit.
"""

try:
    import psycopg  # noqa: F401 - fail early with a helpful message
except ImportError as error:
    fix = "Fix: pip install 'psycopg[binary]', or pass store to the construct of the function"
    raise ImportError(f"PostgreSQL needs psycopg 3: {error}. {fix}") from None

from claim_check.sql.database import Connection, Database
from claim_check.sql.inbox import PostgresInbox
from claim_check.sql.outbox import PostgresOutbox
from claim_check.sql.transaction import Transaction

__all__ = ["Connection", "Database", "PostgresInbox", "PostgresOutbox", "Transaction"]
