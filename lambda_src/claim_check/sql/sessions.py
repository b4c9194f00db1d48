"""Tracks a handler's SQLAlchemy sessions, which can hold changes that haven't reached the connection yet."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache
from typing import Any, Final

_used: Final[ContextVar[Sessions | None]] = ContextVar("sessions of a handler", default=None)


class Sessions:
    """The SQLAlchemy sessions that one handler has used."""

    def __init__(self) -> None:
        self._sessions: set[Any] = set()
        self.has_dropped_objects = False
        """Whether a session was closed or rolled back while it had unflushed objects."""

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Track the sessions that are used inside the ``with`` block."""
        listen()
        token = _used.set(self)
        try:
            yield
        finally:
            _used.reset(token)

    def add(self, session: object) -> None:
        self._forget_ended()
        self._sessions.add(session)

    def are_open(self) -> bool:
        """Return whether any session has been used since its last commit."""
        return any(session.in_transaction() for session in self._sessions)

    def have_changes(self) -> bool:
        """Return whether any session has unflushed changes."""
        return any(session.new or session.dirty or session.deleted for session in self._sessions)

    def _forget_ended(self) -> None:
        self._sessions = {session for session in self._sessions if session.in_transaction()}


def listen() -> None:
    """Register the session event listeners, if the application has imported SQLAlchemy's ORM."""
    if "sqlalchemy.orm" in sys.modules:
        _listen_once()


@cache
def _listen_once() -> None:
    from sqlalchemy import event, orm  # optional, but the application has already imported it

    for name in ("after_transaction_create", "after_attach"):
        event.listen(orm.Session, name, _note)
    event.listen(orm.Session, "pending_to_transient", _note_dropped)


def _note(session: object, _: object) -> None:
    if (sessions := _used.get()) is not None:
        sessions.add(session)


def _note_dropped(session: Any, _: object) -> None:
    """Record that a session discarded an object before flushing it, unless a savepoint rollback was the cause."""
    if (sessions := _used.get()) is not None and not session.in_nested_transaction():
        sessions.has_dropped_objects = True
