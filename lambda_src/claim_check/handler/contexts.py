"""Keeps one message's state from the next: context variables, `decimal` settings, and Powertools' log keys."""

from __future__ import annotations

import decimal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import Context, ContextVar, copy_context
from functools import wraps
from typing import Any, Final, TypeVar

from claim_check.runtime import PerProcess

_UNCHANGED_SETTINGS: Final = decimal.Context(
    prec=28,
    rounding=decimal.ROUND_HALF_EVEN,
    Emin=-999_999,
    Emax=999_999,
    capitals=1,
    clamp=0,
    traps=[decimal.InvalidOperation, decimal.DivisionByZero, decimal.Overflow],
)

_SETTINGS_FUNCTIONS: Final = frozenset({"getcontext", "setcontext"})

_OF_ONE_THREAD: Final = "asgiref.local"
"""The name of the variables that hold Django's per-thread state, such as its cache clients and active time zone.

Up to version 3.11, asgiref stores a dict in each of them, and returns its values to any thread that inherits it.
"""

_Result = TypeVar("_Result")


class MessageContexts:
    """Runs each message in a copy of the current context, with its own copy of the `decimal` settings."""

    def __init__(self) -> None:
        self._of_late_import: decimal.Context | None = None

    def run(self, process: Callable[[], _Result]) -> _Result:
        """Call ``process``. If it imports a module that sets up `decimal`, later messages get those settings too."""
        context = copy_context()
        settings = self._of_late_import or _settings_in(context)
        context.run(decimal.setcontext, settings.copy())
        modules = len(sys.modules)
        try:
            return context.run(process)
        finally:
            is_changed = len(sys.modules) > modules and _values_of(_settings_in(context)) != _values_of(settings)
            if is_changed and any(map(_sets_up_decimal, list(sys.modules.values())[modules:])):
                self._of_late_import = _settings_in(context)


def _sets_up_decimal(module: Any) -> bool:
    with suppress(Exception):  # not every module has code to load
        return not _SETTINGS_FUNCTIONS.isdisjoint(module.__spec__.loader.get_code(module.__name__).co_names)
    return False


def context_for_thread(caller: Context) -> Context:
    """Copy a context for a new thread.

    If the caller never changed the `decimal` settings, the thread gets them from `decimal.DefaultContext`, as usual.
    """
    settings = _settings_in(caller)
    context = Context()
    for variable, value in without_cache_clients(caller).items():
        if value is not settings:
            context.run(variable.set, value)
    if _values_of(settings) != _values_of(_UNCHANGED_SETTINGS):
        context.run(decimal.setcontext, settings.copy())
    return context


def without_cache_clients(caller: Context) -> Context:
    """Copy a context for another thread, leaving out Django's cache clients, which aren't thread-safe.

    The rest of Django's state is kept, because handlers may rely on a language or time zone that was activated at
    import. State in a form that can't be inspected is left out too.
    """
    caching = sys.modules.get("django.core.cache")
    cache_class = () if caching is None else getattr(caching, "BaseCache", object)
    context = Context()
    for variable, value in caller.items():
        if variable.name != _OF_ONE_THREAD:
            context.run(variable.set, value)
        elif isinstance(value, dict) and not any(isinstance(one, cache_class) for one in value.values()):
            context.run(variable.set, value.copy())  # asgiref 3.8 changes it in place
    return context


def _settings_in(context: Context) -> decimal.Context:
    return context.copy().run(decimal.getcontext)  # in a copy, because it stores settings if there are none yet


def _values_of(settings: decimal.Context) -> tuple[object, ...]:
    limits = settings.prec, settings.Emin, settings.Emax, settings.clamp
    return *limits, settings.rounding, settings.capitals, settings.traps.copy()


# --- Powertools' log keys -------------------------------------------------------------------------------------------
# Powertools expects one event at a time, and stores appended keys in its formatter. The formatter's class is patched to
# give each message its own copy, or one message's keys would appear in the logs of others.

_FORMATTER_MODULE: Final = "aws_lambda_powertools.logging.formatter"
_LOGGER_MODULE: Final = "aws_lambda_powertools.logging.logger"

_formats: ContextVar[dict[object, dict[str, Any]] | None] = ContextVar("log_formats", default=None)
"""Each formatter's log keys for the current message, or None outside a handler."""

_installing = PerProcess(threading.Lock)


class _FormatOfMessage:
    """A descriptor that replaces the formatter's ``log_format`` attribute with a separate copy for each message."""

    def __get__(self, formatter: object, owner: type | None = None) -> object:
        if formatter is None:
            return self
        formats = _formats.get()
        if formats is None:
            return vars(formatter)["log_format"]
        if formatter not in formats:
            formats[formatter] = dict(vars(formatter)["log_format"])
        return formats[formatter]

    def __set__(self, formatter: object, keys: dict[str, Any]) -> None:
        formats = _formats.get()
        if formats is None:
            vars(formatter)["log_format"] = keys
        else:
            formats[formatter] = keys


def _for_all_messages(initialize: Callable[..., None]) -> Callable[..., None]:
    """Wrap ``__init__`` so that a logger created inside a handler keeps its initial keys for later messages."""

    @wraps(initialize)
    def wrapper(*arguments: object, **options: object) -> None:
        token = _formats.set(None)
        try:
            initialize(*arguments, **options)
        finally:
            _formats.reset(token)

    return wrapper


def _install(formatter_class: Any, logger_class: Any) -> None:
    with _installing.get():
        if "log_format" not in vars(formatter_class):
            formatter_class.__init__ = _for_all_messages(formatter_class.__init__)
            logger_class.__init__ = _for_all_messages(logger_class.__init__)
            formatter_class.log_format = _FormatOfMessage()


@contextmanager
def own_log_keys() -> Iterator[None]:
    """Within this block, changes to the keys of Powertools loggers affect only this thread, and end with the block."""
    logger_class = getattr(sys.modules.get(_LOGGER_MODULE), "Logger", None)
    if logger_class is None:
        yield
        return
    formatters = sys.modules[_FORMATTER_MODULE]
    _install(formatters.LambdaPowertoolsFormatter, logger_class)
    thread_keys = formatters.THREAD_LOCAL_KEYS
    thread_token = thread_keys.set(dict(thread_keys.get()))
    token = _formats.set({})
    try:
        yield
    finally:
        _formats.reset(token)
        thread_keys.reset(thread_token)
