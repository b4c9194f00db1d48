"""The connections that a handler has for the time of its transaction.

All writes of a handler are committed with its inbox row, or the attempt fails. `TransactionState` holds this rule: the
connections report to it, and the commit asks it.
"""

from __future__ import annotations

from collections.abc import Callable
from threading import Lock
from typing import TYPE_CHECKING, Any, Final

import psycopg
from psycopg.pq import TransactionStatus
from psycopg.sql import Composable

from claim_check.errors import CommitFailed, InvalidSetting
from claim_check.sql import statements

if TYPE_CHECKING:
    from claim_check.sql.database import Connection

RETURNED: Final = "the handler has returned, so this write would be lost. Fix: wait for threads and tasks"
CONSUMER_COMMITS: Final = (
    "the consumer commits the transaction. Fix: leave out commit(), COMMIT, ROLLBACK, autocommit and "
    "'with connection'; for SQLAlchemy, pass creator=tx.join"
)
_ROLLED_BACK: Final = (
    "a rollback has undone writes of the handler, so nothing was committed. Fix: for SQLAlchemy, pass creator=tx.join; "
    "to undo some writes, use a savepoint: with tx.connection.transaction()"
)
_NOT_COMMITTED: Final = (
    "a session or connection was rolled back or closed with writes, so nothing was committed. Fix: call commit() "
    "before it is closed; to undo some writes, use a savepoint: with session.begin_nested()"
)
_ENDED_BY_STATEMENT: Final = (
    "a statement COMMIT or ROLLBACK has ended the transaction, so writes may be committed without the record of the "
    "event. Fix: remove the statement, and check these writes before you redrive the message"
)
_HAS_WRITTEN: Final = b"SELECT txid_current_if_assigned() IS NOT NULL"


class TransactionState:
    """What the connections of one handler have done with the transaction that they share.

    Attributes:
        connection: The process's own connection, which they all use.
        lock: Held for each request of a handler.
        begun: A transaction was begun, and neither the consumer nor ``rollback()`` has ended it.
        written: A command tag has reported a write since then.
        possible_writes: Statements since then that may have written.
        failure: Why the transaction must not be committed.
        session_changed: The next message must not get the connection as it is.
        returned: The handler has returned.
    """

    def __init__(
        self, connection: Connection, begin: Callable[[psycopg.IsolationLevel | None], None], *, dsql: bool
    ) -> None:
        """``begin`` begins a transaction, unless it may not."""
        self.connection = connection
        self.lock = Lock()
        self.begun = False
        self.written = False
        self.possible_writes = 0
        self.failure: str | None = None
        self.session_changed = False
        self.returned = False
        self._begin = begin
        self._beginning = Lock()
        self._dsql = dsql

    @property
    def status(self) -> TransactionStatus:
        """As the server has last reported it."""
        return self.connection.info.transaction_status

    def begin_if_idle(self, level: psycopg.IsolationLevel | None) -> None:
        """Called before each statement."""
        with self._beginning:
            if self.returned or self.status is not TransactionStatus.IDLE:
                return
            self.check_not_ended()
            self._begin(level)
            self.begun = True

    def roll_back(self, rollback: Callable[[], None]) -> None:
        """Roll back. If that undoes writes, the commit fails: an error here would hide the one of the handler."""
        self.check_not_ended()
        undoes_writes = self._has_writes()
        rollback()
        self.note_end()
        if undoes_writes:
            self.failure = _ROLLED_BACK

    def note_end(self) -> None:
        """Expect that the transaction ends; the next statement begins another."""
        self.begun = False
        self.written = False
        self.possible_writes = 0

    def check_not_ended(self) -> None:
        """Raise `CommitFailed` if a statement has ended the transaction."""
        if self.begun and self.status is TransactionStatus.IDLE:
            error = CommitFailed(_ENDED_BY_STATEMENT)
            error.permanent = True  # type: ignore[misc]  # each further attempt would commit these writes again
            raise error

    def check_complete(self) -> None:
        """Raise `CommitFailed` unless a commit would contain all writes of the handler."""
        self.check_not_ended()
        if self.failure is not None:
            raise CommitFailed(self.failure)
        if self.status is TransactionStatus.INERROR:
            raise CommitFailed(
                "a statement had failed, and the handler went on. Fix: do not catch its error, or execute it in a "
                "savepoint: with tx.connection.transaction()"
            )
        if self.status is TransactionStatus.ACTIVE:
            raise CommitFailed(
                "a statement still runs. Fix: wait for threads, and read the rows of stream() to the end"
            )

    def _has_writes(self) -> bool:
        """Only the server knows whether a function has written. If it cannot be asked, the answer is yes."""
        if self.written or not self.possible_writes:
            return self.written
        if self._dsql:  # it cannot be asked, and libraries call functions whenever they connect
            return False
        with self.lock:
            if self.status is not TransactionStatus.INTRANS or self.connection.pgconn.pipeline_status:
                return True
            return self.connection.execute(_HAS_WRITTEN).fetchone() == (True,)


class _HandlerCursor(psycopg.Cursor[Any]):
    """Refuses statements that would end the transaction, and reports what the others have done."""

    connection: HandlerConnection

    def execute(self, query: Any, *arguments: Any, **options: Any) -> Any:  # noqa: ANN401 - as psycopg defines them
        text = self._text_of(query)
        if statements.is_rollback(text):
            self.connection.rollback()
            return self
        if statements.ends_transaction(text):
            raise InvalidSetting(CONSUMER_COMMITS)
        try:
            super().execute(query, *arguments, **options)
        except psycopg.Error as error:
            self.connection.note_failure(error)
            raise
        self.connection.note_result(text, self.statusmessage)
        return self

    def executemany(self, *arguments: Any, **options: Any) -> None:  # noqa: ANN401 - as psycopg defines them
        super().executemany(*arguments, **options)
        self.connection.note_write()

    def _text_of(self, query: object) -> str:
        if isinstance(query, Composable):
            return query.as_string(self)
        return query.decode(errors="replace") if isinstance(query, bytes) else str(query)


class HandlerConnection(psycopg.Connection[tuple[Any, ...]]):
    """A connection as a handler has it: settings like its row factory end with the transaction.

    Its first statement begins the transaction, also after a rollback. Only the consumer commits.
    """

    def __init__(self, state: TransactionState) -> None:
        super().__init__(state.connection.pgconn)
        self.lock = state.lock
        self.prepare_threshold = None
        self.cursor_factory = _HandlerCursor
        self._state = state

    def cursor(self, *arguments: Any, **options: Any) -> Any:  # noqa: ANN401 - as psycopg defines them
        self._state.begin_if_idle(self.isolation_level)
        return super().cursor(*arguments, **options)

    def transaction(self, *arguments: Any, **options: Any) -> Any:  # noqa: ANN401 - as psycopg defines them
        """A savepoint; psycopg would commit if no transaction had begun."""
        self._state.begin_if_idle(self.isolation_level)
        return super().transaction(*arguments, **options)

    def pipeline(self) -> Any:  # noqa: ANN401 - as psycopg defines it
        """A pipeline within the transaction, which cannot begin in one."""
        self._state.begin_if_idle(self.isolation_level)
        return super().pipeline()

    def wait(self, *arguments: Any, **options: Any) -> Any:  # noqa: ANN401 - as psycopg defines them
        """Every request passes here. The next message may have the connection already."""
        if self._state.returned:
            raise InvalidSetting(RETURNED)
        return super().wait(*arguments, **options)

    def _start_query(self) -> Any:  # noqa: ANN401 - as psycopg defines it
        """Cursors of every class call this before each statement, also those that `cursor` has not made."""
        self._state.begin_if_idle(self.isolation_level)
        self._state.possible_writes += 1
        return super()._start_query()

    def commit(self) -> None:
        raise InvalidSetting(CONSUMER_COMMITS)

    def rollback(self) -> None:
        if self._state.returned:
            raise InvalidSetting(RETURNED)
        self._state.roll_back(super().rollback)

    def tpc_begin(self, xid: object) -> None:  # noqa: ARG002 - as psycopg defines it
        raise InvalidSetting(CONSUMER_COMMITS)

    def set_autocommit(self, value: bool) -> None:  # noqa: FBT001 - as psycopg defines it
        if value:
            raise InvalidSetting(CONSUMER_COMMITS)

    def close(self) -> None:
        """Nothing: the process keeps the connection."""

    def __del__(self, *_: object) -> None:
        """Nothing, for the same reason."""

    def note_result(self, text: str, tag: str | None) -> None:
        """Record what a statement has done."""
        if statements.changes_session(text, tag):
            self._state.session_changed = True
        if statements.has_written(tag):
            self.note_write()
        elif statements.has_only_read(text, tag):
            self._state.possible_writes -= 1

    def note_write(self) -> None:
        """Record that a statement has written."""
        self._state.written = True

    def note_failure(self, error: psycopg.Error) -> None:
        """Record that the server has refused a statement. In a pipeline, the error can be that of an earlier one."""
        if error.sqlstate is not None and not self.pgconn.pipeline_status:
            self._state.possible_writes -= 1


class JoinedConnection(HandlerConnection):
    """A connection for a library that commits and rolls back by itself. Neither reaches the server."""

    _uncommitted = False

    def commit(self) -> None:
        self._uncommitted = False

    def rollback(self) -> None:
        """Libraries roll back whenever they connect or close, which must not undo the writes of others."""
        if self._uncommitted and not self._state.returned:
            self._state.failure = _NOT_COMMITTED

    def note_write(self) -> None:
        super().note_write()
        self._uncommitted = True
