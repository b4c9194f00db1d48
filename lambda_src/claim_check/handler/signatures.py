"""Decides which arguments a handler gets, and rejects a handler that can't take them."""

import inspect
from annotationlib import Format
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from operator import itemgetter
from types import FunctionType, MethodType
from typing import Any, Final, NamedTuple

from claim_check.errors import InvalidSetting
from claim_check.handler.parameters import NAMES_OF_TX, Fit, fit_by_annotations

type Handler = Callable[[Any], object] | Callable[[Any, Any], object] | Callable[[Any, Any, Any], object]
"""A function that takes the message, its parsed payload, or both, and optionally a transaction."""

HANDLE: Final = ("message", "tx")
APPLY_PUT: Final = ("change", "content", "tx")
APPLY_DELETE: Final = ("change", "tx")

FITTED: Final = "__claim_check_fitted__"
"""The attribute of a wrapper that takes all arguments, and passes on those that the handler takes."""

_ALL: Final[Fit] = itemgetter(slice(None))
_ALL_BUT_TX: Final[Fit] = itemgetter(slice(-1))


class _Receiver(NamedTuple):
    """The function that receives some of a handler's arguments by name, past any decorators that only pass them on."""

    function: Callable[..., Any]
    signature: inspect.Signature
    is_decorated: bool


def fit_of(handler: Callable[..., Any], names: tuple[str, ...], name: str) -> Fit:
    """Return how to turn the arguments in ``names``, whose last is the transaction, into those that a handler takes.

    A decorator may supply other arguments, so the function inside an application's decorator is never rejected for
    the number of its parameters.

    Raises:
        InvalidSetting: The handler's parameters can't be filled.
    """
    receiver = _receiver_of(handler, len(names)) if names else None
    if names == HANDLE and (fit := _typed_fit(handler, name)):
        return fit
    if receiver is None:
        return _ALL
    signature = receiver.signature
    bind = signature.bind_partial if receiver.is_decorated else signature.bind
    if _binds(bind, names):
        return _ALL
    if _binds(bind, names[:-1]) and NAMES_OF_TX.isdisjoint(signature.parameters):
        return _ALL_BUT_TX
    if receiver.is_decorated:
        return _ALL
    plain = [one.replace(annotation=one.empty, default=one.empty) for one in signature.parameters.values()]
    raise InvalidSetting(
        f"{name}: takes {inspect.Signature(plain)}. Fix: take ({', '.join(names)}), or ({', '.join(names[:-1])}) if "
        "it doesn't use the transaction, and give any other parameter a default"
    )


def hides_model(handler: Callable[..., Any], name: str) -> bool:
    """Return whether a decorator's wrapper gets the message, although the function inside it takes the payload."""
    innermost = handler
    while (inner := _undecorated(innermost)) is not None:
        innermost = inner
    with suppress(InvalidSetting):
        return _typed_fit(handler, name) is None and _typed_fit(innermost, name) is not None
    return False


def _typed_fit(handler: Callable[..., Any], name: str) -> Fit | None:
    """Read the annotations of the function that names the first argument.

    If that's a decorator's wrapper, it gets the message, which it may parse itself. Its annotations say nothing,
    because `functools.wraps` copied them from the function inside it.
    """
    receiver = _receiver_of(handler, 1)
    if receiver is None:
        return None
    function = _plain_function(receiver.function)
    if type(function) is FunctionType and hasattr(function, "__wrapped__") and not hasattr(function, "__signature__"):
        return None
    namespace = getattr(inspect.unwrap(function), "__globals__", {})
    parameters = list(receiver.signature.parameters.values())
    return fit_by_annotations(parameters, namespace, name, is_decorated=receiver.is_decorated)


def _receiver_of(handler: Callable[..., Any], count: int) -> _Receiver | None:
    """Find the function that names the first ``count`` arguments, or return None if it just takes them all."""
    is_decorated = False
    while not (is_our_wrapper(handler) and hasattr(handler, FITTED)):
        try:
            signature = signature_of(handler)
        except TypeError, ValueError:  # some compiled functions have no signature
            return None
        inner = _undecorated(handler)
        if inner is None or not _passes_on(signature, count):
            # A proxy shows the signature of the function inside it.
            may_be_proxy = type(handler) is not FunctionType or hasattr(handler, "__signature__")
            return _Receiver(handler, signature, is_decorated or (inner is not None and may_be_proxy))
        is_decorated |= not is_our_wrapper(handler)
        handler = inner
    return None


def signature_of(function: Callable[..., Any]) -> inspect.Signature:
    """Return a function's own signature, even if an annotation has a name that's imported only for type checkers."""
    return inspect.signature(function, follow_wrapped=False, annotation_format=Format.FORWARDREF)


def _plain_function(handler: Any) -> Any:
    """Return the function behind a partial, a method, or a callable instance."""
    if isinstance(handler, partial):
        return _plain_function(handler.func)
    if isinstance(handler, MethodType):
        return handler.__func__
    if not hasattr(handler, "__wrapped__") and isinstance(type(handler).__call__, FunctionType):
        return type(handler).__call__
    return handler


def is_our_wrapper(handler: object) -> bool:
    """Return whether a function is one of this library's decorators around another."""
    module: str = getattr(handler, "__globals__", {}).get("__name__", "")  # `wraps` overwrites __module__
    return module.startswith("claim_check.") and hasattr(handler, "__wrapped__")


def _passes_on(signature: inspect.Signature, count: int) -> bool:
    """Return whether the last of ``count`` arguments would land in ``*args``, rather than in a parameter of its own."""
    return any(one.kind is one.VAR_POSITIONAL for one in list(signature.parameters.values())[:count])


def _binds(bind: Callable[..., object], arguments: tuple[str, ...]) -> bool:
    try:
        bind(*arguments)
    except TypeError:
        return False
    return True


def _undecorated(handler: Any) -> Any:
    """Return a handler without its outermost `functools.wraps` decorator, or None if it has none."""
    if isinstance(handler, partial):
        inner = _undecorated(handler.func)
        return None if inner is None else partial(inner, *handler.args, **handler.keywords)
    if isinstance(handler, MethodType):
        inner = _undecorated(handler.__func__)
        return None if inner is None else MethodType(inner, handler.__self__)
    if not hasattr(handler, "__wrapped__") and isinstance(type(handler).__call__, FunctionType):
        return _undecorated(handler.__call__)
    return getattr(handler, "__wrapped__", None)
