"""Checks whether any PostgreSQL database needs a schema migration."""

from __future__ import annotations

from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor

from claim_check.errors import ClaimCheckError
from claim_check_ops.operations.status.model import Component, Finding
from claim_check_ops.shell.suggestions import suggest


def pending_migrations(urls: Iterable[str]) -> list[Component]:
    """Return one entry for the status report if any of the databases needs a schema migration, or else an empty list.

    The entry is only a note, so a pending migration doesn't make the status unhealthy.
    """
    with ThreadPoolExecutor() as pool:
        if not any(pool.map(_is_pending, set(urls))):
            return []
    finding = Finding("a schema migration is pending", suggest("db migrate"), severity="note")
    return [Component(kind="database", name="PostgreSQL", findings=[finding])]


def _is_pending(url: str) -> bool:
    from claim_check.sql.connecting import database  # needs the optional psycopg package
    from claim_check.sql.migrations import is_pending

    try:
        return is_pending(database(url))
    except ClaimCheckError:  # other checks report an unreachable database
        return False
