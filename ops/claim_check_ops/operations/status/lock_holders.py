"""Finds the PostgreSQL sessions that are blocking handlers by holding locks."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import chain
from typing import Final, NamedTuple

from claim_check.errors import ClaimCheckError
from claim_check_ops.operations.status.facts import LockHolder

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


def read_lock_holders(urls: Iterable[str], *, seconds: float) -> list[list[LockHolder]]:
    """Return, for each server, the sessions that have blocked handlers for over ``seconds``, worst first.

    Several URLs can reach the same database, as different users or through a proxy. Every URL is queried, because a
    user can only see the waits of its own sessions.
    """
    with ThreadPoolExecutor() as pool:
        waits = set(chain.from_iterable(pool.map(partial(_read_waits, seconds=seconds), urls)))
    by_server = defaultdict[str, list[_Wait]](list)
    for wait in waits:
        by_server[wait.server].append(wait)
    return [_holders(by_server[server]) for server in sorted(by_server)]


def _read_waits(url: str, *, seconds: float) -> list[_Wait]:
    from claim_check.sql.connecting import database  # needs the optional psycopg package

    try:
        return [_Wait(*row) for row in database(url).execute(_WAITS, [seconds])]
    except ClaimCheckError:  # other checks report an unreachable database, and Aurora DSQL has no locks
        return []


def _holders(waits: Iterable[_Wait]) -> list[LockHolder]:
    counts = Counter((wait.holder_pid, wait.holder_user, wait.holder_application) for wait in waits)
    holders = [
        LockHolder(pid=pid, user=user, application=application, waiting=waiting)
        for (pid, user, application), waiting in counts.items()
    ]
    return sorted(holders, key=lambda holder: (-holder.waiting, holder.pid))
