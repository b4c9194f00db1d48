"""Reports a handler that's still running when Lambda is about to end its process.

With the ``one_message`` setting, the handler has the invocation's own thread, so the invocation can't return without
it. Lambda's timeout then leaves no trace of where the handler was, so another thread records that just before.
"""

from __future__ import annotations

import sys
import threading
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import TracebackType
from typing import TYPE_CHECKING, Final, TypeAlias

from claim_check.consume.frames import frames_of
from claim_check.consume.message_log import MessageLog
from claim_check.consume.outcomes import Outcome
from claim_check.errors import DeadlineExceeded, LostLease
from claim_check.metrics import Metric
from claim_check.runtime import Deadline, Runtime

if TYPE_CHECKING:
    from claim_check.messages.delivery import Delivery

_Fail: TypeAlias = Callable[[Exception], Outcome]

_ABOUT_TO_TIME_OUT: Final = (
    "the function is about to time out. Fix: set a timeout on the call that frames ends with, or raise the "
    "pipeline's timeout"
)


class TimedOut(DeadlineExceeded):
    """The handler was still running at the function's timeout. The traceback shows where."""


class WatchedDeadline(Deadline):
    """The deadline of a message that's processed on the current thread, and whose timeout another thread can report.

    Attributes:
        fail: Records the failure of the attempt that's running, if there is one.
    """

    def __init__(self, runtime: Runtime, seconds: float, delivery: Delivery) -> None:
        super().__init__(runtime, seconds)
        self.fail: _Fail | None = None
        self._delivery = delivery
        self._thread = threading.get_ident()

    def time_out(self) -> Outcome:
        """Close the deadline, log where the message's thread is, and fail its attempt.

        The outcome never acknowledges the message, which may name more files than the one that was dead-lettered.
        """
        self.close()
        fail = self.fail
        error = TimedOut().with_traceback(_stack_of(self._thread))
        telemetry = self._runtime.telemetry
        fields = MessageLog(telemetry, self._delivery, None).fields
        telemetry.log("error", _ABOUT_TO_TIME_OUT, errorCode=error.code, frames=frames_of(error), **fields)
        if fail is None:
            telemetry.count(error.code)
            return Outcome(Metric.RETRIED)
        try:
            outcome = fail(error)
        except LostLease:
            return Outcome(None)
        return Outcome(outcome.name, hide_seconds=outcome.hide_seconds)


class SingleFailure:
    """Records an attempt's failure once, although its own thread and its timeout may both report one."""

    def __init__(self, fail: _Fail) -> None:
        self._fail = fail
        self._outcome: Outcome | None = None
        self._lock = threading.Lock()

    def record(self, error: Exception) -> Outcome:
        """Return the outcome of the first error."""
        with self._lock:
            self._outcome = self._outcome or self._fail(error)
            return self._outcome

    @contextmanager
    def at_timeout_of(self, deadline: Deadline) -> Iterator[None]:
        """Within this block, let the deadline's timeout record the failure."""
        if not isinstance(deadline, WatchedDeadline):
            yield
            return
        deadline.fail = self.record
        try:
            yield
        finally:
            deadline.fail = None


def _stack_of(thread: int) -> TracebackType | None:
    innermost = sys._current_frames()[thread]  # noqa: SLF001 - documented, and the only way to see another thread
    stack = None
    for frame, line in traceback.walk_stack(innermost):
        stack = TracebackType(stack, frame, frame.f_lasti, line or frame.f_code.co_firstlineno)
    return stack
