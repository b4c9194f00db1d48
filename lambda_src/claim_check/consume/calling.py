"""Calls a handler, and compares the claim of its message with the application's own record."""

from __future__ import annotations

import inspect
import os
import traceback
from collections.abc import Awaitable, Callable
from functools import partial, wraps
from types import AsyncGeneratorType, GeneratorType
from typing import Any, Final, TypeAlias, TypeVar

from claim_check.envelope import Claim, Envelope
from claim_check.errors import (
    ClaimMismatch,
    HandlerFailed,
    InvalidSetting,
)

_ATTRIBUTE: Final = "__claim_check_expects__"

ExpectedClaim: TypeAlias = "Callable[[Envelope], Claim | Awaitable[Claim | None] | None]"
"""Looks up the claim that the domain has on record for a message; None if it has none."""

_Handler = TypeVar("_Handler", bound=Callable[..., Any])


def expecting(find: ExpectedClaim) -> Callable[[_Handler], _Handler]:
    """Run a handler only if the claim of the message is the one that the application has recorded.

    ::

        @expecting(recorded_claim)
        def handle(message, tx): ...

    The claims are compared before the payload is fetched. If they differ, the handler is not called, and the message is
    dead-lettered with the error `ClaimMismatch`. An error that ``find`` raises counts as the handler's.

    Args:
        find: Given the envelope, returns the claim that the domain has stored, or None if it has none.
    """

    def mark(handler: _Handler) -> _Handler:
        setattr(handler, _ATTRIBUTE, find)
        return handler

    return mark


def check_expected(handler: object, envelope: Envelope) -> None:
    """Compare a message's claim with the domain's record, if the handler names one.

    Raises:
        ClaimMismatch: The record has another object, version, length or hash; the text names what differs.
    """
    find: ExpectedClaim | None = getattr(handler, _ATTRIBUTE, None)
    expected = None if find is None else synchronous(find)(envelope)
    if expected is None:
        return
    claim = envelope.payload
    if not isinstance(claim, Claim):
        raise ClaimMismatch("payloadRef: missing, but the domain's record says that the payload is in S3")
    names = ["bucket", "key", "content_length", "sha256"]
    if None not in {claim.version_id, expected.version_id}:
        names.append("version_id")
    different = [name for name in names if getattr(claim, name) != getattr(expected, name)]
    if different:
        raise ClaimMismatch(f"payloadRef: {', '.join(different)} not as in the domain's record")


class HandlerCanceled(HandlerFailed):
    """The handler raised an error that is not an `Exception`, such as `asyncio.CancelledError`."""


def synchronous(handler: Callable[..., Any]) -> Callable[..., Any]:
    """The handler as a function that returns when its work is done: a coroutine function gets an event loop per call.

    Whatever it raises is an `Exception`, unless it asks the process to end.

    Raises:
        InvalidSetting: Calling the handler would not run it.
    """
    function = handler.func if isinstance(handler, partial) else handler
    name = f"handler {function.__module__}:{getattr(function, '__qualname__', type(function).__qualname__)}"
    if isinstance(function, type):
        raise InvalidSetting(f"{name}: is a class. Fix: name a function, or a method of an instance")
    for code in (function, type(function).__call__):
        if inspect.isgeneratorfunction(code) or inspect.isasyncgenfunction(code):
            raise InvalidSetting(f"{name}: is a generator function, which a call does not run. Fix: remove its yield")

    @wraps(handler, assigned=())  # what `expecting` has marked may be a partial, not its function
    @wraps(function)
    def call(*arguments: object) -> object:
        try:
            result = handler(*arguments)
            while inspect.isawaitable(result):
                result = _run(result)
        except (Exception, SystemExit, KeyboardInterrupt):
            if os.environ.get("CLAIM_CHECK_TRACEBACKS"):  # set on the embedded AWS only: they may quote payloads
                traceback.print_exc()
            raise
        except BaseException as error:
            raise HandlerCanceled(type(error).__qualname__).with_traceback(error.__traceback__) from error
        if isinstance(result, GeneratorType | AsyncGeneratorType | map):
            raise InvalidSetting(
                f"{name}: returned a {type(result).__name__}, which was never run. Fix: iterate over it"
            )
        return result

    return call


def _run(awaitable: Awaitable[object]) -> object:
    import asyncio  # noqa: PLC0415 - takes 70 ms, which other handlers need not wait for

    async def main() -> object:
        return await awaitable

    return asyncio.run(main())
