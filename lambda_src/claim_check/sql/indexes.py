"""Indexes that are added to tables in use: whether they exist, and how they are built without blocking writes."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final

import psycopg

from claim_check.errors import Unavailable

if TYPE_CHECKING:
    from claim_check.sql.database import Connection

MISSING: Final = b"""
SELECT name FROM unnest(%s::text[]) AS wanted (name)
WHERE NOT EXISTS (SELECT FROM pg_index WHERE indexrelid = to_regclass('claim_check.' || name) AND indisvalid)
"""
"""Those of some indexes that do not exist, or whose build has not ended. It needs no privilege on a table."""

_TRY_LOCK: Final = b"SELECT pg_try_advisory_lock(hashtext('claim_check.indexes'))"
_UNLOCK: Final = b"SELECT pg_advisory_unlock(hashtext('claim_check.indexes'))"
_POLL_SECONDS: Final = 0.2

_FIX: Final = (
    "Fix: end long transactions in this database, and run claim-check db migrate as a user without statement_timeout "
    "and lock_timeout"
)


def build(connection: Connection, definitions: Mapping[str, str], *, seconds: float) -> None:
    """Build those indexes that are missing, one process at a time; an interrupted build begins again.

    Args:
        connection: Outside of a transaction.
        definitions: By the name of each index, its ``CREATE INDEX`` statement from ``ON``.
        seconds: Time limit; may be infinite.

    Raises:
        Unavailable: The time limit, or one of the server, has ended the build.
    """
    ends = time.monotonic() + seconds
    while _missing(connection, definitions):
        # A build waits for all older statements, so one that waited for this lock would cause a deadlock.
        if connection.execute(_TRY_LOCK).fetchone() == (True,):
            try:
                for name in _missing(connection, definitions):
                    _build_one(connection, name, definitions[name], ends)
            finally:
                with suppress(psycopg.Error):  # the lock has ended with the connection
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
    except (psycopg.errors.QueryCanceled, psycopg.errors.LockNotAvailable):
        raise Unavailable(f"PostgreSQL: the index {name} was not built in time. {_FIX}") from None


@contextmanager
def _canceled_at(connection: Connection, ends: float) -> Iterator[None]:
    """Cancel statements from a time on. Behind a pooler, ``statement_timeout`` would also apply to other clients."""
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
