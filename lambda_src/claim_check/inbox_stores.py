"""Opens an inbox's table, which is in DynamoDB or in PostgreSQL."""

import weakref

from claim_check.aws.session import Clients, SessionClients, shared
from claim_check.inbox import InboxStore
from claim_check.runtime import Runtime
from claim_check.spec.tables import is_database_url
lazy from claim_check.dynamodb.inbox import DynamoDbInbox


def inbox_table(table: str, clients: Clients | None = None, runtime: Runtime = Runtime()) -> InboxStore:
    """Create the store for an inbox. ``table`` is the name of a DynamoDB table, or a PostgreSQL URL."""
    if is_database_url(table):
        from claim_check.sql import PostgresInbox  # noqa: PLC0415 - needs psycopg
        from claim_check.sql.connecting import database, unshared_database  # noqa: PLC0415 - needs psycopg

        if not isinstance(clients, SessionClients):
            return PostgresInbox(database(table))
        connections = unshared_database(table, clients)
        inbox = PostgresInbox(connections)
        weakref.finalize(inbox, connections.close)
        return inbox
    return DynamoDbInbox((clients or shared()).dynamodb, table, sleep=runtime.sleep)
