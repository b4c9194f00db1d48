"""Calls a sync or async handler, and checks beforehand that the handler accepts the message.

A `Router` must have a route for the message. If the handler is decorated with `expecting`, the message's claim must
match the claim that the application recorded.
"""

import inspect
import math
from collections.abc import Awaitable, Callable, Mapping
from contextlib import nullcontext
from contextvars import ContextVar
from functools import partial, wraps
from types import AsyncGeneratorType, FunctionType, GeneratorType, MethodType
from typing import Any, Final, NamedTuple, cast

from claim_check.errors import (
    ClaimMismatch,
    ConsumeError,
    HandlerFailed,
    InvalidSetting,
    LostLease,
    RetryLater,
    UnsupportedVersion,
)
from claim_check.handler.message import Message, envelope_of
from claim_check.handler.signatures import FITTED, fit_of, hides_model, is_our_wrapper
from claim_check.handler.tasks.forgotten_awaits import watch_for_forgotten_awaits
from claim_check.handler.tasks.returned_futures import is_future, wait_for_futures_in
from claim_check.handler.unit_of_work import find_unit
from claim_check.messages.envelope import Envelope
from claim_check.messages.payload_kinds import Claim
from claim_check.payloads.room import StartOver
from claim_check.runtime import Deadline
from claim_check.telemetry.own_code import ROUTES
lazy from claim_check.handler.tasks import async_calls

_LOOKUPS: Final = "__claim_check_expects__"
"""The attribute that lists a handler's `expecting` functions, so that they can run before the payload is opened."""

_COMPARES: Final = "__claim_check_compares__"
"""The attribute that marks a ``__call__`` method that already runs its instance's `expecting` functions."""

HAS_MIDDLEWARE: Final = "__claim_check_has_middleware__"
"""The attribute that says whether a `Router` runs the application's code before a route, as a decorator does."""

_LAMBDA_CONTEXT: Final = frozenset(
    {"aws_request_id", "function_name", "get_remaining_time_in_millis", "invoked_function_arn", "memory_limit_in_mb"}
)
_NOT_AN_ENTRY_POINT: Final = (
    "{}: reads {} from the Lambda context, but a handler receives a message and a transaction. Fix: remove "
    "decorators such as @logger.inject_lambda_context and log with message.logger, or apply them to "
    "entry_point = claim_check.lambda_handler(handle). If the pipeline creates your function, keep its handler "
    'argument, and set pipeline.function.node.default_child.handler = "MODULE.entry_point"'
)
_HIDDEN_MODEL: Final = (
    "{}: reads {} from a Message, because its decorator takes the message instead of the parsed payload. Fix: make "
    "the decorator's wrapper take *args in its place, or replace the decorator with a Router's middleware"
)
_RETURNED_FAILURES: Final = (
    "{}: returned batchItemFailures, so nothing was committed. Fix: raise the exception instead, so that the log shows "
    "why the message failed"
)

type ExpectedClaim = Callable[[Envelope], Claim | Awaitable[Claim | None] | None]
"""A function that returns the claim that the application recorded for a message, or None if there isn't one."""


class _Comparisons(NamedTuple):
    """A message, and the `expecting` functions that have accepted its claim in the current call of the handler."""

    envelope: Envelope
    passed: list[ExpectedClaim]


_comparisons: Final[ContextVar[_Comparisons | None]] = ContextVar("comparisons of a claim", default=None)


def expecting[Handler: Callable[..., Any]](find: ExpectedClaim) -> Callable[[Handler], Handler]:
    """Decorate a handler so that it runs only if the message's claim matches the one your application recorded.

    ::

        @expecting(recorded_claim)
        def handle(message, tx): ...

    If the claims differ, the handler isn't called and the message is dead-lettered as `ClaimMismatch`. An exception
    from ``find`` is treated like one from the handler.

    On the pipeline's handler or one of its routes, the outermost ``expecting`` compares the claims before the payload
    is downloaded. Any other does so when its function is called. If ``find`` returns None before a decorator above
    ``expecting`` or the router's middleware has run, it's called again afterward.

    Args:
        find: A function that takes the `Envelope` and returns the claim that your application stored for the event, or
            None if there isn't one.

    Returns:
        A decorator for your handler.
    """

    def decorate(handler: Handler) -> Handler:
        if isinstance(handler, staticmethod | classmethod):
            return cast("Handler", type(handler)(decorate(handler.__func__)))
        _mark(handler, find)
        if isinstance(handler, FunctionType | MethodType | partial):
            return cast("Handler", _comparing(handler, find))
        _compare_in_calls_of(handler if isinstance(handler, type) else type(handler))
        return handler

    return decorate


def _mark(handler: object, find: ExpectedClaim) -> None:
    """Add a lookup to the undecorated handler, which a router already has if ``expecting`` is above ``router.on``."""
    if isinstance(handler, MethodType):  # it can't have attributes
        return
    setattr(handler, _LOOKUPS, (*getattr(handler, _LOOKUPS, ()), find))
    if is_our_wrapper(handler):
        _mark(vars(handler)["__wrapped__"], find)


def _comparing(handler: Callable[..., Any], find: ExpectedClaim) -> Callable[..., Any]:
    wrapper: Callable[..., Any] = _preceded_by(lambda *arguments: check_claim(wrapper, *arguments), handler)
    setattr(wrapper, _LOOKUPS, (find,))  # the handler's other lookups may belong to other routes
    return wrapper


def _compare_in_calls_of(kind: type) -> None:
    """Make each instance of a callable class run its own lookups, if it has any.

    A wrapper around the instance would hide its type and its own methods.
    """
    method = inspect.getattr_static(kind, "__call__", None)
    if isinstance(method, FunctionType) and not hasattr(method, _COMPARES):
        wrapper = _preceded_by(check_claim, method)
        setattr(wrapper, _COMPARES, True)
        setattr(kind, "__call__", wrapper)  # noqa: B010 - type checkers reject assigning to a method


def _preceded_by(check: Callable[..., None], handler: Callable[..., Any]) -> Callable[..., Any]:
    def call(*arguments: object, **options: object) -> object:
        check(*arguments, *options.values())
        return handler(*arguments, **options)

    async def call_async(*arguments: object, **options: object) -> object:
        check(*arguments, *options.values())
        return await handler(*arguments, **options)

    wrapper = call_async if inspect.iscoroutinefunction(handler) else call  # outer decorators may ask which it is
    wraps(_function_of(handler))(wrapper)
    wraps(handler, assigned=())(wrapper)
    return wrapper


def route_of(routes: Mapping[str, Callable[..., Any]], event_type: str) -> Callable[..., Any]:
    """Return the handler for an event type.

    Raises:
        UnsupportedVersion: No handler is registered for the event type.
    """
    if event_type not in routes:
        raise UnsupportedVersion(
            f"eventType: {event_type} has no route; the router has {', '.join(sorted(routes)) or 'none'}. "
            f'Fix: add @router.on("{event_type}")'
        )
    return routes[event_type]


def check_before_download(handler: object, envelope: Envelope) -> None:
    """Run the checks on a message that don't need its payload, and make it the current message for `check_claim`.

    Raises:
        UnsupportedVersion: ``handler`` is a router, and has no route for the message's event type.
        ClaimMismatch: The message's claim differs from the claim in the application's own records. This is checked only
            if the handler has the `expecting` decorator, which supplies a function to look up that record.
    """
    _comparisons.set(_Comparisons(envelope, []))
    check_claim(handler)
    is_early = False
    while (routes := getattr(handler, ROUTES, None)) is not None:
        is_early |= _inside_decorator(handler) is not None or getattr(handler, HAS_MIDDLEWARE, False)
        handler = route_of(routes, envelope.event_type)
        check_claim(handler, is_early=is_early)


def check_claim(handler: object, *arguments: object, is_early: bool = False) -> None:
    """Compare the current message's claim with each record that a handler expects, unless that's been done already.

    A message among the handler's ``arguments`` takes precedence, because a thread that the application starts has no
    current message. Outside a consumer, as when a test calls the handler directly, nothing is compared.

    A lookup may need something that one of the application's decorators sets up. So if it finds nothing before such a
    decorator has run, it isn't done yet. ``is_early`` says that the handler's router has one, or middleware.
    """
    comparisons = _comparisons_for(arguments)
    if comparisons is None:
        return
    for find in getattr(handler, _LOOKUPS, ()):
        if find not in comparisons.passed:
            expected = synchronous(find)(comparisons.envelope)
            if expected is not None:
                _compare(expected, comparisons.envelope)
            elif is_early or find in getattr(_inside_decorator(handler), _LOOKUPS, ()):
                continue
            comparisons.passed.append(find)


def _inside_decorator(handler: object) -> object:
    """Return what the outermost of the application's `wraps` decorators wraps, or None if the handler has none."""
    wrapped = getattr(handler, "__wrapped__", None)
    if is_our_wrapper(handler):
        return _inside_decorator(wrapped)
    return _inside_decorator(handler.func) if wrapped is None and isinstance(handler, partial) else wrapped


def _comparisons_for(arguments: tuple[object, ...]) -> _Comparisons | None:
    current = _comparisons.get()
    for argument in arguments:
        if type(argument) is Message:
            envelope = envelope_of(argument)
            if current is None or current.envelope is not envelope:
                return _Comparisons(envelope, [])
    return current


def _compare(expected: Claim, envelope: Envelope) -> None:
    """Compare a message's claim with the application's record.

    Raises:
        ClaimMismatch: The recorded object, version, length, or hash differs. The error says which.
    """
    claim = envelope.payload
    if not isinstance(claim, Claim):
        raise ClaimMismatch("payloadRef: missing, but the application's record says that the payload is in S3")
    names = ["bucket", "key", "content_length", "sha256"]
    if None not in {claim.version_id, expected.version_id}:
        names.append("version_id")
    different = [name for name in names if getattr(claim, name) != getattr(expected, name)]
    if different:
        raise ClaimMismatch(f"payloadRef: {', '.join(different)} must match the application's record")


class HandlerCanceled(HandlerFailed):
    """The handler raised an error that is not an `Exception`, such as `asyncio.CancelledError`."""


def synchronous(handler: Callable[..., Any], names: tuple[str, ...] = ()) -> Callable[..., Any]:
    """Wrap a handler like `blocking`, and replace an exception group with the member that decides how it's treated."""
    call = blocking(handler, names)

    @wraps(call)
    def call_without_groups(*arguments: object) -> object:
        try:
            result = call(*arguments)
        except ExceptionGroup as group:
            raise deciding_error(group)  # noqa: B904 - `from` would replace the member's own cause
        if isinstance(result, dict) and result.get("batchItemFailures"):
            raise HandlerFailed(_RETURNED_FAILURES.format(name_of(_function_of(handler))))
        return result

    return call_without_groups


def blocking(
    handler: Callable[..., Any], names: tuple[str, ...] = (), *, in_iterators: bool = True
) -> Callable[..., Any]:
    """Wrap a handler so that calling it blocks until all of its work is done.

    A coroutine function runs on the process's event loop. The wrapper only raises subclasses of `Exception`, apart
    from `SystemExit` and `KeyboardInterrupt`. It leaves an exception group whole, for the application's code to catch.
    ``in_iterators`` includes the work of a returned ``pool.map``. Turn it off if the application may still read that.
    ``names`` lists the arguments that the wrapper takes, of which the handler gets what its signature asks for.

    Raises:
        InvalidSetting: The handler is a class or a generator function, or doesn't take ``names``.
    """
    function = _function_of(handler)
    name = name_of(function)
    _check_runs_when_called(function, name)
    fit = fit_of(handler, names, name)
    watch_for_forgotten_awaits()

    @wraps(handler, assigned=())  # a partial can have attributes of its own
    @wraps(function)
    def call(*arguments: object) -> object:
        unit = find_unit(arguments[-1]) if arguments else None  # other callbacks, such as decoders, get no transaction
        deadline = unit.deadline if unit else None
        try:
            with unit.as_current(arguments[-1]) if unit else nullcontext():
                result = _finished(handler(*fit(arguments)), function, deadline, in_iterators=in_iterators)
        except AttributeError as error:
            if error.name in _LAMBDA_CONTEXT and any(error.obj is argument for argument in arguments):
                raise InvalidSetting(_NOT_AN_ENTRY_POINT.format(name, error.name)) from error
            if isinstance(error.obj, Message) and names and hides_model(handler, name):
                raise InvalidSetting(_HIDDEN_MODEL.format(name, error.name)) from error
            raise
        except Exception, SystemExit, KeyboardInterrupt:
            raise
        except BaseException as error:
            raise _as_exception(error) from error
        if isinstance(result, GeneratorType | AsyncGeneratorType | map):
            raise InvalidSetting(
                f"{name}: returned a {type(result).__name__}, which was never run. Fix: iterate over it"
            )
        return result

    setattr(call, FITTED, True)
    return call


def name_of(function: object) -> str:
    """Name a handler for an error or a warning."""
    return f"handler {function.__module__}:{getattr(function, '__qualname__', type(function).__qualname__)}"


def _as_exception(error: BaseException) -> Exception:
    """Replace an error that isn't an `Exception` with `HandlerCanceled`, keeping the other members of a group."""
    if isinstance(error, Exception):
        return error
    if isinstance(error, BaseExceptionGroup):
        return ExceptionGroup(error.message, [_as_exception(member) for member in error.exceptions])
    return HandlerCanceled(type(error).__qualname__).with_traceback(error.__traceback__)


def _function_of(handler: Callable[..., Any]) -> Callable[..., Any]:
    return handler.func if isinstance(handler, partial) else handler


def _check_runs_when_called(function: Callable[..., Any], name: str) -> None:
    if isinstance(function, type):
        raise InvalidSetting(f"{name}: is a class. Fix: name a function, or a method of an instance")
    for called in (function, type(function).__call__):
        code = inspect.unwrap(called, stop=lambda wrapper: not is_our_wrapper(wrapper))
        if inspect.isgeneratorfunction(code) or inspect.isasyncgenfunction(code):
            raise InvalidSetting(
                f"{name}: is a generator function, so calling it would not run its body. Fix: remove its yield"
            )


def _finished(result: object, handler: Callable[..., Any], deadline: Deadline | None, *, in_iterators: bool) -> object:
    """Wait for the coroutine or futures that a handler returned. If their results are awaitable, wait for those too."""
    if result is None:
        return None
    if inspect.isawaitable(result):
        return _finished(async_calls.run(result, handler, deadline), handler, deadline, in_iterators=in_iterators)
    awaitables = wait_for_futures_in(result, deadline, in_iterators=in_iterators)
    if is_future(result):
        return None if result.cancelled() else _finished(result.result(), handler, deadline, in_iterators=in_iterators)
    for awaitable in awaitables:
        _finished(awaitable, handler, deadline, in_iterators=True)  # nobody gets its result
    return result


def deciding_error(error: Exception) -> Exception:
    """Return the member of an exception group that gives the message the most chances, or the first of several such.

    The other members may be consequences of that error. If they aren't, they're raised again once it's gone. A group
    that is itself a `ConsumeError` says how to treat it, so it's returned unchanged, like any other error.
    """
    if isinstance(error, ExceptionGroup) and not isinstance(error, ConsumeError):
        return max(map(deciding_error, error.exceptions), key=_leniency)
    return error


def _leniency(error: Exception) -> tuple[bool, bool, float, float]:
    is_failure = not isinstance(error, StartOver | LostLease)
    is_refunded = isinstance(error, ConsumeError) and error.refunded
    delay = error.seconds if isinstance(error, RetryLater) else None
    return not is_failure, is_refunded, _attempts_allowed(error), delay or 0


def _attempts_allowed(error: Exception) -> float:
    if not isinstance(error, ConsumeError):
        return math.inf
    if error.permanent:
        return 0
    return error.attempt_limit or math.inf
