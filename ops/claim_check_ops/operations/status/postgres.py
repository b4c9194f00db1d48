"""Checks the PostgreSQL databases for locks that block handlers, and for pending migrations."""

from collections import Counter, defaultdict
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import chain
from typing import Final, NamedTuple

from claim_check.errors import ClaimCheckError
from claim_check_ops.operations.status.model import Component, Finding
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.text import counted
lazy from claim_check.sql.connecting import database
lazy from claim_check.sql.migrations import is_pending

_WAITS: Final = b"""
    SELECT extract(epoch FROM pg_postmaster_start_time())::text,
        waiting.pid, holder.pid, holder.usename, holder.application_name
    FROM pg_stat_activity AS waiting
    CROSS JOIN unnest(pg_blocking_pids(waiting.pid)) AS blocking (pid)
    JOIN pg_stat_activity AS holder ON holder.pid = blocking.pid
    WHERE waiting.datname = current_database() AND starts_with(waiting.application_name, 'claim-check')
        AND waiting.query_start < now() - %s * interval '1 second' AND cardinality(pg_blocking_pids(holder.pid)) = 0
"""


class _Wait(NamedTuple):
    """A waiting claim-check session, and the session that holds the lock at the head of the wait chain.

    ``server`` is the PostgreSQL server's start time, which identifies the server.
    """

    server: str
    waiting_pid: int
    holder_pid: int
    holder_user: str
    holder_application: str


def locks(*urls: str, seconds: float = 10) -> list[Component]:
    """Return an entry for each server on which locks have blocked handlers for over ``seconds``.

    Several URLs can reach the same database, as different users or through a proxy. Every URL is queried, because a
    user can only see the waits of its own sessions.
    """
    with ThreadPoolExecutor() as pool:
        waits = set(chain.from_iterable(pool.map(partial(_read_waits, seconds=seconds), urls)))
    by_server = defaultdict[str, list[_Wait]](list)
    for wait in waits:
        by_server[wait.server].append(wait)
    return [
        Component(kind="database", name="PostgreSQL", findings=_holders(by_server[server]))
        for server in sorted(by_server)
    ]


def _read_waits(url: str, *, seconds: float) -> list[_Wait]:
    try:
        return [_Wait(*row) for row in database(url).execute(_WAITS, [seconds])]
    except ClaimCheckError:  # other checks report an unreachable database, and Aurora DSQL has no locks
        return []


def _holders(waits: Iterable[_Wait]) -> list[Finding]:
    counts = Counter(sorted((wait.holder_pid, wait.holder_user, wait.holder_application) for wait in waits))
    return [
        Finding(
            f"{counted(waiting, 'transaction waits', 'transactions wait')} for a lock of "
            f"process {pid} ({user}, {application or 'no application'})",
            f"psql -c 'SELECT pg_terminate_backend({pid})'",
        )
        for (pid, user, application), waiting in counts.most_common()
    ]


def pending_migrations(urls: Iterable[str]) -> list[Component]:
    with ThreadPoolExecutor() as pool:
        if not any(pool.map(_is_pending, set(urls))):
            return []
    finding = Finding("a schema migration is pending", suggest("db migrate"), severity="note")
    return [Component(kind="database", name="PostgreSQL", findings=[finding])]


def _is_pending(url: str) -> bool:
    try:
        return is_pending(database(url))
    except ClaimCheckError:  # other checks report an unreachable database
        return False
