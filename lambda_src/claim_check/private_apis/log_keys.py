"""Gives each message its own copy of the keys that are appended to a Powertools logger.

Powertools expects one event at a time, and stores those keys in its formatter. The formatter's class is patched, or one
message's keys would appear in the logs of others.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache, wraps
from importlib import import_module
from typing import Any, Final

from claim_check.per_process import PerProcess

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
        with _formats.set(None):
            initialize(*arguments, **options)

    return wrapper


@cache
def _install() -> ContextVar[dict[str, Any]] | None:
    """Patch Powertools, and return its variable for a thread's keys, or None if it isn't installed.

    In a test, the handler may be the first to import it, and by then it's too late for that message.
    """
    try:
        logger_class = import_module(_LOGGER_MODULE).Logger
        formatters = import_module(_FORMATTER_MODULE)
    except ImportError:
        return None
    formatter_class = formatters.LambdaPowertoolsFormatter
    with _installing.get():
        if "log_format" not in vars(formatter_class):
            formatter_class.__init__ = _for_all_messages(formatter_class.__init__)
            logger_class.__init__ = _for_all_messages(logger_class.__init__)
            formatter_class.log_format = _FormatOfMessage()
    thread_keys: ContextVar[dict[str, Any]] = formatters.THREAD_LOCAL_KEYS
    return thread_keys


@contextmanager
def own_log_keys() -> Iterator[None]:
    """Within this block, changes to the keys of Powertools loggers affect only this thread, and end with the block."""
    thread_keys = _install()
    if thread_keys is None:
        yield
        return
    with thread_keys.set(dict(thread_keys.get())), _formats.set({}):
        yield
