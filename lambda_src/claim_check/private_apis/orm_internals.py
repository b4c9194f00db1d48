"""The undocumented attributes of Django's connections, and of SQLAlchemy's sessions. It imports neither library."""

from typing import Any


def open_atomic_blocks(django_connection: Any) -> list[object]:
    blocks: list[object] = django_connection.atomic_blocks
    return blocks


def has_had_errors(django_connection: Any) -> bool:
    return bool(django_connection.errors_occurred)


def request_health_check(django_connection: Any) -> None:
    """Have Django test a connection before its next query, and replace it if the server has closed it."""
    django_connection.health_check_enabled = True
    django_connection.health_check_done = False


def unflushed_deletions(session: Any) -> object:
    """Return a session's own collection of them. No event reports a deletion before its flush."""
    return getattr(session, "_deleted", None)


def creator_of(engine: Any) -> Any:
    """Return the ``creator`` that a SQLAlchemy engine was given. The only public way to learn it would connect."""
    return engine.pool._creator  # noqa: SLF001 - see above
