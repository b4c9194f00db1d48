"""The transaction in which a handler writes to PostgreSQL."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from threading import Lock
from typing import TYPE_CHECKING, Any, Final

import psycopg
from psycopg.pq import TransactionStatus

from claim_check.consume.commit import CommitUnavailable, TransactionConflict
from claim_check.errors import CommitFailed, ConsumeError, DeadlineExceeded, InvalidSetting
from claim_check.sql.database import CONFLICTS, code_of, is_temporary
from claim_check.sql.handler_connection import RETURNED, HandlerConnection

if TYPE_CHECKING:
    from claim_check.runtime import Deadline
    from claim_check.sql.database import Connection, Database

_OVERDUE: Final = frozenset({"57014", "25P03", "25P04"})
"""A statement, or the transaction, took too long."""

_TRANSACTION_TIMEOUT: Final = 17_00_00
"""Version of the server that has it."""

_IDLE_TIMEOUT: Final = "idle_in_transaction_session_timeout"

CHANNEL: Final = "claim_check_outbox"
"""Channel of the notifications about new rows of the outbox."""

_NOTIFY: Final = f"SELECT pg_notify('{CHANNEL}', '')".encode()
_GRACE_SECONDS: Final = 5
"""The server ends the transaction of a process that was frozen, or vanished, so long after its deadline."""


class Transaction:
    """A transaction that is committed together with the inbox row of the event, or not at all.

    ::

        def handle(message: Message, tx: claim_check.sql.Transaction) -> None:
            report = message.json()
            tx.connection.execute("INSERT INTO report (id, total) VALUES (%s, %s)", [report["id"], report["total"]])
    """

    def __init__(self, database: Database, deadline: Deadline, end_reading: Callable[[], None]) -> None:
        """Created by the consumer."""
        self._database = database
        self._deadline = deadline
        self._end_reading = end_reading
        self._taken: Connection | None = None
        self._connection: HandlerConnection | None = None
        self._taking = Lock()
        self._ended = False
        self.staged = False
        """Whether messages are committed with it, which the relay is notified of."""

    @property
    def connection(self) -> Connection:
        """A psycopg connection. The first statement begins the transaction; read the payload before it.

        Do not commit. ``with tx.connection.transaction():`` makes a savepoint.

        Raises:
            ValueError: The handler has returned.
            DeadlineExceeded: Time is up.
        """
        self._deadline.check()
        with self._taking:
            if self._ended:
                raise InvalidSetting(RETURNED)
            if self._connection is None:
                self._taken = self._database.take()
                self._connection = HandlerConnection(self._taken, partial(self._begin, self._taken))
            return self._connection

    @property
    def has_begun(self) -> bool:
        """Whether a statement was executed."""
        return self._taken is not None and self._taken.info.transaction_status is not TransactionStatus.IDLE

    def end(self) -> Transaction:
        """Itself, once the handler has returned; later writes raise."""
        with self._taking:
            self._ended = True
            if self._connection is not None:
                self._connection.ended = True
        return self

    def refusal(self, _: int) -> ConsumeError:
        """What it means that the commit was refused."""
        return CommitFailed("PostgreSQL refused the commit: a deferred constraint is violated")

    def commit(self, statement: bytes = b"", values: Mapping[str, Any] | None = None) -> bool:
        """Execute a last statement and commit, in one round trip; False if no transaction is open.

        Raises:
            CommitFailed: The handler has left it unfinished.
            psycopg.Error: Nothing was committed, or the connection was lost: then it is unknown.
        """
        if self._taken is None or (status := self._taken.info.transaction_status) is TransactionStatus.IDLE:
            return False
        if status is TransactionStatus.INERROR:
            raise CommitFailed(
                "a statement had failed, and the handler went on. Fix: do not catch its error, or execute it in a "
                "savepoint: with tx.connection.transaction()"
            )
        if status is TransactionStatus.ACTIVE:
            raise CommitFailed(
                "a statement still runs. Fix: wait for threads, and read the rows of stream() to the end"
            )
        with self._taken.pipeline():  # one text with the values in it costs less, but the server would log payloads
            if statement:
                self._taken.execute(statement, values)
            self._taken.execute(b"COMMIT")  # commit() would wait for an answer of its own
        if self.staged and not self._database.dsql:  # afterwards: a commit with a notification locks out all others
            with suppress(psycopg.Error):  # the relay also looks by itself
                self._taken.execute(_NOTIFY)
        return True

    def _begin(self, connection: Connection, level: psycopg.IsolationLevel | None) -> None:
        """Verify the payload before anything is locked, then begin in one round trip; nothing outlasts the deadline."""
        self._end_reading()
        self._deadline.check()
        begin = f"BEGIN ISOLATION LEVEL {level.name.replace('_', ' ')}" if level else "BEGIN"
        seconds = self._deadline.remaining()
        if seconds < math.inf and not self._database.dsql:
            whole = "transaction_timeout" if connection.info.server_version >= _TRANSACTION_TIMEOUT else _IDLE_TIMEOUT
            begin += f"; SET LOCAL statement_timeout = {math.ceil(1000 * seconds)}"
            # Sooner, so that a lock which somebody else holds is the reason, and no attempt is counted:
            begin += f"; SET LOCAL lock_timeout = {math.ceil(900 * seconds)}"
            begin += f"; SET LOCAL {whole} = {math.ceil(1000 * (seconds + _GRACE_SECONDS))}"
        connection.execute(begin.encode(), prepare=False)

    def _close(self) -> None:
        if self._taken is None:
            return
        if self._connection and self._connection.session_changed and not self.has_begun:  # a rollback undoes it, too
            try:
                self._taken.execute(b"DISCARD ALL")
            except psycopg.Error:
                self._taken.close()
        self._database.give_back(self._taken)


@contextmanager
def transaction(database: Database, deadline: Deadline, end_reading: Callable[[], None]) -> Iterator[Transaction]:
    """A transaction that is rolled back when the block ends, unless it was committed.

    Raises:
        TransactionConflict: It was in conflict with another one.
        CommitUnavailable: The server did not answer.
        DeadlineExceeded: A statement took longer than the time that was left.
    """
    tx = Transaction(database, deadline, end_reading)
    try:
        yield tx
    except ConsumeError:
        raise
    except Exception as error:
        cause: BaseException | None = error
        while cause is not None and not isinstance(cause, psycopg.Error):  # SQLAlchemy wraps the error
            cause = cause.__cause__
        if cause is not None:
            _translate(cause)
        raise
    finally:
        tx.end()._close()  # noqa: SLF001 - its own


def _translate(error: psycopg.Error) -> None:
    """Raise the library's error for a failure that is not the handler's."""
    if error.sqlstate in CONFLICTS:
        raise TransactionConflict(f"PostgreSQL: {code_of(error)}") from error
    if error.sqlstate in _OVERDUE:
        raise DeadlineExceeded(f"PostgreSQL canceled a statement that took too long: {code_of(error)}") from error
    if is_temporary(error):
        raise CommitUnavailable(f"PostgreSQL: {code_of(error)}") from error
