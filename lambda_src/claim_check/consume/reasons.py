"""Describes an error for the log, the inbox row, and the DLQ, without anything that could be confidential."""

import re
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from claim_check import errors
from claim_check.consume.policy import ScheduledFailure, ScheduledPause, ScheduleOver
from claim_check.errors import WAITING, ConsumeError, ErrorCode, PermanentError, RetryLater, is_wait
from claim_check.handler.calling import ReturnedFailure
from claim_check.handler.commit import (
    CommitUnavailable,
    Deadlock,
    EmptyKey,
    ItemChanged,
    NoTimeAfterRace,
    Outraced,
    TransactionConflict,
)
from claim_check.inbox.rows import STATUS_CODES, storable_text
from claim_check.metrics import METRIC_DIMENSION, Metric
from claim_check.serialization.models import IncompleteModel
from claim_check.serialization.refusals import WrongContent
from claim_check.spec.object_keys import is_name
from claim_check.telemetry.frames import frames_of, is_raised_by_library, last_line, own_line, type_name
from claim_check.telemetry.message_log import Reason
from claim_check.telemetry.own_code import OwnCode
from claim_check.telemetry.tracebacks import traceback_of


class DeriveDenied(errors.PublishError):
    """The consumer doesn't have permission to store the object passed to `Message.derive`."""


_CONSUME_ERRORS: Final = {
    value for value in vars(errors).values() if isinstance(value, type) and issubclass(value, ConsumeError)
}
_RAISED_BY_HANDLERS: Final = {ConsumeError, PermanentError, errors.HandlerFailed, RetryLater}
_RAISED_BY_COMMITS: Final = {
    CommitUnavailable,
    Deadlock,
    EmptyKey,
    ItemChanged,
    NoTimeAfterRace,
    Outraced,
    TransactionConflict,
    errors.TransactionLimit,
}
_RAISED_BY_WEBHOOKS: Final = {ScheduledFailure, ScheduledPause, ScheduleOver}

_LIBRARY_ERRORS: Final = (
    (_CONSUME_ERRORS - _RAISED_BY_HANDLERS)
    | _RAISED_BY_COMMITS
    | _RAISED_BY_WEBHOOKS
    | {errors.InvalidSetting, DeriveDenied, IncompleteModel, ReturnedFailure, WrongContent}
)
"""Errors whose messages are safe to log and store. A handler's own errors may contain confidential data."""


_RESERVED_CODES: Final = (METRIC_DIMENSION, *vars(Metric).values(), *STATUS_CODES, ErrorCode.HANDLER_CRASHED)
"""Codes that a handler's error can't use, because they'd clash with a metric name or a status in the inbox row."""

_REFUNDED_CODES: Final = (WAITING, ErrorCode.UNAVAILABLE, ErrorCode.ENDPOINT_PAUSED, errors.WorkerStopped.code)
"""Codes that tell alarms and the CLI that a message isn't at fault. An error that uses an attempt can't have them."""

_REASON_BYTES: Final = 1024
"""The maximum length of the error message stored in an inbox row."""

_HTTP_ERROR_STATUSES: Final = range(400, 600)

_DENIED_BY_IAM: Final = r"to perform: (dynamodb:\w+) on resource: arn:[\w:-]+:table/([\w.-]+)"
_DENIED_BY_POSTGRES: Final = r"permission denied for [a-z ]+ [\w$]+"
"""Patterns for the parts of an access error that contain no item or value. They're compiled on first use."""


def reason_of(error: Exception, *handlers: Callable[..., object], with_traceback: bool = False) -> Reason:
    """Return an error's code, and a description that is safe to log.

    Library errors and `InvalidPayload` are described by their message. Any other error is described by its type and the
    innermost line of the application's own code. Where they apply, the description adds the violated PostgreSQL
    constraint, an event's invalid field, the AWS error code or HTTP status, and the table to which access was denied.

    The frames are left out only for a library error that never passed through the application's code.
    """
    line = own_line(error, OwnCode(handlers))
    if type(error) in _LIBRARY_ERRORS or isinstance(error, errors.InvalidPayload):
        text = str(error)
    else:
        if not line and not (isinstance(error, ConsumeError) and is_raised_by_library(error)):  # a condition's error
            line = last_line(error)
        text = _description(error, line)
    text = storable_text(text).encode()[:_REASON_BYTES].decode(errors="ignore")
    traceback = traceback_of(error) if with_traceback else None
    return Reason(_code_of(error), text, traceback, frames_of(error) if line else None, is_wait=is_wait(error))


def _code_of(error: Exception) -> str:
    if isinstance(error, ConsumeError):
        code: object = error.code  # a handler's subclass can set this to anything
        reserved = _RESERVED_CODES if error.refunded else (*_RESERVED_CODES, *_REFUNDED_CODES)
        if isinstance(code, str) and is_name(code) and code not in reserved:
            return code
    return ErrorCode.HANDLER_FAILED


def _description(error: Exception, line: str | None) -> str:
    """Describe an error without using its message, which may contain confidential data."""
    description = type_name(error)
    if line:
        description += f" at {line}"
    with suppress(Exception):  # an error's own __getattr__ can raise anything
        description += _details(error)
        if status := _http_status(error) or _http_status(error.__cause__):
            description += f", HTTP {status:d}"
    return description


def _http_status(error: BaseException | None) -> int | None:
    status = getattr(getattr(error, "response", None), "status_code", None)  # requests and httpx
    if status is None and hasattr(error, "headers"):  # urllib and aiohttp
        status = getattr(error, "status", None)
    return status if isinstance(status, int) and status in _HTTP_ERROR_STATUSES else None


def _details(error: Exception) -> str:
    description = ""
    if isinstance(error, errors.ClaimCheckError) and is_name(cause := error._aws_code):  # noqa: SLF001 - not public API
        description += f", {cause}"
    if isinstance(error, errors.InvalidEvent) and is_name(error.field):  # its message can quote the value
        description += f", field {error.field}"
    diagnostic = getattr(error.__cause__ or error, "diag", None)  # psycopg errors have this attribute
    if constraint := getattr(diagnostic, "constraint_name", None):
        description += f", constraint {constraint}"
    if getattr(diagnostic, "sqlstate", None) == "42501":
        denial = re.fullmatch(_DENIED_BY_POSTGRES, getattr(diagnostic, "message_primary", None) or "")
        description += f", {denial[0]}" if denial else ""
    if getattr(error.__cause__ or error, "sqlstate", None) == "25P02":
        description += (
            ", because an earlier statement failed. Fix: run it in a savepoint, and catch its error outside. With "
            "SQLAlchemy, use session.begin_nested() instead of rollback()"
        )
    match getattr(error, "response", None):  # botocore errors, whose type is often just `ClientError`
        case {"Error": {"Code": str(aws_code)}} if is_name(aws_code):
            description += f", {aws_code}"
            if aws_code == "AccessDeniedException" and (denial := re.search(_DENIED_BY_IAM, str(error))):
                description += f" ({denial[1]} on {denial[2]})"
    return description
