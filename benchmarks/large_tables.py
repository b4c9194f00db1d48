"""Fills the library's PostgreSQL tables with many rows, and counts the rows that the server reads."""

import uuid
from collections.abc import Callable
from contextlib import closing
from typing import Final
from urllib.parse import urlsplit

from claim_check.sql import Connection, Database
from claim_check.sql.migrations import migrate

CONSUMER: Final = "documents"
DESTINATION: Final = "invoices"
TENANT: Final = "t-1"

_INBOX: Final = b"""
INSERT INTO claim_check.inbox (
  key, state, consumer, tenant_id, message_id, attempts, first_seen_at, updated_at, expires_at, owner, attempts_spent,
  redriven, fingerprint, sqs_message_id, message
)
SELECT %(consumer)s || '#' || %(tenant)s || '#' || id, %(state)s, %(consumer)s, %(tenant)s, id, 1, at, at,
  at + interval '30 days', id, 0, 0, id, id, '{}'
FROM generate_series(1, %(rows)s) AS number, md5(number || random()::text) AS id,
  LATERAL (SELECT now() - %(age)s * interval '1 second' + number * interval '1 microsecond') AS times (at)
"""
_OUTBOX: Final = b"""
INSERT INTO claim_check.outbox (
  key, state, destination, tenant_id, event_type, message_id, attempts, payload_bytes, staged_at, updated_at, due_at,
  possibly_sent, fingerprint, body, attributes, group_id, group_key, group_position, deduplication_id
)
SELECT %(destination)s || '#' || %(tenant)s || '#' || id, %(state)s, %(destination)s, %(tenant)s, 'OrderPlaced', id,
  0, 2, at, at, now() + %(due_in)s::int * interval '1 second', false, id, repeat('x', 300), '{}',
  name, '@' || %(destination)s || '#' || left(encode(sha256(name::bytea), 'hex'), 32),
  CASE WHEN name IS NOT NULL AND %(state)s NOT IN ('SENT', 'SCHEDULED')
    THEN (1000000 * extract(epoch FROM at))::bigint END,
  CASE WHEN name IS NOT NULL THEN id END
FROM generate_series(1, %(rows)s) AS number, md5(number || random()::text) AS id,
  LATERAL (
    SELECT now() + number * interval '1 microsecond', %(prefix)s || number %% nullif(%(groups)s, 0)
  ) AS made (at, name)
"""
_ROWS_READ: Final = b"""
SELECT (SELECT sum(seq_tup_read) FROM pg_stat_user_tables WHERE schemaname = 'claim_check')
  + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE schemaname = 'claim_check')
"""


def url_of(server_url: str, name: str) -> str:
    """Return the URL of the database ``name`` on the same server."""
    return urlsplit(server_url)._replace(path=f"/{name}").geturl()


def connect(url: str) -> Database:
    """Return a `Database` whose connections aren't shared with the rest of this process."""
    return Database(lambda: Connection.connect(url, autocommit=True))


def new_database(server_url: str, name: str) -> Database:
    """Create a database, and migrate it to the library's schema."""
    with closing(connect(server_url)) as server:
        server.execute(f"CREATE DATABASE {name}".encode())
    database = connect(url_of(server_url, name))
    migrate(database)
    return database


def new_url(server_url: str) -> str:
    """Create a database with the library's schema and a name of its own, and return its URL."""
    name = f"bench_{uuid.uuid4().hex}"
    new_database(server_url, name).close()
    return url_of(server_url, name)


def empty(database: Database) -> None:
    """Delete all rows, and turn off autovacuum so that only `analyze` changes the statistics."""
    for table in ("inbox", "outbox", "outbox_group"):
        database.execute(f"TRUNCATE claim_check.{table}".encode())
        database.execute(f"ALTER TABLE claim_check.{table} SET (autovacuum_enabled = false)".encode())


def analyze(database: Database) -> None:
    """Update the query planner's statistics."""
    database.execute(b"ANALYZE claim_check.inbox, claim_check.outbox")


def fill_inbox(database: Database, rows: int, *, state: str = "COMPLETED", tenant: str = TENANT, age: int = 60) -> None:
    """Add inbox rows that were last updated ``age`` seconds ago."""
    database.execute(_INBOX, {"rows": rows, "state": state, "consumer": CONSUMER, "tenant": tenant, "age": age})


def fill_outbox(
    database: Database,
    rows: int,
    *,
    state: str = "PENDING",
    groups: int = 0,
    prefix: str = "group-",
    destination: str = DESTINATION,
    due_in: int | None = None,
) -> None:
    """Add outbox rows. With ``groups``, spread them over that many FIFO groups, whose IDs begin with ``prefix``."""
    values = {"rows": rows, "state": state, "groups": groups, "prefix": prefix, "due_in": due_in}
    database.execute(_OUTBOX, values | {"destination": destination, "tenant": TENANT})


def block_groups(database: Database, rows: int, *, groups: int) -> None:
    """Add FIFO groups that are each blocked by a failed row, with a total of ``rows`` rows waiting in them."""
    fill_outbox(database, groups, state="FAILED", groups=groups, prefix="blocked-")
    fill_outbox(database, rows, groups=groups, prefix="blocked-")


def rows_read(database: Database, action: Callable[[], object]) -> int:
    """Count the rows and index entries that the server reads for ``action``, which must use only this connection."""

    def so_far() -> int:
        database.execute(b"SELECT pg_stat_force_next_flush()")
        return int(database.execute(_ROWS_READ)[0][0])

    before = so_far()
    action()
    return so_far() - before
