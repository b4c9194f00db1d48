"""Checks for missing indexes, and builds them on live tables without blocking writes."""

import math
import threading
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Final

import psycopg

from claim_check.errors import Unavailable
lazy from claim_check.sql.database import Connection

MISSING: Final = b"""
SELECT name FROM unnest(%s::text[]) AS wanted (name)
WHERE NOT EXISTS (SELECT FROM pg_index WHERE indexrelid = to_regclass('claim_check.' || name) AND indisvalid)
"""
"""Selects the named indexes that are missing or not fully built. It needs no table privileges."""

_TRY_LOCK: Final = b"SELECT pg_try_advisory_lock(hashtext('claim_check.indexes'))"
_UNLOCK: Final = b"SELECT pg_advisory_unlock(hashtext('claim_check.indexes'))"
_POLL_SECONDS: Final = 0.2

_FIX: Final = (
    "Fix: end long transactions in this database, and run claim-check db migrate as a user without statement_timeout "
    "and lock_timeout"
)


def build(connection: Connection, definitions: Mapping[str, str], *, seconds: float) -> None:
    """Build the missing indexes, one process at a time. An interrupted build starts over.

    ``definitions`` maps each index's name to the part of its ``CREATE INDEX`` statement that starts with ``ON``. The
    connection must have no open transaction. Raise `Unavailable` after ``seconds``, or a server timeout.
    """
    ends = time.monotonic() + seconds
    while _missing(connection, definitions):
        # Poll for the lock. A concurrent build waits for all older statements, so blocking here would deadlock.
        if connection.execute(_TRY_LOCK).fetchone() == (True,):
            try:
                for name in _missing(connection, definitions):
                    _build_one(connection, name, definitions[name], ends)
            finally:
                with suppress(psycopg.Error):  # a lost connection has already released the lock
                    connection.execute(_UNLOCK)
            return
        if time.monotonic() >= ends:
            raise Unavailable(
                "PostgreSQL: another process is building the indexes. Fix: try again when it has finished"
            )
        time.sleep(_POLL_SECONDS)


def _missing(connection: Connection, names: Collection[str]) -> list[str]:
    return [name for (name,) in connection.execute(MISSING, [list(names)])]


def _build_one(connection: Connection, name: str, definition: str, ends: float) -> None:
    statements = (
        f"DROP INDEX CONCURRENTLY IF EXISTS claim_check.{name}",  # an interrupted build leaves an invalid index
        f"CREATE INDEX CONCURRENTLY {name} {definition}",
    )
    try:
        with _canceled_at(connection, ends):
            for statement in statements:
                connection.execute(statement.encode())
    except psycopg.errors.QueryCanceled, psycopg.errors.LockNotAvailable:
        raise Unavailable(f"PostgreSQL: the index {name} was not built in time. {_FIX}") from None


@contextmanager
def _canceled_at(connection: Connection, ends: float) -> Iterator[None]:
    """Cancel statements from the monotonic time ``ends``. Behind a pooler, ``statement_timeout`` affects others."""
    if math.isinf(ends):
        yield
        return
    done = threading.Event()

    def cancel() -> None:
        while not done.wait(max(_POLL_SECONDS, ends - time.monotonic())):
            with suppress(psycopg.Error):
                connection.cancel_safe()

    thread = threading.Thread(target=cancel, name="cancel-index-build")
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
