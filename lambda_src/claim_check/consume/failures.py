"""Where a retry is decided: whether a failed message is tried again or dead-lettered, when, and the reason to record.

`is_final` and `delay_within` decide for consumers and ingesters. They read the attributes of `claim_check.errors`.
"""

from __future__ import annotations

import math
import re
import traceback
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from claim_check import errors
from claim_check.consume.calling import functions_of
from claim_check.consume.commit import CommitUnavailable, Deadlock, EmptyKey, TransactionConflict
from claim_check.consume.inbox import PAUSED, RERUN, InboxRow
from claim_check.consume.outcomes import Outcome
from claim_check.consume.races import NoTimeAfterRace
from claim_check.consume.retry_time import RetryTime, ScheduledFailure, ScheduledPause, ScheduleOver
from claim_check.errors import ConsumeError, ErrorCode, PermanentError, RetryLater
from claim_check.limits import SQS_MAX_VISIBILITY_SECONDS
from claim_check.metrics import METRIC_DIMENSION, Metric
from claim_check.object_keys import is_name
from claim_check.retry import DEFAULT_BACKOFF


@dataclass(frozen=True, slots=True)
class Reason:
    """Why a message failed: an error code, a description that is safe to log, and the traceback if that is enabled."""

    code: str
    text: str
    traceback: str | None = None

    def at(self, place: str | None) -> Reason:
        """The reason with the items of a load that it is about, if there are any."""
        return self if place is None else replace(self, text=f"{place}: {self.text}")


class DeriveDenied(errors.PublishError):
    """The consumer may not store what its handler has derived."""


_CONSUME_ERRORS: Final = {
    value for value in vars(errors).values() if isinstance(value, type) and issubclass(value, ConsumeError)
}
_RAISED_BY_HANDLERS: Final = {ConsumeError, PermanentError, errors.HandlerFailed, RetryLater}
_RAISED_BY_COMMITS: Final = {
    CommitUnavailable,
    Deadlock,
    EmptyKey,
    NoTimeAfterRace,
    TransactionConflict,
    errors.TransactionLimit,
}
_RAISED_BY_WEBHOOKS: Final = {ScheduledFailure, ScheduledPause, ScheduleOver}

_LIBRARY_ERRORS: Final = (
    (_CONSUME_ERRORS - _RAISED_BY_HANDLERS)
    | _RAISED_BY_COMMITS
    | _RAISED_BY_WEBHOOKS
    | {errors.InvalidSetting, DeriveDenied}
)
"""Errors whose texts are logged and stored. The text of a handler's own error may contain confidential data."""


_RESERVED_CODES: Final = (METRIC_DIMENSION, *vars(Metric).values(), PAUSED, RERUN, ErrorCode.HANDLER_CRASHED)
"""A handler's error code is none of these: it is counted as a metric, and stored where the inbox has its own marks."""

_REASON_BYTES: Final = 1024
"""Longest text of an error in the inbox row."""


_DENIED_BY_IAM: Final = r"to perform: (dynamodb:\w+) on resource: arn:[\w:-]+:table/([\w.-]+)"
_DENIED_BY_POSTGRES: Final = r"permission denied for [a-z ]+ [\w$]+"
"""The parts of a denial that name no item or value. They are compiled when they are first needed."""

_TRACEBACK_LENGTH: Final = 16_000

_MAX_DELAY_SECONDS: Final = SQS_MAX_VISIBILITY_SECONDS - 3600
"""Longest delay that a handler can choose: SQS's maximum counts from the receive."""


def is_refunded(error: Exception) -> bool:
    """Whether the attempt does not count, because the message is not at fault."""
    return isinstance(error, ConsumeError) and error.refunded


def is_outage(error: Exception) -> bool:
    """Whether the infrastructure failed. If it does for a whole batch, the invocation fails, and a worker backs off."""
    return is_refunded(error) and not isinstance(error, RetryLater | errors.NoTurn | NoTimeAfterRace)


def is_permanent(error: Exception) -> bool:
    """Whether another attempt cannot succeed."""
    return isinstance(error, ConsumeError) and error.permanent


def is_final(error: Exception, *, attempts: int, max_attempts: int, retry_time: RetryTime | None = None) -> bool:
    """Whether the message is dead-lettered, after so many attempts including this one.

    With ``retry_for``, its time must be over, too, unless the handler's own error has an ``attempt_limit``.
    """
    if is_permanent(error):
        return True
    if is_refunded(error):
        return False
    has_time = retry_time is not None and not retry_time.is_over
    if isinstance(error, ConsumeError) and error.attempt_limit and attempts >= error.attempt_limit:
        return not (has_time and isinstance(error, errors.AccessDenied))
    return attempts >= max_attempts and not has_time


def failures_in_a_row(error: Exception, row: InboxRow, *, receive_count: int) -> int:
    """The count for the backoff. Refunded attempts are counted by receives, without those that advanced a load."""
    if not is_refunded(error) or row.attempts == 0:
        return row.attempts
    is_same_message = row.attempts_spent < receive_count  # a redriven copy counts from 1
    if row.position.loops and is_same_message:
        return receive_count - row.attempts_spent
    return receive_count


def delay_after(error: Exception, *, failures: int, fraction: float) -> int:
    """Seconds until the next attempt: the handler's choice, or the backoff. ``fraction`` is random, in [0, 1)."""
    if isinstance(error, RetryLater) and error.seconds is not None:
        return math.ceil(min(_MAX_DELAY_SECONDS, error.seconds))
    return DEFAULT_BACKOFF.delay(failures, fraction)


def delay_within(
    retry_time: RetryTime | None, error: Exception, *, failures: int, max_attempts: int, fraction: float
) -> int:
    """`delay_after`, for a consumer that may have ``retry_for``.

    After ``max_attempts`` failures a handler can only lengthen the backoff, or SQS would run out of receives first.
    """
    delay = delay_after(error, failures=failures, fraction=fraction)
    if retry_time is None or failures < max_attempts:
        return delay
    backoff = DEFAULT_BACKOFF.delay(failures, fraction)
    if not is_refunded(error) and not retry_time.is_over:
        backoff = retry_time.shortened(backoff)
    is_chosen = isinstance(error, RetryLater) and error.seconds is not None
    return max(delay, backoff) if is_chosen else backoff


def retried_after_backoff(failures: int, fraction: float, *, infrastructure: bool = False) -> Outcome:
    """The outcome of a message whose inbox, ledger or dead-letter queue could not be used."""
    return Outcome(
        Metric.RETRIED, hide_seconds=DEFAULT_BACKOFF.delay(failures, fraction), infrastructure=infrastructure
    )


def seconds_until(moment: float, *, now: float) -> int:
    """How long to hide a message so that it is delivered just after a time."""
    return min(max(1, math.ceil(moment - now) + 1), SQS_MAX_VISIBILITY_SECONDS)


def code_of_failed_dead_lettering(error: Exception) -> str:
    """The error code for a copy that did not reach the dead-letter queue."""
    if isinstance(error, errors.Unavailable):
        return ErrorCode.UNAVAILABLE
    return ErrorCode.ACCESS_DENIED


def after_failed_dead_lettering(error: Exception, *, failures: int, fraction: float) -> Outcome:
    """The outcome of a message whose copy did not reach the dead-letter queue.

    A rejection can last for hours, so the message's group continues. In an outage it waits.
    """
    unavailable = isinstance(error, errors.Unavailable)
    outcome = retried_after_backoff(failures, fraction, infrastructure=unavailable)
    return replace(outcome, group_continues=not unavailable)


def reason_of(error: Exception, *handlers: Callable[..., object], with_traceback: bool = False) -> Reason:
    """Code and loggable text of an error: the text of library errors and `InvalidPayload`, else type and line.

    The line is the last one in the package of one of the handlers. The name of a violated constraint of PostgreSQL and
    the error code of AWS are added, and the table to which access was denied.
    """
    if type(error) in _LIBRARY_ERRORS or isinstance(error, errors.InvalidPayload):
        text = str(error)
    else:
        text = _description(error, handlers)
    text = text.encode(errors="replace")[:_REASON_BYTES].decode(errors="ignore")
    return Reason(_code_of(error), text, _traceback_of(error) if with_traceback else None)


def _code_of(error: Exception) -> str:
    if isinstance(error, ConsumeError):
        code: object = error.code  # a handler's own class can have anything there
        if isinstance(code, str) and is_name(code) and code not in _RESERVED_CODES:
            return code
    return ErrorCode.HANDLER_FAILED


def _description(error: Exception, handlers: Sequence[Callable[..., object]]) -> str:
    """What can be said of an error without its text."""
    description = f"{type(error).__module__}.{type(error).__qualname__}"
    if line := _line_of(error, handlers):
        description += f" at {line}"
    diagnostic = getattr(error.__cause__ or error, "diag", None)  # psycopg's
    if constraint := getattr(diagnostic, "constraint_name", None):
        description += f", constraint {constraint}"
    if getattr(diagnostic, "sqlstate", None) == "42501":
        denial = re.fullmatch(_DENIED_BY_POSTGRES, getattr(diagnostic, "message_primary", None) or "")
        description += f", {denial[0]}" if denial else ""
    match getattr(error, "response", None):  # botocore's, whose class is often only `ClientError`
        case {"Error": {"Code": str(aws_code)}} if is_name(aws_code):
            description += f", {aws_code}"
            if aws_code == "AccessDeniedException" and (denial := re.search(_DENIED_BY_IAM, str(error))):
                description += f" ({denial[1]} on {denial[2]})"
    return description


def _line_of(error: Exception, handlers: Sequence[Callable[..., object]]) -> str | None:
    """File and number of the last line in the package of a handler, or else of the last line of all."""
    frames = list(traceback.walk_tb(error.__traceback__))
    if not frames:
        return None
    packages = {_package(str(function.__module__)) for handler in handlers for function in functions_of(handler)}
    own_frames = [(frame, line) for frame, line in frames if _package(frame.f_globals.get("__name__", "")) in packages]
    frame, line = (own_frames or frames)[-1]
    return f"{Path(frame.f_code.co_filename).name}:{line}"


def _package(module: str) -> str:
    return module.partition(".")[0]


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
    if len(part) <= _REASON_BYTES:
        return part
    return f"{part[:_REASON_BYTES]}...\n"
