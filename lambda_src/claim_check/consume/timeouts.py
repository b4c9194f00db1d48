"""A message's deadline in Lambda and in a worker, and the report of a handler whose process is about to end.

With one message at a time, the handler has the invocation's own thread, so the invocation can't return without it.
Lambda's timeout then leaves no trace of where the handler was, so another thread records that just before.
"""

import os
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from claim_check.consume.outcomes import LEFT_TO_NEW_OWNER, Outcome
from claim_check.errors import ConsumeError, DeadlineExceeded, ErrorCode, LostLease, NoTurn
from claim_check.messages.delivery import Delivery
from claim_check.metrics import Metric
from claim_check.private_apis.call_stacks import stack_of
from claim_check.runtime import Deadline, Runtime
from claim_check.spec.limits import STOP_SECONDS
from claim_check.telemetry.frames import frames_of, last_line, own_line
from claim_check.telemetry.message_log import MessageLog, Reason
from claim_check.telemetry.own_code import OwnCode

type _Fail = Callable[[Exception], Outcome]

_SWITCH_SECONDS: Final = 0.000_05

_ABOUT_TO_TIME_OUT: Final = (
    "the function is about to time out. Fix: set a timeout on the call that the handler is waiting for, or raise the "
    "pipeline's timeout"
)

BESIDE_OVERDUE: Final = (
    "an overdue handler is still running, so the next message runs beside it. Fix: set timeouts on the calls that the "
    "handler makes, or remove batch_size, so that the handler has the process to itself"
)

_STARTED_LATE: Final = (
    "earlier messages of the batch used up this message's time; it will be redelivered. Fix: set the event source "
    "mapping's batch size to 1, or set a concurrency to process the batch on threads"
)
_LATE_SHARE: Final = 0.05
"""A message has started late if the messages before it took more than this share of the invocation's time."""


_EXITED: Final = (
    "SystemExit at {}: the process ends, and nothing more is committed. Fix: instead of exiting, raise an exception "
    "to fail the message. Return only if the work is done, because that commits the writes so far"
)


class TimedOut(DeadlineExceeded):
    """The handler was still running at the function's timeout or the worker's time limit. The traceback shows where."""


class WatchedDeadline(Deadline):
    """The deadline of a message that's processed on the current thread, and whose timeout another thread can report.

    Attributes:
        started_late: Whether it had to wait long for the messages before it. Its timeout then costs no attempt.
        fail: Records the failure of the attempt that's running, if there is one.
        reporting: Held while the timeout is being reported.
    """

    def __init__(
        self,
        runtime: Runtime,
        seconds: float,
        delivery: Delivery,
        seconds_before_start: float = 0,
        *,
        one_message: bool = False,
    ) -> None:
        super().__init__(runtime, seconds)
        self.seconds_before_start = seconds_before_start
        self.started_late = one_message and seconds_before_start > _LATE_SHARE * (seconds_before_start + seconds)
        self.fail: _Fail | None = None
        self.reporting = threading.Lock()
        self._delivery = delivery
        self._thread = threading.get_ident()

    def time_out(self) -> Outcome:
        """Close the deadline, log where the message's thread is, and fail its attempt.

        The outcome never acknowledges the message, which may name more files than the one that was dead-lettered.
        """
        with self.reporting:
            return self._report()

    def explanation(self) -> ConsumeError | None:
        """Return the error to report in place of a timeout, or None if the handler would be to blame."""
        late = NoTurn(_STARTED_LATE) if self.started_late else None
        return next(filter(None, [explain() for explain in self._explanations[::-1]]), late)

    def refund(self, error: NoTurn) -> None:
        """Fail the running attempt without counting it. Close the deadline first, so that its handler can't commit."""
        with self.reporting, suppress(LostLease):
            if self.fail is not None:
                self.fail(error)

    def _report(self) -> Outcome:
        self.close()
        error = (self.explanation() or TimedOut()).with_traceback(stack_of(self._thread))
        telemetry = self._runtime.telemetry
        fields = MessageLog(telemetry, self._delivery, None).fields
        telemetry.log("error", _ABOUT_TO_TIME_OUT, errorCode=error.code, frames=frames_of(error), **fields)
        if self.fail is None:
            telemetry.count(error.code)
            return Outcome(Metric.RETRIED)
        try:
            outcome = self.fail(error)
        except LostLease:
            return LEFT_TO_NEW_OWNER
        return Outcome(outcome.name, hide_seconds=outcome.hide_seconds)


class Timeout:
    """A ``with`` block in which the function's timeout calls ``fail``, on the watching thread.

    If a message that started late runs out of time, the block raises `NoTurn`, which doesn't count as an attempt.

    Attributes:
        outcome: What ``fail`` returned, or None if the block ended in time.
    """

    def __init__(self, deadline: Deadline, fail: _Fail) -> None:
        self.outcome: Outcome | None = None
        self._deadline = deadline
        self._fail = fail

    def __enter__(self) -> None:
        if isinstance(self._deadline, WatchedDeadline):
            self._deadline.fail = self._record

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        if isinstance(self._deadline, WatchedDeadline):
            with self._deadline.reporting:
                self._deadline.fail = None
            if self._deadline.started_late and isinstance(error, DeadlineExceeded) and not error.refunded:
                raise NoTurn(_STARTED_LATE) from error

    def _record(self, error: Exception) -> Outcome:
        self.outcome = self._fail(error)
        return self.outcome


@contextmanager
def ahead_of_handler() -> Iterator[None]:
    """Let this thread interrupt a computing handler at once, instead of waiting 5 ms for it after each system call."""
    usual = sys.getswitchinterval()
    sys.setswitchinterval(_SWITCH_SECONDS)
    try:
        yield
    finally:
        sys.setswitchinterval(usual)


def close_and_refund(deadlines: Iterable[WatchedDeadline]) -> None:
    """Close the deadlines of a batch on threads, and refund the running attempts whose time went on others' turns.

    Their handlers may never get to do that, because Lambda freezes the process. The refunds have a thread of their own,
    so that a slow inbox can't delay the batch's response past the timeout.
    """
    explained = []
    for deadline in deadlines:
        deadline.close()
        if isinstance(error := deadline.explanation(), NoTurn):
            explained.append((deadline, error))

    def refund() -> None:
        for deadline, error in explained:
            deadline.refund(error)

    refunding = threading.Thread(target=refund, name="refunds", daemon=True)
    refunding.start()
    refunding.join(STOP_SECONDS / 4)


@contextmanager
def logging_exit(log: MessageLog, *handlers: Callable[..., object]) -> Iterator[None]:
    """Log where a handler calls `sys.exit`, but not its argument. A forked child exits unlogged."""
    process = os.getpid()
    try:
        yield
    except SystemExit as error:
        if os.getpid() == process and type(error) is SystemExit:  # the test kit's subclass imitates a silent death
            line = own_line(error, OwnCode(handlers)) or last_line(error)
            log.uncounted_failure(Reason(ErrorCode.HANDLER_CRASHED, _EXITED.format(line), frames=frames_of(error)))
        raise
