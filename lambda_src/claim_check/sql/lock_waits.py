"""Asks PostgreSQL whether a handler's statement is waiting for a lock or a deadlock, or is only slow."""

from collections.abc import Mapping
from contextlib import suppress
from threading import Lock, Thread
from typing import Any, Final

from claim_check.per_process import PerProcess
lazy from claim_check.sql.database import Connection, Database

_IS_BLOCKED: Final = "SELECT bool_or(cardinality(pg_blocking_pids(pid)) > 0) FROM pg_stat_activity WHERE {}"
"""Returns NULL if no session matches. Unlike ``wait_event``, everything that it reads is visible to every role."""

_WAITS: Final = (
    "SELECT pid, pg_blocking_pids(pid), {} FROM pg_stat_activity JOIN pg_locks USING (pid) WHERE NOT granted"
)
"""Returns each waiting session, the sessions that it waits for, and whether it's the one in question."""

_ANSWER_SECONDS: Final = 0.5

_asking: Final = PerProcess(Lock)
"""Held during the query, so that all of a process's handlers together need only one more connection."""


def may_wait_for_lock(connection: Connection, database: Database, *, is_behind_proxy: bool) -> bool:
    """Return True unless the server promptly confirms that no lock blocks the statement on ``connection``."""
    return _ask(_IS_BLOCKED, connection, database, is_behind_proxy=is_behind_proxy) != [(False,)]


def waits_for_deadlock(connection: Connection, database: Database, *, is_behind_proxy: bool) -> bool:
    """Return whether the server promptly confirms that the statement on ``connection`` is in or behind a deadlock.

    A merely slow handler doesn't keep the extra connection, because other processes may need it.
    """
    had_spare = database._has_idle()  # noqa: SLF001 - not public API
    waits = _ask(_WAITS, connection, database, is_behind_proxy=is_behind_proxy)
    blockers = {pid: set(others) for pid, others, _ in waits}
    endless = _waiting_forever(blockers)
    is_deadlocked = any(pid in endless for pid, _, is_ours in waits if is_ours)
    if not (is_deadlocked or had_spare):
        database.close()
    return is_deadlocked


def _waiting_forever(blockers: Mapping[int, set[int]]) -> set[int]:
    """Return the sessions that would still wait once all those that can finish have finished."""
    waiting = set(blockers)
    while can_finish := {pid for pid in waiting if not blockers[pid] & waiting}:
        waiting -= can_finish
    return waiting


def _ask(query: str, connection: Connection, database: Database, *, is_behind_proxy: bool) -> list[tuple[Any, ...]]:
    """Run a query about the session of ``connection``. Return no rows if the server doesn't respond in time.

    The query needs another connection, and deadlocked transactions may occupy all of a proxy's sessions. It therefore
    runs in a thread that can be left behind.
    """
    session: int | str | None
    if is_behind_proxy:  # the server doesn't know the process ID that the proxy made up
        condition, session = "application_name = %s", connection.info.parameter_status("application_name")
    else:
        condition, session = "pid = %s", connection.info.backend_pid
    rows: list[tuple[Any, ...]] = []

    def ask() -> None:
        lock = _asking.get()
        if not lock.acquire(timeout=_ANSWER_SECONDS):
            return
        try:
            with suppress(Exception):  # an application's connect function can raise anything
                rows.extend(database.execute(query.format(condition).encode(), [session]))
        finally:
            lock.release()

    thread = Thread(target=ask, name="claim-check-lock-wait", daemon=True)
    thread.start()
    thread.join(_ANSWER_SECONDS)
    return rows.copy()
