"""Time and waiting: injectable clocks, deadlines, and retries of a call."""

import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from dataclasses import dataclass, field
from random import SystemRandom
from typing import Final, Protocol

from claim_check.errors import ConsumeError, DeadlineExceeded, Unavailable, WorkerStopped
from claim_check.per_process import PerProcess
from claim_check.spec.backoff import Backoff
from claim_check.telemetry import Silent, Telemetry

published_to: Final[ContextVar[set[str]]] = ContextVar("published_to")
"""The destinations that the running handler has published or staged events to. It's unset outside a handler."""


def is_in_log_handler() -> bool:
    """Return whether a handler of the root logger is running on this thread, such as one that publishes its records.

    The handler holds its lock, so any other thread that logs has to wait for this one.
    """
    logging = sys.modules.get("logging")
    locks = [handler.lock for handler in logging.root.handlers] if logging else []
    return any(getattr(lock, "_is_owned", bool)() for lock in locks)


def _new_id() -> str:
    return str(uuid.uuid4())


@dataclass(frozen=True, slots=True, kw_only=True)
class Runtime:
    """The library's sources of time, randomness, IDs, and telemetry. The defaults use the real clock and log nothing.

    Attributes:
        now: Returns the current time, in seconds since the epoch.
        monotonic: Returns the time in seconds on a clock that never goes backward.
        sleep: Waits for the given number of seconds.
        random: Returns a random number in [0, 1).
        new_id: Returns a unique ID of up to 36 characters.
        telemetry: Receives logs and metrics.
    """

    now: Callable[[], float] = time.time
    monotonic: Callable[[], float] = time.monotonic
    sleep: Callable[[float], None] = time.sleep
    random: Callable[[], float] = SystemRandom().random
    new_id: Callable[[], str] = _new_id
    telemetry: Telemetry = field(default_factory=Silent)


class Deadline:
    """A point in time after which a handler's streams and transaction reject further work.

    Python can't stop a thread, so a handler can keep running past its deadline. This class keeps such a handler from
    committing.
    """

    def __init__(self, runtime: Runtime, seconds: float) -> None:
        """Start the countdown. If ``seconds`` is zero or less, the deadline has already passed."""
        self._runtime = runtime
        self._at = runtime.monotonic() + seconds
        self._closed = False
        self.stopping = False
        """Whether the worker is shutting down, in which case a load pauses before its next item."""
        self.stopped = False
        """Whether the message was abandoned because the worker is shutting down."""
        self.seconds_before_start = 0.0
        """How long the message's batch had been running when it started. In a worker, that's no time."""
        self._explanations: list[Callable[[], ConsumeError | None]] = []

    @contextmanager
    def timeout_explained_by(self, explain: Callable[[], ConsumeError | None]) -> Iterator[None]:
        """Let one of the library's own waits take the blame if Lambda times out in this block, to spare the attempt.

        ``explain`` returns the error to report in place of the timeout, or None if the handler is to blame.
        """
        self._explanations.append(explain)
        try:
            yield
        finally:
            self._explanations.remove(explain)

    def remaining(self) -> float:
        """Return the number of seconds left, which is never negative."""
        if self._closed:
            return 0.0
        return max(0.0, self._at - self._runtime.monotonic())

    def check(self) -> None:
        """Raise an error if the deadline has passed.

        Raises:
            DeadlineExceeded: No time is left, or the message was abandoned.
            WorkerStopped: The message was abandoned because the worker is shutting down.
        """
        if self.stopped:
            raise WorkerStopped
        if self.remaining() <= 0:
            raise DeadlineExceeded("no time is left for this message; it will be delivered again")

    def shorten(self, seconds: float) -> None:
        """Move the deadline to ``seconds`` from now, unless it's already sooner."""
        self._at = min(self._at, self._runtime.monotonic() + seconds)

    def close(self) -> None:
        """Expire the deadline now, so that every later `check` raises and the handler stops working on its message."""
        self._closed = True

    def stop(self) -> None:
        """Abandon the message because the worker is shutting down. The attempt doesn't count."""
        self.stopped = self._closed = True


class LeasedDeadline(Deadline):
    """A worker's deadline. It can be hours away, but the worker keeps the message only while heartbeats go on.

    Attributes:
        lease_seconds: How long after the last heartbeat another worker may take over the message.
        keep_alive: Called from another thread on every heartbeat. An open SQL transaction sets this to a function that
            pings the database, so that the server doesn't end the transaction for being idle. Aurora DSQL isn't pinged.
    """

    def __init__(self, runtime: Runtime, seconds: float, *, lease_seconds: float) -> None:
        super().__init__(runtime, seconds)
        self._latest = self._at
        self.lease_seconds = lease_seconds
        self.keep_alive: Callable[[], None] = lambda: None

    def reset(self) -> None:
        """Undo `shorten`, so that a message's wait to run alone doesn't use up its handler's time limit."""
        self._at = self._latest


# --- The library's blocking calls, during which other messages may use an async handler's event loop ----------------


class _Borrower(Protocol):
    def sharing_loop(self) -> AbstractContextManager[None]: ...

    def give_back(self) -> None: ...

    def take_back(self) -> None: ...


class _ThreadState(threading.local):
    borrower: _Borrower | None = None
    """Set while the thread runs a step of an async handler's task."""


this_thread: Final = PerProcess(_ThreadState)


def blocking_call() -> AbstractContextManager[None]:
    """Mark a block that waits for the network or for another message, and runs none of the application's code.

    Enter it before taking a lock that messages share.
    """
    borrower = this_thread.get().borrower
    return nullcontext() if borrower is None else borrower.sharing_loop()


# --- Retrying one call to a service ---------------------------------------------------------------------------------


DEDUPLICATION_SECONDS: Final = 300
"""SQS forgets a deduplication ID after this long, so a later retry creates a new message."""

LONGEST_CALL_SECONDS: Final = 45
"""An upper bound on the duration of one AWS call, including the SDK's own retries. See `claim_check.aws.session`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Retry(Backoff):
    """A policy for retrying a call in the current thread, with exponential backoff.

    Attributes:
        attempts: The maximum number of attempts, including the first.
        budget: The latest that an attempt can start, in seconds after the first.
    """

    base: float = 0.2
    cap: float = 10.0
    attempts: int = 5
    budget: float = DEDUPLICATION_SECONDS - LONGEST_CALL_SECONDS - 15.0

    def tries(self, runtime: Runtime, *, started: float | None = None) -> Iterator[int]:
        """Yield attempt numbers from 1, sleeping between them, until the attempts or the time budget run out.

        To share the budget with earlier attempts, pass their start time on the monotonic clock as ``started``.
        """
        if started is None:
            started = runtime.monotonic()
        if runtime.monotonic() - started > self.budget:
            return
        yield 1
        for number in range(2, self.attempts + 1):
            pause = self.pause(number - 1, runtime.random())
            if runtime.monotonic() + pause - started > self.budget:
                return
            runtime.sleep(pause)
            yield number

    def call[Answer](
        self, function: Callable[[], Answer], runtime: Runtime, *, also: type[Exception] = Unavailable
    ) -> Answer:
        """Call a function, and retry while it raises `Unavailable` or the exception type ``also``.

        If no attempt succeeds, the last error is raised.
        """
        problem: Exception = Unavailable("the retry time budget was used up")
        for _ in self.tries(runtime):
            try:
                return function()
            except (Unavailable, also) as error:
                problem = error
        raise problem
