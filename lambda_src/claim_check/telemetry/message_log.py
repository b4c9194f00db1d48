"""The log lines about one message: the library's own, and the handler's through `claim_check.Message.logger`."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any, Final

from claim_check.errors import LostLease, WorkerStopped
from claim_check.metrics import Metric
from claim_check.telemetry import Level, Telemetry, allowed, trace_error
lazy from claim_check.messages.delivery import Delivery
lazy from claim_check.messages.envelope import Envelope


@dataclass(frozen=True, slots=True)
class Reason:
    """Why a message failed: an error code, text and frames that are safe to log, and the traceback if enabled."""

    code: str
    text: str
    traceback: str | None = None
    frames: str | None = None
    is_wait: bool = False
    was_counted: bool = False

    def at(self, place: str | None) -> Reason:
        """Prefix the text with the items of a load that failed, such as ``item 7``, if there are any."""
        return self if place is None else replace(self, text=f"{place}: {self.text}")


class HeldFailures:
    """Holds what's known about one delivery's failures, until its outcome shows whether they're brief.

    See `claim_check.consume.brief_failures`.

    Attributes:
        codes: The failures' error codes.
        is_old_work: Whether the work has been waiting for longer than its message shows.
        waits_after: If the handler has asked to wait, the error code of the attempt before this one.
    """

    def __init__(self, telemetry: Telemetry) -> None:
        self.codes: set[str] = set()
        self.is_old_work = False
        self.waits_after: str | None = None
        self._telemetry = telemetry

    def add(self, code: str) -> None:
        """Count a failure under its error code, and remember it."""
        self._telemetry.count(code)
        self.codes.add(code)

    def note_old_work(self) -> None:
        self.is_old_work = True


class MessageLog:
    """Writes log lines with the ``fields`` that identify a message. ``held`` is told the code of each failure."""

    def __init__(
        self, telemetry: Telemetry, delivery: Delivery, envelope: Envelope | None, held: HeldFailures | None = None
    ) -> None:
        self.telemetry = telemetry
        self.count_code = telemetry.count if held is None else held.add
        self._is_taken_over = False
        self.fields: dict[str, str | float | None] = {
            "queue": delivery.queue,
            "sqsMessageId": delivery.sqs_message_id,
            "receiveCount": delivery.receive_count,
            "traceId": delivery.trace_id,
        }
        if envelope is not None:
            self.fields |= envelope.log_fields

    def step(self, text: str) -> None:
        self.telemetry.log("debug", text, **self.fields)

    def deferral(self, why: str) -> None:
        """Say in the debug log why the message is put off without an attempt."""
        self.step(f"deferred: {why}")

    def note(self, text: str) -> None:
        self.telemetry.log("info", text, **self.fields)

    def failure(self, reason: Reason) -> None:
        """Log a failure, and record it in the trace and the metrics.

        An interruption by a worker's shutdown is only logged, because it isn't a real failure. Nor is a wait, which is
        logged as a note and counted under its code.
        """
        self.uncounted_failure(reason)
        self._count_failure(reason)

    @contextmanager
    def failure_unless_taken_over(self, reason: Reason, *, blocks_group: bool = False) -> Iterator[None]:
        """Log a failure at once, and count it after the ``with`` block has tried to record it in the inbox.

        If the lease turns out to be lost, the failure has no effect on the message, so it must not raise an alarm.
        """
        self.uncounted_failure(reason)
        try:
            yield
        except LostLease:
            self._is_taken_over = True
            raise
        finally:
            if self._is_taken_over:
                self.note(f"{reason.code} is ignored, because the lease was lost: {reason.text}")
            else:
                self._count_failure(reason)
                if blocks_group:
                    self.telemetry.count(Metric.GROUP_BLOCKED)

    def uncounted_failure(self, reason: Reason) -> None:
        """Log a failure, and record it in the trace but not in the metrics."""
        if reason.is_wait:
            self.note(f"waiting: {reason.text}")
            return
        if reason.code == WorkerStopped.code:
            self.note(reason.text)
            return
        trace_error(reason.code)
        level: Level = "warning" if self._is_taken_over else "error"  # the attempt already has its one error line
        self.telemetry.log(
            level, reason.text, errorCode=reason.code, frames=reason.frames, traceback=reason.traceback, **self.fields
        )

    def _count_failure(self, reason: Reason) -> None:
        if reason.code != WorkerStopped.code and not reason.was_counted:
            self.count_code(reason.code)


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
