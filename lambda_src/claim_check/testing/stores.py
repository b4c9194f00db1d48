"""Chooses where a test commits: in memory, through a DynamoDB client, or in a PostgreSQL database."""

from collections.abc import Iterator
from contextlib import contextmanager

from claim_check.dynamodb.writes import TableWrite
from claim_check.errors import InvalidSetting
from claim_check.inbox import InboxTable
from claim_check.testing.committed_items import CommittedItems
from claim_check.testing.inbox import InMemoryInbox
lazy from claim_check.stub_types import DynamoDBClient
lazy from claim_check.testing.tables import TablesOfClient


def tables_of(dynamodb: DynamoDBClient | None) -> TablesOfClient | None:
    if dynamodb is None:
        return None
    return TablesOfClient(dynamodb)


def require_one_store(database: str | None, tables: TablesOfClient | None) -> None:
    if database is not None and tables is not None:
        raise InvalidSetting(
            "database and dynamodb: a handler's transaction can use only one store. Fix: pass only one of them"
        )


@contextmanager
def inbox_table(
    database: str | None,
    writes: list[TableWrite],
    tables: TablesOfClient | None = None,
    *,
    reader: CommittedItems | None = None,
) -> Iterator[InboxTable]:
    """Yield a PostgreSQL inbox in ``database``, or an in-memory inbox if ``database`` is None.

    The in-memory inbox commits a handler's writes to ``writes`` and ``tables``. Without ``tables``, ``reader`` answers
    the handler's reads.
    """
    if database is None:
        yield InMemoryInbox(applied=writes, reader=tables or reader, tables=tables)
        return
    require_one_store(database, tables)
    from claim_check.testing.sql_outbox import DatabaseOfTest  # noqa: PLC0415 - needs psycopg

    with DatabaseOfTest(database).inbox() as inbox:
        yield inbox
