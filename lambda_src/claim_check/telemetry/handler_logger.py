"""Builds `claim_check.Message.logger`, which adds fields that identify the message to a handler's log lines."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any, Final

from claim_check.telemetry import allowed

if TYPE_CHECKING:
    from claim_check.telemetry.message_log import MessageLog

_OPTIONS: Final = ("exc_info", "stack_info")
_RESERVED: Final = frozenset({*vars(logging.makeLogRecord({})), "asctime", "level", "message", "service", "timestamp"})
"""Field names that get a trailing underscore, because `logging` rejects them or the log line already uses them."""


class _WithFields(logging.LoggerAdapter[logging.Logger]):
    def log(self, level: int, msg: object, /, *args: object, **kwargs: Any) -> None:  # type: ignore[override]
        options = {name: kwargs.pop(name) for name in _OPTIONS if name in kwargs}
        stacklevel = kwargs.pop("stacklevel", 1) + 1
        of_message = self.extra or {}
        given = {**(kwargs.pop("extra", None) or {}), **kwargs}
        fields = {f"{name}_" if name in _RESERVED or name in of_message else name: given[name] for name in given}
        self.logger.log(level, msg, *args, extra={**of_message, **fields}, stacklevel=stacklevel, **options)


def logger_for(log: MessageLog) -> logging.LoggerAdapter[logging.Logger]:
    """Return a logger that adds a message's fields. Without Powertools, it logs to ``claim_check.handler``."""
    logger = log.telemetry.standard_logger() or _plain_logger()
    return _WithFields(logger, allowed(log.fields))


def _plain_logger() -> logging.Logger:
    logger = logging.getLogger("claim_check.handler")
    logger.disabled = False  # `dictConfig` and `fileConfig` disable every logger that they don't list
    if logger.level == logging.NOTSET:
        logger.setLevel(logging.INFO)
    return logger
