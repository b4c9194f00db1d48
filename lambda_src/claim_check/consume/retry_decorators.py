"""Warns about a retry decorator on a function that receives a transaction.

A second try looks like any other write, so only the decorators of well-known libraries can be recognized.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from functools import partial
from types import FunctionType, MethodType
from typing import Any, Final

from claim_check.caller_warning import warn_caller
from claim_check.consume.calling import name_of

_LIBRARIES: Final = frozenset({"backoff", "stamina", "tenacity"})

_RETRIED: Final = (
    "{} has a retry decorator. Its retries don't undo earlier writes through tx, so those can be applied twice. Fix: "
    "move the decorator to a function that doesn't use tx, or remove it and set the pipeline's retry_for"
)


def warn_if_retried(handler: Callable[..., Any]) -> None:
    """Warn if a handler, a route, or an ``apply`` function has a retry decorator, even beneath other decorators."""
    try:
        function = inspect.unwrap(handler, stop=_is_retry_wrapper)
    except ValueError:  # it claims to wrap itself
        return
    if isinstance(function, partial):
        warn_if_retried(function.func)
    elif _is_retry_wrapper(function) or _has_retried_call_method(function):
        warn_caller(_RETRIED.format(name_of(function)))


def _has_retried_call_method(handler: object) -> bool:
    return _is_retry_wrapper(inspect.unwrap(type(handler).__call__, stop=_is_retry_wrapper))


def _is_retry_wrapper(function: object) -> bool:
    if isinstance(function, MethodType):
        function = function.__func__
    if not isinstance(function, FunctionType):
        return False
    module: str = function.__globals__.get("__name__", "")  # `wraps` overwrites __module__
    return module.partition(".")[0] in _LIBRARIES
