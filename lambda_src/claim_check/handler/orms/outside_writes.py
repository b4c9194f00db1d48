"""Rejects a handler's writes on an ORM's own connection.

::

    def handle(message):
        order = message.json()
        Payment.objects.create(cents=order["cents"])  # Django commits this at once
        notify_bank(order)  # if this fails, the retry creates a second payment

Such a write is allowed inside `safe_to_repeat`, or once a statement has used ``message.effect_token``. A load's
``apply`` must also commit it before returning, because the load moves past its batch regardless.

`django_connections` and `sqlalchemy_engines` report the statements. Tested in tests/stores/test_sql_applications.py.
"""

import inspect
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import wraps
from typing import Any, Final, cast

from claim_check.errors import CommitFailed, InvalidSetting
from claim_check.handler.unit_of_work import refuse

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


class WatchedHandler:
    """Tracks whether a handler may write through an ORM outside its transaction, for one message.

    ``effect_token`` is `Message.effect_token`, an idempotency key that is the same on every delivery of the event. Once
    an SQL statement has the token in its parameters, the handler is assumed to be idempotent, and may write.
    """

    def __init__(self, effect_token: str, earlier_blocks: set[object]) -> None:
        self.effect_token = effect_token
        self.has_used_token = False
        self.earlier_blocks = earlier_blocks
        """Django's ``atomic()`` blocks that were open before the handler began, such as a test fixture's."""


_watched: Final[ContextVar[WatchedHandler | None]] = ContextVar("the message of a handler", default=None)

_batch_writes: Final[ContextVar[list[Callable[[], bool]] | None]] = ContextVar("the writes of a batch", default=None)
"""For each ORM write that a load's ``apply`` has made, a function that says whether it's still uncommitted."""

_repeatable_blocks: Final[ContextVar[frozenset[object]]] = ContextVar("safe_to_repeat blocks", default=frozenset())


def safe_to_repeat() -> SafeToRepeat:
    """Allow ORM writes outside the handler's transaction, where repeating them is harmless.

    ::

        with safe_to_repeat():
            Tenant.objects.get_or_create(name=message.tenant_id)

    Without this, a write through Django, or through a SQLAlchemy engine with its own connections, fails the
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

    def __call__[Function: Callable[..., Any]](self, function: Function) -> Function:
        def call(*arguments: object, **options: object) -> object:
            with SafeToRepeat():
                return function(*arguments, **options)

        async def call_async(*arguments: object, **options: object) -> object:
            with SafeToRepeat():
                return await function(*arguments, **options)

        return cast("Function", wraps(function)(call_async if inspect.iscoroutinefunction(function) else call))


def watched_handler() -> WatchedHandler | None:
    return _watched.get()


@contextmanager
def watching_handler(effect_token: str | None, earlier_blocks: set[object]) -> Iterator[None]:
    """Reject the block's writes outside its transaction, unless ``effect_token`` is None."""
    watched = None if effect_token is None else WatchedHandler(effect_token, earlier_blocks)
    # A `safe_to_repeat` block around a worker or a test doesn't cover its messages.
    with _watched.set(watched), _repeatable_blocks.set(frozenset()):
        yield


@contextmanager
def watching_batch() -> Iterator[None]:
    """Raise if a load's ``apply`` returns with an ORM write uncommitted, because the load would advance regardless."""
    writes: list[Callable[[], bool]] = []
    with _batch_writes.set(writes):
        yield
    if any(is_uncommitted() for is_uncommitted in writes):
        error = CommitFailed(_UNCOMMITTED)
        error.permanent = True  # type: ignore[misc]  # smaller batches would find their uncommitted tokens, and pass
        raise error


def note_in_batch(statement: object, is_uncommitted: Callable[[], bool]) -> None:
    """If a statement is a write in a load's batch, have `watching_batch` check that it gets committed."""
    writes = _batch_writes.get()
    if writes is not None and re.match(_WRITE, str(statement)):
        writes.append(is_uncommitted)


def check_write(statement: object, values: object, library: str, fix: str) -> None:
    """Refuse a statement that's about to run on an ORM's own connection, if a retry would repeat its write."""
    handler = _watched.get()
    if handler is None or handler.has_used_token:
        return
    handler.has_used_token = _contains(values, handler.effect_token)
    if not handler.has_used_token and not _repeatable_blocks.get() and re.match(_WRITE, str(statement)):
        refuse(InvalidSetting(_OUTSIDE.format(library, fix)))


def _contains(values: object, text: str) -> bool:
    if isinstance(values, dict):
        values = list(values.values())
    if not isinstance(values, list | tuple) or not values:
        return False
    is_in_first_row = _contains(values[0], text)  # `executemany` has a list of rows
    return is_in_first_row or any(isinstance(value, str) and text in value for value in values)
