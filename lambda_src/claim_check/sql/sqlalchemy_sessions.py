"""Prevents the commit if a SQLAlchemy session still holds changes that never reached the connection.

::

    def handle(message, tx):
        engine = create_engine("postgresql+psycopg://", creator=tx.join)
        with Session(engine) as session:
            session.add(Order(id=1))  # without session.commit(), the message would complete without its order

Tested in tests/stores/test_sql_unflushed_sessions.py.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import cache
from typing import Any, Final
from weakref import WeakSet

from claim_check.errors import AlreadyStaged
from claim_check.handler.decorated_writes import check_added, may_be_decorated
from claim_check.handler.unit_of_work import UnitOfWork, find_unit
from claim_check.private_apis.import_hooks import when_imported
from claim_check.private_apis.orm_internals import creator_of, unflushed_deletions
from claim_check.sql.joined_connection import JoinedConnection

UNIT_OF_SESSION: Final = "claim_check.unit"
"""The key under which a session of ``tx.session()`` has its transaction in ``session.info``."""

_used: Final[ContextVar[Sessions | None]] = ContextVar("sessions of a handler", default=None)


class Sessions:
    """The SQLAlchemy sessions that one handler has used."""

    def __init__(self) -> None:
        self._sessions: dict[Any, object] = {}
        """Each session's identity map. Closing a session replaces it, unlike ``rollback()`` or ``expunge()``."""
        self._deletions: dict[Any, object] = {}
        """Each session's unflushed deletions. Closing a session replaces that collection instead of emptying it."""
        self._joined: WeakSet[Any] = WeakSet()
        self._has_lost_deletion = False
        self._closed_with_changes: list[tuple[Any, object]] = []
        self.has_dropped_objects = False
        """Whether a session was closed or rolled back while it had unflushed objects."""

    @contextmanager
    def watching(self) -> Iterator[None]:
        when_imported("sqlalchemy.orm", _listen_once)
        with _used.set(self):
            yield

    def add(self, session: Any) -> None:
        self._forget_ended()
        self._sessions[session] = session.identity_map
        self._deletions[session] = unflushed_deletions(session)
        if _transaction_of(session) is not None:
            self._joined.add(session)

    def note_connection(self, session: Any, connection: Any) -> None:
        """Recognize a session whose engine reaches ``tx.join`` indirectly."""
        if isinstance(getattr(connection.connection, "dbapi_connection", None), JoinedConnection):
            self._joined.add(session)

    def note_removed(self, session: Any, instance: object) -> None:
        """Remember a changed object if its session is closing, unless a failure is the reason."""
        is_closing = session in self._sessions and self._sessions[session] is not session.identity_map
        if is_closing and session in self._joined and not _is_failing(session):
            self._has_lost_deletion |= bool(self._deletions[session])
            if _is_modified(session, instance):
                self._closed_with_changes.append((session, instance))

    def have_changes(self) -> bool:
        return any(session.new or session.dirty or session.deleted for session in self._sessions)

    def have_lost_changes(self) -> bool:
        """Return whether a session on ``tx.join`` was closed or left open with changes that weren't flushed since."""
        changed = self._closed_with_changes.copy()
        for session in filter(self._joined.__contains__, self._sessions):
            if session.new or session.deleted:
                return True
            with suppress(RuntimeError):  # another message's thread is changing a shared session
                changed += [(session, instance) for instance in session.dirty]
        return self._has_lost_deletion or any(_is_modified(session, instance) for session, instance in changed)

    def _forget_ended(self) -> None:
        self._sessions = {session: objects for session, objects in self._sessions.items() if session.in_transaction()}
        self._deletions = {session: self._deletions[session] for session in self._sessions}


def _is_failing(session: Any) -> bool:
    """A handler catches `AlreadyStaged` to skip only the later writes. In a request, it discards all of them."""
    if not isinstance(error := sys.exception(), AlreadyStaged):
        return error is not None
    unit = _transaction_of(session)
    return unit is not None and unit.is_standalone


def _is_modified(session: Any, instance: object) -> bool:
    try:
        return bool(session.is_modified(instance))
    except Exception:  # noqa: BLE001 - this compares the application's values, which can raise anything
        return False


@cache
def _listen_once() -> None:
    from sqlalchemy import event, orm  # noqa: PLC0415 - optional

    for name in ("after_transaction_create", "after_attach"):
        event.listen(orm.Session, name, _note)
    event.listen(orm.Session, "after_begin", _note_connection)
    event.listen(orm.Session, "transient_to_pending", _check_added)
    event.listen(orm.Session, "pending_to_transient", _note_dropped)
    for name in ("pending_to_transient", "persistent_to_detached"):
        event.listen(orm.Session, name, _note_removed)


def _note(session: object, _: object) -> None:
    if (sessions := _used.get()) is not None:
        sessions.add(session)


def _check_added(session: Any, instance: object) -> None:
    """Check where an object is added to a handler's session, because its ``INSERT`` may be sent from elsewhere."""
    if may_be_decorated() and (unit := _transaction_of(session)) is not None and not unit.is_standalone:
        check_added(unit, instance, session)


def _transaction_of(session: Any) -> UnitOfWork | None:
    """Return the transaction that opened the session, or whose ``join`` is the creator of its engine, or None."""
    if isinstance(unit := session.info.get(UNIT_OF_SESSION), UnitOfWork):
        return unit
    with suppress(AttributeError):  # the session has no single engine, or that doesn't use `tx.join`
        return find_unit(creator_of(session.bind.engine).__self__)
    return None


def _note_connection(session: object, _: object, connection: object) -> None:
    if (sessions := _used.get()) is not None:
        sessions.note_connection(session, connection)


def _note_removed(session: object, instance: object) -> None:
    if (sessions := _used.get()) is not None:
        sessions.note_removed(session, instance)


def _note_dropped(session: Any, _: object) -> None:
    """Record that a session discarded an object before flushing it, unless a savepoint rollback was the cause."""
    if (sessions := _used.get()) is not None and not session.in_nested_transaction():
        sessions.has_dropped_objects = True
