"""Support for handlers that use Django or SQLAlchemy. Neither is imported unless the application has imported it.

A web framework checks and releases its database connections between requests, so a consumer has to do the same between
messages. This module also rejects writes on an ORM's own connection: they're outside the handler's transaction, so
they would be repeated after a crash. In a load, they can be lost too, if they're committed later than their batch.
"""

from __future__ import annotations

import inspect
import re
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache, wraps
from typing import Any, Final, TypeVar, cast
from weakref import WeakSet

from claim_check.errors import CommitFailed, InvalidSetting
from claim_check.handler.unit_of_work import refuse
from claim_check.runtime import PerProcess

_WRITE: Final = (
    r"(?is)(?:\s|--[^\r\n]*[\r\n]|/\*(?:(?!/\*|\*/).)*\*/)*"  # leading comments, unless they're nested
    r"(INSERT|UPDATE|DELETE|MERGE|WITH\s.*\b(INSERT\s+INTO|UPDATE\s+\S+\s+SET|DELETE\s+FROM))\s"
)

_OUTSIDE: Final = (
    "the handler writes through {} outside its transaction, so a retry or a crash would repeat this write. Fix: if "
    "that's harmless, make the write inside 'with claim_check.safe_to_repeat():'. Otherwise {}, or first insert "
    "message.effect_token into a unique column in the same transaction, and skip the work if it exists. For a load, "
    "see docs/guides/orms.md#use-django-in-a-load"
)
_UNCOMMITTED: Final = (
    "apply(batch, tx) left the ORM's writes uncommitted, so a pause or an error would lose them. Fix: in apply, give "
    "each item its own ORM transaction and token, as in docs/guides/orms.md#use-django-in-a-load"
)
_DJANGO_FIX: Final = "write through tx"
_SQLALCHEMY_FIX: Final = "create the engine with creator=tx.join"

_DJANGO_WITH_HEALTH_CHECKS: Final = (4, 1)

_Function = TypeVar("_Function", bound=Callable[..., Any])


class _Handling:
    """Tracks whether a handler may write through an ORM outside its transaction, for one message.

    ``effect_token`` is `Message.effect_token`, an idempotency key that is the same on every delivery of the event. Once
    an SQL statement has the token in its parameters, the handler is assumed to be idempotent, and may write.
    """

    def __init__(self, effect_token: str, django_connections: list[Any]) -> None:
        self.effect_token = effect_token
        self.is_guarded = False
        self.earlier_blocks = {block for connection in django_connections for block in connection.atomic_blocks}
        """The ``atomic()`` blocks that were open before the handler began, such as a test fixture's."""


_handling: Final[ContextVar[_Handling | None]] = ContextVar("the message of a handler", default=None)

_batch_writes: Final[ContextVar[list[Callable[[], bool]] | None]] = ContextVar("the writes of a batch", default=None)
"""For each ORM write that a load's ``apply`` has made, a function that says whether it's still uncommitted."""

_repeatable_blocks: Final[ContextVar[frozenset[object]]] = ContextVar("safe_to_repeat blocks", default=frozenset())

_begun_by_handlers: Final[WeakSet[Any]] = WeakSet()
"""The SQLAlchemy connections whose latest transaction was begun by a handler, rather than by a test fixture."""

_django_connections: Final[WeakSet[Any]] = WeakSet()
"""The Django connections of all threads, because an async handler runs its queries in a ``sync_to_async`` thread."""

_lock: Final = PerProcess(threading.Lock)


def safe_to_repeat() -> SafeToRepeat:
    """Allow ORM writes outside the handler's transaction, where repeating them is harmless.

    ::

        with safe_to_repeat():
            Tenant.objects.get_or_create(name=message.tenant_id)

    Without this, a write through Django, or through a SQLAlchemy engine that doesn't use ``tx.join``, fails the
    attempt. Such a write stays if the attempt fails, and a retry makes it again, possibly after a newer event's.

    Returns:
        A context manager for use in a handler. It covers the tasks and threads that its block starts. You can also
        decorate a sync or async function with it, as in ``@safe_to_repeat()``.
    """
    return SafeToRepeat()


class SafeToRepeat:
    """One `safe_to_repeat` block. It keeps no reset token, because a generator can be closed in another context."""

    def __enter__(self) -> None:
        _repeatable_blocks.set(_repeatable_blocks.get() | {self})

    def __exit__(self, *_: object) -> None:
        _repeatable_blocks.set(_repeatable_blocks.get() - {self})

    def __call__(self, function: _Function) -> _Function:
        def call(*arguments: object, **options: object) -> object:
            with SafeToRepeat():
                return function(*arguments, **options)

        async def call_async(*arguments: object, **options: object) -> object:
            with SafeToRepeat():
                return await function(*arguments, **options)

        return cast("_Function", wraps(function)(call_async if inspect.iscoroutinefunction(function) else call))


@contextmanager
def watching_orms(effect_token: str | None = None) -> Iterator[None]:
    """Manage ORM connections during a message. With ``effect_token``, also reject writes outside its transaction."""
    if "sqlalchemy.engine" in sys.modules:
        with _lock.get():  # SQLAlchemy can't add a listener while another thread is calling the listeners
            _listen_to_sqlalchemy()
    django_connections = _connections_of_this_thread()
    _request_health_checks(django_connections)
    token = _handling.set(None if effect_token is None else _Handling(effect_token, django_connections))
    outer_blocks = _repeatable_blocks.set(frozenset())  # a block around a worker or a test doesn't cover its messages
    try:
        yield
    finally:
        _repeatable_blocks.reset(outer_blocks)
        _handling.reset(token)
        close_django_connections(only_pooled=True)  # a pool may have fewer connections than there are threads


@contextmanager
def watching_batch() -> Iterator[None]:
    """Raise if a load's ``apply`` returns with an ORM write uncommitted, because the load would advance regardless."""
    writes: list[Callable[[], bool]] = []
    token = _batch_writes.set(writes)
    try:
        yield
    finally:
        _batch_writes.reset(token)
    if any(is_uncommitted() for is_uncommitted in writes):
        error = CommitFailed(_UNCOMMITTED)
        error.permanent = True  # type: ignore[misc]  # smaller batches would find their uncommitted tokens, and pass
        raise error


def _note_in_batch(statement: object, is_uncommitted: Callable[[], bool]) -> None:
    writes = _batch_writes.get()
    if writes is not None and re.match(_WRITE, str(statement)):
        writes.append(is_uncommitted)


def _check_write(statement: object, values: object, library: str, fix: str) -> None:
    handling = _handling.get()
    if handling is None or handling.is_guarded:
        return
    handling.is_guarded = _contains(values, handling.effect_token)
    if not handling.is_guarded and not _repeatable_blocks.get() and re.match(_WRITE, str(statement)):
        refuse(InvalidSetting(_OUTSIDE.format(library, fix)))


def _contains(values: object, text: str) -> bool:
    if isinstance(values, dict):
        values = list(values.values())
    if not isinstance(values, list | tuple) or not values:
        return False
    is_in_first_row = _contains(values[0], text)  # `executemany` has a list of rows
    return is_in_first_row or any(isinstance(value, str) and text in value for value in values)


# --- Django ---------------------------------------------------------------------------------------------------------


def _connections_of_this_thread() -> list[Any]:
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    if settings is None or connections is None or not settings.configured:
        return []
    if sys.modules["django"].VERSION < _DJANGO_WITH_HEALTH_CHECKS:
        return []
    _listen_to_django()
    return list(connections.all(initialized_only=True))


def close_django_connections(*, only_pooled: bool = False) -> None:
    """Close this thread's Django connections, or return them to their pool."""
    for connection in _connections_of_this_thread():
        if not connection.in_atomic_block and (not only_pooled or connection.settings_dict["OPTIONS"].get("pool")):
            connection.close()


def _request_health_checks(own: list[Any]) -> None:
    """Have Django test a connection before its next query, and replace it if the server has closed it.

    Django's ``close_old_connections`` isn't used, because with Django's default settings it closes healthy connections
    too.
    """
    for connection in own:
        _watch(connection)
    with _lock.get():
        failed = [connection for connection in _django_connections if connection.errors_occurred]
    for connection in (*own, *failed):
        if connection.autocommit and not connection.in_atomic_block:
            connection.health_check_enabled = True
            connection.health_check_done = False


@cache
def _listen_to_django() -> None:
    from django.db.backends.signals import connection_created  # optional, and already imported by the application

    connection_created.connect(_watch)


def _watch(connection: Any, **_signal: object) -> None:
    with _lock.get():
        _django_connections.add(connection)
        if _execute_in_django not in connection.execute_wrappers:
            connection.execute_wrappers.insert(0, _execute_in_django)  # Django's execute_wrapper() pops the last one


def _execute_in_django(execute: Callable[..., object], statement: object, values: object, *rest: Any) -> object:
    if handling := _handling.get():
        _many, context = rest
        connection = context["connection"]
        if not (connection.vendor == "sqlite" and connection.is_in_memory_db()):
            _check_write(statement, values, "Django's ORM", _DJANGO_FIX)
            _note_in_batch(statement, lambda: not handling.earlier_blocks.issuperset(connection.atomic_blocks))
    return execute(statement, values, *rest)


# --- SQLAlchemy -----------------------------------------------------------------------------------------------------


@cache
def _listen_to_sqlalchemy() -> None:
    from sqlalchemy import event  # optional, and already imported by the application
    from sqlalchemy.engine import Connection, Engine

    event.listen(Engine, "before_cursor_execute", _execute_in_sqlalchemy)
    if hasattr(Connection, "get_transaction"):  # SQLAlchemy 1.3 doesn't have it
        event.listen(Engine, "begin", _begin_in_sqlalchemy)


def _begin_in_sqlalchemy(connection: Any) -> None:
    if _handling.get() is None:
        _begun_by_handlers.discard(connection)
    else:
        _begun_by_handlers.add(connection)


def _is_in_memory(url: Any) -> bool:
    return url.get_backend_name() == "sqlite" and (
        not url.database or ":memory:" in url.database or url.query.get("mode") == "memory"
    )


def _execute_in_sqlalchemy(connection: Any, _cursor: object, statement: str, values: object, *_: object) -> None:
    pooled = connection.connection
    driver_connection = getattr(pooled, "dbapi_connection", None) or pooled.connection  # its name in SQLAlchemy 1.3
    is_joined = type(driver_connection).__module__.startswith("claim_check.")
    if is_joined or _is_in_memory(connection.engine.url):
        return
    _check_write(statement, values, "its own SQLAlchemy engine", _SQLALCHEMY_FIX)
    if connection in _begun_by_handlers and (begun := connection.get_transaction()):
        # Read autocommit last, and only after the batch: MySQL's connector runs a query, which resets FOUND_ROWS().
        _note_in_batch(statement, lambda: begun.is_active and getattr(driver_connection, "autocommit", None) is False)
