"""What the failure of an attempt means: its reason, and whether and when the message is tried again."""

from __future__ import annotations

import math
import traceback
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from claim_check import errors
from claim_check.consume.calling import functions_of
from claim_check.consume.commit import CommitUnavailable, TransactionConflict
from claim_check.consume.inbox import ERASED, RERUN
from claim_check.errors import ConsumeError, ErrorCode, PermanentError, RetryLater
from claim_check.limits import SQS_MAX_VISIBILITY_SECONDS
from claim_check.metrics import METRIC_DIMENSION, Metric
from claim_check.object_keys import is_name
from claim_check.retry import DEFAULT_BACKOFF


@dataclass(frozen=True, slots=True)
class Reason:
    """Why a message failed: an error code, a text that may be logged, and the traceback if that may be logged, too."""

    code: str
    text: str
    traceback: str | None = None


_LIBRARY_ERRORS: Final = frozenset(
    value for value in vars(errors).values() if isinstance(value, type) and issubclass(value, ConsumeError)
) - {ConsumeError, PermanentError, errors.HandlerFailed, RetryLater} | {
    CommitUnavailable,
    TransactionConflict,
    errors.TransactionLimit,
    errors.InvalidSetting,
}
"""Errors whose texts are logged and stored. The text of a handler's own error may contain confidential data."""


_RESERVED_CODES: Final = (METRIC_DIMENSION, *vars(Metric).values(), ERASED, RERUN, ErrorCode.HANDLER_CRASHED)
"""A handler's error code is none of these: it is counted as a metric, and stored where the inbox has its own marks."""

_REASON_BYTES: Final = 1024
"""Longest text of an error in the inbox row."""


_TRACEBACK_LENGTH: Final = 16_000

_MAX_DELAY_SECONDS: Final = SQS_MAX_VISIBILITY_SECONDS - 3600
"""Longest delay that a handler can choose: SQS's maximum counts from the receive."""


def is_refunded(error: Exception) -> bool:
    """Whether the attempt does not count, because the message is not at fault."""
    return isinstance(error, ConsumeError) and error.refunded


def is_outage(error: Exception) -> bool:
    """Whether the infrastructure failed. If it does for a whole batch, Lambda's poller is made to back off."""
    return is_refunded(error) and not isinstance(error, RetryLater | errors.NoTurn)


def is_permanent(error: Exception) -> bool:
    """Whether another attempt cannot succeed."""
    return isinstance(error, ConsumeError) and error.permanent


def is_final(error: Exception, *, attempts: int, max_attempts: int) -> bool:
    """Whether the message is dead-lettered, after so many attempts including this one."""
    if is_permanent(error):
        return True
    if is_refunded(error):
        return False
    own_limit = error.attempt_limit if isinstance(error, ConsumeError) else None
    return attempts >= min(max_attempts, own_limit or max_attempts)


def delay_after(error: Exception, *, failures: int, fraction: float) -> int:
    """Seconds until the next attempt: the handler's choice, or the backoff. ``fraction`` is random, in [0, 1)."""
    if isinstance(error, RetryLater) and error.seconds is not None:
        return math.ceil(min(_MAX_DELAY_SECONDS, error.seconds))
    return DEFAULT_BACKOFF.delay(failures, fraction)


def reason_of(error: Exception, *handlers: Callable[..., object], with_traceback: bool = False) -> Reason:
    """Code and loggable text of an error: the text of library errors and `InvalidPayload`, else type and line.

    The line is the last one in the package of one of the handlers. The name of a violated constraint of PostgreSQL and
    the error code of AWS are added.
    """
    code: object = error.code if isinstance(error, ConsumeError) else None
    if not isinstance(code, str) or not is_name(code) or code in _RESERVED_CODES:
        code = ErrorCode.HANDLER_FAILED
    if type(error) in _LIBRARY_ERRORS or isinstance(error, errors.InvalidPayload):
        text = str(error)
    else:
        functions = [function for handler in handlers for function in functions_of(handler)]
        packages = {str(function.__module__).partition(".")[0] for function in functions}
        frames = list(traceback.walk_tb(error.__traceback__))
        own = [one for one in frames if one[0].f_globals.get("__name__", "").partition(".")[0] in packages]
        place = [f" at {Path(frame.f_code.co_filename).name}:{line}" for frame, line in own or frames][-1:]
        constraint = getattr(getattr(error.__cause__ or error, "diag", None), "constraint_name", None)
        place += [f", constraint {constraint}"] if constraint else []
        match getattr(error, "response", None):
            case {"Error": {"Code": str(answer)}} if is_name(answer):  # botocore's: its class is often `ClientError`
                place += [f", {answer}"]
        text = "".join([f"{type(error).__module__}.{type(error).__qualname__}", *place])
    text = text.encode(errors="replace")[:_REASON_BYTES].decode(errors="ignore")
    return Reason(code, text, _traceback_of(error) if with_traceback else None)


def _traceback_of(error: Exception) -> str:
    """The traceback from the first frame outside of this library, or all of it if there is no such frame."""
    start = error.__traceback__
    while start is not None and start.tb_frame.f_globals.get("__name__", "").startswith("claim_check."):
        start = start.tb_next
    parts = traceback.format_exception(type(error), error, start or error.__traceback__)
    text = "".join(_shortened(part) for part in parts)
    return text[-_TRACEBACK_LENGTH:].encode(errors="replace").decode()


def _shortened(part: str) -> str:
    """The text of an error can be a whole payload."""
    return part if len(part) <= _REASON_BYTES else f"{part[:_REASON_BYTES]}...\n"
