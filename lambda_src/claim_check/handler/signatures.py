"""Decides whether a handler takes the transaction, and rejects a handler that can't take its arguments."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from functools import partial
from types import FunctionType, MethodType
from typing import Any, Final, TypeAlias

from claim_check.errors import InvalidSetting
from claim_check.handler.message import Message

Handler: TypeAlias = Callable[[Message, Any], object] | Callable[[Message], object]
"""A function that takes a message and, optionally, a transaction, whose type depends on the inbox's database."""

HANDLE: Final = ("message", "tx")
APPLY_PUT: Final = ("change", "content", "tx")
APPLY_DELETE: Final = ("change", "tx")

FITTED: Final = "__claim_check_fitted__"
"""The attribute of a wrapper that takes the transaction, and passes it on only if the handler does too."""

_NAMES_OF_TX: Final = frozenset({"tx", "_tx", "transaction"})


def takes_transaction(handler: Callable[..., Any], names: tuple[str, ...], name: str) -> bool:
    """Return whether to pass a handler all of the arguments in ``names``, rather than all but the last.

    A decorator that takes the transaction in ``*args`` leaves that to the function inside it. But it may supply other
    arguments, so the function inside an application's decorator is never rejected.

    Raises:
        InvalidSetting: The handler can be called in neither way.
    """
    is_decorated = False
    while True:
        if is_our_wrapper(handler) and hasattr(handler, FITTED):
            return True
        try:
            signature = inspect.signature(handler, follow_wrapped=False)
        except (TypeError, ValueError):  # some compiled functions have no signature
            return True
        inner = _undecorated(handler)
        if inner is None or not _passes_on(signature, names):
            break
        is_decorated |= not is_our_wrapper(handler)
        handler = inner
    if inner is not None and (type(handler) is not FunctionType or hasattr(handler, "__signature__")):
        is_decorated = True  # this may be a proxy, which shows the signature of the function inside it
    bind = signature.bind_partial if is_decorated else signature.bind
    if _binds(bind, names):
        return True
    if _binds(bind, names[:-1]) and _NAMES_OF_TX.isdisjoint(signature.parameters):
        return False
    if is_decorated:
        return True
    plain = [one.replace(annotation=one.empty, default=one.empty) for one in signature.parameters.values()]
    raise InvalidSetting(
        f"{name}: takes {inspect.Signature(plain)}. Fix: take ({', '.join(names)}), or ({', '.join(names[:-1])}) if "
        "it doesn't use the transaction, and give any other parameter a default"
    )


def is_our_wrapper(handler: object) -> bool:
    """Return whether a function is one of this library's decorators around another."""
    module: str = getattr(handler, "__globals__", {}).get("__name__", "")  # `wraps` overwrites __module__
    return module.startswith("claim_check.") and hasattr(handler, "__wrapped__")


def _passes_on(signature: inspect.Signature, names: tuple[str, ...]) -> bool:
    """Return whether the transaction would land in ``*args``, rather than in a parameter of its own."""
    return any(one.kind is one.VAR_POSITIONAL for one in list(signature.parameters.values())[: len(names)])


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
