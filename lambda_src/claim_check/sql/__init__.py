"""The PostgreSQL inbox and outbox, which write in the same transaction as a handler.

Start with `inbox`, `transaction`, and `unit_of_work`. They need ``psycopg``, and the tables that
``claim-check db migrate`` creates. You can import `Transaction` without ``psycopg``, so a module that annotates one
handler with it can also hold the handlers of pipelines that use DynamoDB.

A handler's statements pass through `handler_connection`, which reports them to `transaction_state`. That decides
whether the transaction may commit.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Final

from claim_check.sql.transaction import Transaction

__all__ = ["Connection", "Database", "PostgresInbox", "PostgresOutbox", "Transaction"]

_MODULES: Final = {
    "Connection": "database",
    "Database": "database",
    "PostgresInbox": "inbox",
    "PostgresOutbox": "outbox",
}

if TYPE_CHECKING:
    from claim_check.sql.database import Connection, Database
    from claim_check.sql.inbox import PostgresInbox
    from claim_check.sql.outbox import PostgresOutbox
else:

    def __getattr__(name: str) -> object:
        """Import a name that needs psycopg. A tool can make a ``lazy import`` eager, which would fail without it."""
        if name not in _MODULES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
