"""Resets a database session after a transaction, so that state such as a tenant's setting can't leak into the next.

Functions and triggers can change settings without the client noticing, so a session that the library owns is reset
after every transaction. The reset avoids ``DISCARD ALL``, which would also discard cached plans and sequence values.

Three kinds of session are reset only if a statement may have changed them:

- A session behind a proxy. With RDS Proxy, a reset pins the session to one client. With PgBouncer, a reset removes the
  settings that PgBouncer applied for all clients.
- An Aurora DSQL session, which supports few of the statements that a reset needs.
- A session from an application's own ``connect`` function. That function may have set a custom parameter, such as
  ``app.region``. A reset removes such parameters, and the library can't restore them, because PostgreSQL doesn't list
  them. After a reset, the library therefore closes the connection, and calls ``connect`` again when it needs one.

Behind a proxy, clients share sessions, so a changed ``search_path`` would make other clients write to the wrong tables.
A reset therefore restores the ``search_path`` that the transaction started with. That value is read for every
transaction, because each transaction may get a different session. ``RESET search_path`` also changes the session, even
after ``SET LOCAL``. It leaves nothing to discard, so only the path is restored.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple
from weakref import WeakKeyDictionary

import psycopg
from psycopg.pq import Escaping
from psycopg.sql import SQL, Literal

from claim_check.sql.database import Connection, Database, OwnDatabase, is_rds_proxy, row_cursor
from claim_check.sql.statements import may_change_session, names_reset_by

_DISCARD_OBJECTS: Final = (b"close all", b"unlisten *", b"deallocate all")

_IDENTITY: Final = b"SELECT pg_backend_pid(), current_setting('session_authorization'), current_setting('role')"
_SETTINGS: Final = b"""
SELECT name, setting FROM pg_settings
WHERE source = 'session' AND name NOT IN ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable')
"""
_RESTORE_SEARCH_PATH: Final = b"""
SELECT set_config('search_path', found, false) FROM (VALUES (%b)) AS earlier (found)
WHERE found <> current_setting('search_path')
"""
_MAY_BE_SEARCH_PATH: Final = frozenset({"search_path", "all", ""})


class _Statements(NamedTuple):
    """The statements that restore a session to its state before the first transaction.

    Attributes:
        usual: Run after an ordinary transaction.
        after_reset: Run instead if a ``RESET`` statement may have removed a setting that the session began with.
        thorough: Run instead if a statement's SQL was unknown, or looked as if it changed the session in another way.
    """

    usual: Sequence[bytes]
    after_reset: Sequence[bytes]
    thorough: Sequence[bytes]


_FOR_SHARED_SESSION: Final = _Statements(usual=(), after_reset=(), thorough=(b"DISCARD ALL",))

_by_connection: Final[WeakKeyDictionary[Connection, _Statements]] = WeakKeyDictionary()


class Reset:
    """Tracks the statements of one transaction, to choose how thoroughly its session is reset."""

    def __init__(self, connection: Connection, database: Database) -> None:
        """On a connection's first use, this may query its settings, so it must have no open transaction."""
        if connection not in _by_connection:
            is_restricted = database.dsql or is_rds_proxy(connection)
            statements = _FOR_SHARED_SESSION if is_restricted else _ask(connection)
            _by_connection[connection] = (
                statements if isinstance(database, OwnDatabase) else statements._replace(usual=())
            )
        self._connection = connection
        self._statements = _by_connection[connection]
        self._is_own = isinstance(database, OwnDatabase)
        self.has_lost_settings = False
        """Whether a reset may have removed what the application's ``connect`` function has set."""
        self._executed = 0
        self._harmless_texts = 0
        self._has_doubtful_text = False
        self._has_reset_setting = False
        self.is_session_shared = self._statements == _FOR_SHARED_SESSION
        """Whether a proxy may give the session to other clients between transactions."""
        self._must_read_search_path = self.is_session_shared and not database.dsql

    def begin(self, statements: str) -> None:
        """Run the statements that begin a transaction. Behind a proxy, the first call also reads ``search_path``."""
        if not self._must_read_search_path:
            self._connection.execute(statements.encode(), prepare=False)
            return
        # Unlike SELECT, SHOW takes no snapshot, so the handler can still use SET TRANSACTION.
        cursor = self._connection.execute(f"{statements}; SHOW search_path".encode(), prepare=False)
        while cursor.nextset():
            pass
        assert cursor.pgresult is not None  # noqa: S101 - SHOW returns a row
        literal = Escaping(self._connection.pgconn).escape_literal(cursor.pgresult.get_value(0, 0) or b"")
        restore = _RESTORE_SEARCH_PATH % literal
        self._statements = self._statements._replace(
            after_reset=(restore,), thorough=(*self._statements.thorough, restore)
        )
        self._must_read_search_path = False

    def note_text(self, text: str) -> None:
        """Record a statement's SQL. Any statement whose SQL isn't recorded is assumed to have changed the session."""
        if self._has_doubtful_text or may_change_session(text):
            self._has_doubtful_text = True
            return
        names = names_reset_by(text)
        if self.is_session_shared:  # nothing else can be restored there
            names &= _MAY_BE_SEARCH_PATH
        if names:
            self._has_reset_setting = True
        self.note_harmless()

    def note_harmless(self) -> None:
        self._harmless_texts += 1

    def note_statement(self) -> None:
        self._executed += 1

    @property
    def is_due(self) -> bool:
        """Whether the connection must be reset or closed before it's reused."""
        return bool(self._due())

    def send(self) -> None:
        """Queue the reset in psycopg's pipeline mode. Call `note_done` once it has succeeded."""
        for statement in self._due():
            self.has_lost_settings = not self._is_own
            self._connection.execute(statement)

    def note_done(self) -> None:
        self._executed = 0

    def _due(self) -> Sequence[bytes]:
        if not self._executed:
            return ()
        if self._has_doubtful_text or self._executed > self._harmless_texts:
            return self._statements.thorough
        return self._statements.after_reset if self._has_reset_setting else self._statements.usual


def _ask(connection: Connection) -> _Statements:
    """Build the SQL that restores a new connection's settings. A proxy or a denial gets `_FOR_SHARED_SESSION`."""
    process, user, role = row_cursor(connection).execute(_IDENTITY).fetchall()[0]
    if process != connection.info.backend_pid:  # a proxy reports a made-up process ID
        return _FOR_SHARED_SESSION
    try:
        settings = row_cursor(connection).execute(_SETTINGS).fetchall()
    except psycopg.errors.InsufficientPrivilege:
        return _FOR_SHARED_SESSION
    calls = SQL(", ").join(
        SQL("set_config({}, {}, false)").format(Literal(name), Literal(value))
        # RESET ALL doesn't reset the user or the role.
        for name, value in [("session_authorization", user), *settings, ("role", role)]
    )
    restore = SQL("SELECT {}, pg_advisory_unlock_all()").format(calls).as_bytes(connection)
    usual = (b"reset all", restore, b"discard temp")
    return _Statements(usual=usual, after_reset=usual, thorough=(*_DISCARD_OBJECTS, *usual))
