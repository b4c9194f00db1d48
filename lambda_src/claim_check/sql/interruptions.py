"""Tracks errors that aren't the failing statement's fault, such as deadlocks and outages.

A handler that uses savepoints to skip bad rows would catch these errors too, and so skip good rows. The errors are
therefore recorded when they occur, and the transaction can't commit afterward.
"""

import math
from contextlib import suppress
from typing import Final

import psycopg

from claim_check.errors import ConsumeError, DeadlineExceeded
from claim_check.handler.commit import CommitUnavailable, Deadlock, TransactionConflict
from claim_check.sql.database import Connection
from claim_check.sql.failures import CONFLICTS, code_of, is_lost, is_outage

_OVERDUE: Final = frozenset({"57014", "25P03", "25P04"})
"""The SQLSTATEs for a statement or transaction that timed out."""

_CANCEL_SECONDS: Final = 1


class Interruptions:
    """The conflicts and outages that one transaction has hit, even if the handler caught them.

    Attributes:
        lock_seconds: The ``lock_timeout`` that the library has set.
        has_given_way: Whether the library has canceled a statement, to end a deadlock.
        has_lost_server: Whether the connection is lost, or the server has become read-only.
    """

    def __init__(self, connection: Connection, *, can_repeat: bool) -> None:
        """Conflicts, such as deadlocks, are recorded only if the library can retry the transaction (``can_repeat``)."""
        self.lock_seconds = math.inf
        self.has_given_way = False
        self.has_lost_server = False
        self._was_deadlocked = False
        self._connection = connection
        self._can_repeat = can_repeat
        self._first: psycopg.Error | None = None

    def note(self, error: psycopg.Error, *, waited_seconds: float = 0) -> None:
        """Record an error if it's a conflict or an outage, rather than the fault of the handler's own statement."""
        if not self._interrupts(error, waited_seconds):
            return
        self.has_lost_server |= is_lost(error)
        if self._first is None:
            self._first = error

    def check(self) -> None:
        if self._first is not None:
            raise error_for(self._first) from self._first
        if self.has_given_way:
            error = Deadlock("PostgreSQL: the library canceled a statement to end a deadlock")
            error.gave_way = not self._was_deadlocked
            raise error

    def give_way(self, *, is_confirmed: bool = False) -> None:
        """Cancel the running statement. The transaction can't commit afterward, whether or not that succeeds.

        ``is_confirmed`` means that the statement was seen in a deadlock, so it counts like one that PostgreSQL ends.
        """
        self.has_given_way = True
        self._was_deadlocked = is_confirmed
        with suppress(psycopg.Error):  # RDS Proxy doesn't cancel statements
            self._connection.cancel_safe(timeout=_CANCEL_SECONDS)

    def _interrupts(self, error: psycopg.Error, waited_seconds: float) -> bool:
        if error.sqlstate in CONFLICTS:
            return self._can_repeat
        if isinstance(error, psycopg.errors.LockNotAvailable):  # NOWAIT and a handler's own timeout fail sooner
            return waited_seconds >= self.lock_seconds
        # Our statement timeout fires at the deadline, which stops the commit anyway.
        if isinstance(error, psycopg.errors.QueryCanceled):
            return False
        return is_outage(error, self._connection)


def error_for(cause: psycopg.Error) -> ConsumeError:
    if cause.sqlstate in CONFLICTS:
        conflict = Deadlock if isinstance(cause, psycopg.errors.DeadlockDetected) else TransactionConflict
        return conflict(f"PostgreSQL: {code_of(cause)}")
    if cause.sqlstate in _OVERDUE:
        return DeadlineExceeded(f"PostgreSQL canceled a statement that took too long: {code_of(cause)}")
    return CommitUnavailable(f"PostgreSQL: {code_of(cause)}")


def is_conflict_or_timeout(error: psycopg.Error) -> bool:
    """Return whether `error_for` applies to an error, even on a healthy connection."""
    return error.sqlstate in CONFLICTS or error.sqlstate in _OVERDUE
