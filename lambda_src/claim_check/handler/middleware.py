"""Runs a handler inside the application's context managers, which can replace its error but not suppress it."""

import inspect
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, suppress
from typing import Any, Final

from claim_check.errors import InvalidSetting, LostLease
from claim_check.handler.call_loop import Paused
from claim_check.handler.calling import deciding_error
from claim_check.handler.commit import LostRace, TransactionConflict
from claim_check.handler.message import Message
from claim_check.payloads.room import StartOver

type Middleware = Callable[[Message], AbstractContextManager[object]]
"""A function that takes the message, and returns a context manager."""

type _Call = Callable[[Message, Any], object]

_RESTARTS: Final = (StartOver, Paused, LostRace, TransactionConflict, LostLease)
"""The library ends a call with these so that another can follow."""

_FIX: Final = (
    "Fix: list functions that take the message, each a plain `def` with @contextlib.contextmanager. They enclose async "
    "handlers too"
)


class CallInterrupted(BaseException):
    """What middleware sees in place of one of `_RESTARTS`.

    An error tracker's ``except Exception`` lets it pass. After a clean exit, a middleware with a transaction of its own
    would commit half of the handler's writes.
    """


def checked(middleware: Sequence[Middleware]) -> tuple[Middleware, ...]:
    """Return a router's middleware, or raise `InvalidSetting` if an item can't return a context manager."""
    if not isinstance(middleware, Sequence):
        raise InvalidSetting(f"middleware: must be a list. {_FIX}")
    for index, item in enumerate(middleware):
        if not _may_return_context_manager(item):
            raise InvalidSetting(f"middleware[{index}]: doesn't return a context manager for `with`. {_FIX}")
    return tuple(middleware)


def _may_return_context_manager(item: object) -> bool:
    if not callable(item) or inspect.isgeneratorfunction(item):
        return False
    function = inspect.unwrap(item)
    return not (inspect.isasyncgenfunction(function) or inspect.iscoroutinefunction(function))


def inside(middleware: Sequence[Middleware], call: _Call) -> _Call:
    """Wrap a blocking call of a handler in each item of ``middleware``. The first is outermost."""
    for item in reversed(middleware):
        call = _enclosed(item, call)
    return call


def _enclosed(middleware: Middleware, call: _Call) -> _Call:
    def enclosed(message: Message, tx: object) -> object:
        raised: list[BaseException] = []
        try:
            with suppress(CallInterrupted), middleware(message):
                try:
                    return call(message, tx)
                except BaseException as error:
                    raised.append(error)
                    if isinstance(error, Exception) and isinstance(deciding_error(error), _RESTARTS):
                        raise CallInterrupted from None
                    raise
            raise raised[0]  # if a suppressed error ended here, the writes before it would commit
        finally:
            raised.clear()  # its traceback leads back to this frame, and keeps the handler's data in memory

    return enclosed
