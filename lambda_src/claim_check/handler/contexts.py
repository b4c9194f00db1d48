"""Keeps one message's state from the next: context variables and `decimal` settings."""

import decimal
import sys
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context, copy_context
from typing import Any, Final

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


class MessageContexts:
    """Runs each message in a copy of the current context, with its own copy of the `decimal` settings."""

    def __init__(self) -> None:
        self._of_late_import: decimal.Context | None = None

    def run[Result](self, process: Callable[[], Result]) -> Result:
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
