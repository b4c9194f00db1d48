"""The connection that a handler has for the time of its transaction."""

from __future__ import annotations

import re
from collections.abc import Callable
from threading import Lock
from typing import TYPE_CHECKING, Any, Final

import psycopg
from psycopg.pq import TransactionStatus

from claim_check.errors import InvalidSetting

if TYPE_CHECKING:
    from claim_check.sql.database import Connection

RETURNED: Final = "the handler has returned, so this write would be lost. Fix: wait for threads and tasks"
_COMMITS: Final = "the consumer commits the transaction. Fix: leave out commit(), autocommit and 'with connection'"


_LASTING: Final = frozenset({"SET", "LISTEN", "CREATE TABLE"})
"""Tags of statements whose effects the next message could see: settings, a role, temporary tables."""

_PASSING: Final = re.compile(r"SET\s+(LOCAL|TRANSACTION)\b|ON\s+COMMIT\s+DROP", re.IGNORECASE)
"""In their text, if the effects end with the transaction."""


class _HandlerCursor(psycopg.Cursor[Any]):
    """Notes when a handler changes the session."""

    def execute(self, query: Any, *arguments: Any, **options: Any) -> Any:  # noqa: ANN401 - as psycopg defines them
        super().execute(query, *arguments, **options)
        if self.statusmessage in _LASTING and not _PASSING.search(str(query)):
            connection: Any = self.connection
            connection.session_changed = True
        return self


class HandlerConnection(psycopg.Connection[tuple[Any, ...]]):
    """A connection as a handler has it: settings like its row factory end with the transaction.

    Its first statement begins the transaction, also after a rollback. Only the consumer commits.
    """

    def __init__(self, connection: Connection, begin: Callable[[psycopg.IsolationLevel | None], None]) -> None:
        """Share a connection; ``begin`` begins a transaction, unless it may not."""
        super().__init__(connection.pgconn)
        self.prepare_threshold = None
        self.cursor_factory = _HandlerCursor
        self.session_changed = False
        self.ended = False
        self._begin = begin
        self._beginning = Lock()

    def cursor(self, *arguments: Any, **options: Any) -> Any:  # noqa: ANN401 - as psycopg defines them
        self._begin_if_idle()
        return super().cursor(*arguments, **options)

    def transaction(self, *arguments: Any, **options: Any) -> Any:  # noqa: ANN401 - as psycopg defines them
        """A savepoint; psycopg would commit if no transaction had begun."""
        self._begin_if_idle()
        return super().transaction(*arguments, **options)

    def pipeline(self) -> Any:  # noqa: ANN401 - as psycopg defines it
        """A pipeline within the transaction, which cannot begin in one."""
        self._begin_if_idle()
        return super().pipeline()

    def wait(self, *arguments: Any, **options: Any) -> Any:  # noqa: ANN401 - as psycopg defines them
        """Every request passes here. The next message may have the connection already."""
        if self.ended:
            raise InvalidSetting(RETURNED)
        return super().wait(*arguments, **options)

    def commit(self) -> None:
        raise InvalidSetting(_COMMITS)

    def set_autocommit(self, value: bool) -> None:  # noqa: FBT001 - as psycopg defines it
        if value:
            raise InvalidSetting(_COMMITS)

    def close(self) -> None:
        """Nothing: the process keeps the connection."""

    def __del__(self, *_: object) -> None:
        """Nothing, for the same reason."""

    def _begin_if_idle(self) -> None:
        with self._beginning:
            if not self.ended and self.pgconn.transaction_status == TransactionStatus.IDLE:
                self._begin(self.isolation_level)
