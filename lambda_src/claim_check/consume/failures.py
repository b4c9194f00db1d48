"""What the failure of an attempt means."""

from __future__ import annotations

import traceback
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from claim_check import errors
from claim_check.consume.commit import CommitUnavailable, TransactionConflict
from claim_check.errors import ConsumeError, ErrorCode, PermanentError, RetryLater
from claim_check.metrics import METRIC_DIMENSION, Metric
from claim_check.object_keys import is_name


@dataclass(frozen=True, slots=True)
class Reason:
    """Why a message failed: an error code, and a text that may be logged."""

    code: str
    text: str


_LIBRARY_ERRORS: Final = frozenset(
    value for value in vars(errors).values() if isinstance(value, type) and issubclass(value, ConsumeError)
) - {ConsumeError, PermanentError, errors.HandlerFailed, RetryLater} | {
    CommitUnavailable,
    TransactionConflict,
    errors.TransactionLimit,
    errors.InvalidSetting,
}
"""Errors whose texts are logged and stored. The text of a handler's own error may contain confidential data."""


_METRICS: Final = (METRIC_DIMENSION, *vars(Metric).values())
"""A handler's error code, which is counted as a metric, is none of these."""

_REASON_BYTES: Final = 1024
"""Longest text of an error in the inbox row."""


def reason_of(error: Exception, *handlers: Callable[..., object]) -> Reason:
    """Code and loggable text of an error: the text of the library's own errors, type and line of all others.

    The line is the last one in the package of one of the handlers. The name of a violated constraint of PostgreSQL and
    the error code of AWS are added.
    """
    code: object = error.code if isinstance(error, ConsumeError) else None
    if not isinstance(code, str) or not is_name(code) or code in _METRICS:
        code = ErrorCode.HANDLER_FAILED
    if type(error) in _LIBRARY_ERRORS:
        text = str(error)
    else:
        packages = {str(handler.__module__).partition(".")[0] for handler in handlers}
        frames = list(traceback.walk_tb(error.__traceback__))
        own = [one for one in frames if one[0].f_globals.get("__name__", "").partition(".")[0] in packages]
        place = [f" at {Path(frame.f_code.co_filename).name}:{line}" for frame, line in own or frames][-1:]
        constraint = getattr(getattr(error.__cause__ or error, "diag", None), "constraint_name", None)
        place += [f", constraint {constraint}"] if constraint else []
        match getattr(error, "response", None):
            case {"Error": {"Code": str(answer)}} if is_name(answer):  # botocore's: its class is often `ClientError`
                place += [f", {answer}"]
        text = "".join([f"{type(error).__module__}.{type(error).__qualname__}", *place])
    return Reason(code, text.encode(errors="replace")[:_REASON_BYTES].decode(errors="ignore"))
