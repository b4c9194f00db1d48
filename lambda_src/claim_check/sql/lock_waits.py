"""Asks PostgreSQL whether a handler's statement is waiting for a lock, or is only slow."""

from __future__ import annotations

from contextlib import suppress
from threading import Event, Lock, Thread
from typing import TYPE_CHECKING, Final

from claim_check.runtime import PerProcess

if TYPE_CHECKING:
    from claim_check.sql.database import Connection, Database

_IS_BLOCKED: Final = b"SELECT bool_or(pg_blocking_pids(pid) <> '{}') FROM pg_stat_activity WHERE "
"""Returns NULL if no session matches. Unlike ``wait_event``, everything that it reads is visible to every role."""

_ANSWER_SECONDS: Final = 0.5

_asking: Final = PerProcess(Lock)
"""Held during the query, so that all of a process's handlers together need only one more connection."""


def may_wait_for_lock(connection: Connection, database: Database, *, is_behind_proxy: bool) -> bool:
    """Return True unless the server promptly confirms that no lock blocks the statement on ``connection``.

    The query needs another connection, and deadlocked transactions may occupy all of a proxy's sessions. It therefore
    runs in a thread that can be left behind.
    """
    session: int | str | None
    if is_behind_proxy:  # the server doesn't know the process ID that the proxy made up
        condition, session = b"application_name = %s", connection.info.parameter_status("application_name")
    else:
        condition, session = b"pid = %s", connection.info.backend_pid
    is_unblocked = Event()

    def ask() -> None:
        lock = _asking.get()
        if not lock.acquire(timeout=_ANSWER_SECONDS):
            return
        try:
            with suppress(Exception):  # an application's connect function can raise anything
                if database.execute(_IS_BLOCKED + condition, [session]) == [(False,)]:
                    is_unblocked.set()
        finally:
            lock.release()

    thread = Thread(target=ask, name="claim-check-lock-wait", daemon=True)
    thread.start()
    thread.join(_ANSWER_SECONDS)
    return not is_unblocked.is_set()
