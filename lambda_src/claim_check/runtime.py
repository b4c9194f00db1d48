"""What the library takes from the process it runs in: time, randomness, ids, logs and metrics; and deadlines."""

from __future__ import annotations

import sys
import time
import uuid
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from contextvars import ContextVar
from dataclasses import dataclass, field
from random import SystemRandom
from typing import TYPE_CHECKING, Final, Literal, Protocol

from claim_check.errors import DeadlineExceeded, WorkerStopped
from claim_check.metrics import Metric

if TYPE_CHECKING:
    from claim_check.delivery import Delivery

Level = Literal["debug", "info", "warning", "error"]

published_to: Final[ContextVar[set[str]]] = ContextVar("published_to")
"""Destinations of the events that the running handler has published or staged; not set outside of handlers."""


class Telemetry(Protocol):
    """Structured logs and metrics. Fields that are not in `ALLOWED_FIELDS` are dropped."""

    def log(self, level: Level, event: str, **fields: str | float | None) -> None:
        """Write one log line."""

    def count(self, metric: str, value: float = 1) -> None:
        """Record a value; the sum (the largest for ages and latencies) is emitted once per batch. Thread-safe."""

    def flush(self) -> None:
        """Emit the metrics that were recorded, and reset them."""


class Silent:
    """Telemetry that keeps nothing."""

    def log(self, level: Level, event: str, **fields: str | float | None) -> None:
        """Drop a log line."""

    def count(self, metric: str, value: float = 1) -> None:
        """Drop a value."""

    def flush(self) -> None:
        """Emit nothing."""


def _new_id() -> str:
    return str(uuid.uuid4())


@dataclass(frozen=True, slots=True, kw_only=True)
class Runtime:
    """Time, randomness, ids and telemetry as one value; the defaults are those of the process.

    Attributes:
        now: Epoch seconds.
        monotonic: Seconds that never go back.
        sleep: Waits for so many seconds.
        random: Draws from [0, 1).
        new_id: Makes an id of up to 36 characters, never the same twice.
        telemetry: Logs and metrics.
    """

    now: Callable[[], float] = time.time
    monotonic: Callable[[], float] = time.monotonic
    sleep: Callable[[float], None] = time.sleep
    random: Callable[[], float] = SystemRandom().random
    new_id: Callable[[], str] = _new_id
    telemetry: Telemetry = field(default_factory=Silent)


class Deadline:
    """A point in time after which a handler's streams and transaction refuse further work.

    A thread cannot be stopped, so a handler that returns late must not be able to commit.
    """

    def __init__(self, runtime: Runtime, seconds: float) -> None:
        """Start the countdown; zero seconds or less mean that it has passed."""
        self._runtime = runtime
        self._at = runtime.monotonic() + seconds
        self._closed = False
        self.stopped = False
        """Whether it was given up because its worker was asked to stop."""

    def remaining(self) -> float:
        """Seconds left; never negative."""
        return 0.0 if self._closed else max(0.0, self._at - self._runtime.monotonic())

    def check(self) -> None:
        """Raise once time is up.

        Raises:
            DeadlineExceeded: No time is left, or the message was given up.
            WorkerStopped: It was given up because the worker was asked to stop.
        """
        if self.stopped:
            raise WorkerStopped("the worker was asked to stop; the message will be delivered again")
        if self.remaining() <= 0:
            raise DeadlineExceeded("no time is left for this message; it will be delivered again")

    def shorten(self, seconds: float) -> None:
        """Leave at most so many seconds from now."""
        self._at = min(self._at, self._runtime.monotonic() + seconds)

    def close(self) -> None:
        """Give the message up: every later check raises."""
        self._closed = True

    def stop(self) -> None:
        """Give the message up because its worker is stopped: the attempt is refunded."""
        self.stopped = self._closed = True


# --- Traces: made by processes that have imported OpenTelemetry; others import nothing for them -----------------------

_OPENTELEMETRY: Final = "opentelemetry.trace"


def span(
    name: str, *, queue: str | None = None, count: int | None = None, received: Delivery | None = None
) -> AbstractContextManager[None]:
    """Trace a step, or an operation on messages.

    ``name`` is the name of the step; for messages ``create``, ``send`` or ``process``.
    """
    if _OPENTELEMETRY not in sys.modules:
        return nullcontext()
    from claim_check import tracing  # noqa: PLC0415 - see above

    return tracing.span(name, queue=queue, count=count, received=received)


def trace_error(error_type: str) -> None:
    """Mark the current span as failed."""
    if _OPENTELEMETRY in sys.modules:
        from claim_check import tracing  # noqa: PLC0415 - see above

        tracing.fail(error_type)


def trace_context() -> Mapping[str, str]:
    """The current span in W3C's format: ``traceparent``, and ``tracestate`` if there is one; empty without a span."""
    if _OPENTELEMETRY not in sys.modules:
        return {}
    from claim_check import tracing  # noqa: PLC0415 - see above

    return tracing.context()


# --- What may be logged, and how metrics add up; `claim_check.aws.powertools` follows it ------------------------------

ALLOWED_FIELDS: Final = frozenset(
    {
        "attempt",
        "attempts",
        "batchSize",
        "bucket",
        "call",
        "consumer",
        "contentLength",
        "contentType",
        "correlationId",
        "delaySeconds",
        "domainRef",
        "errorCode",
        "errorType",
        "eventType",
        "eventVersion",
        "failed",
        "field",
        "messageId",
        "payloadBucket",
        "payloadKeyHash",
        "payloadSizeBytes",
        "queue",
        "reason",
        "receiveCount",
        "remainingSeconds",
        "sqsMessageId",
        "state",
        "tenantId",
        "traceId",
        "traceback",
    }
)
"""Fields a log line may have. Anything else is dropped.

None can hold a payload, an object key or a URL, except ``traceback``, which needs the setting ``tracebacks``.
"""

MAX_FIELD_LENGTH: Final = 1024
"""Longer texts are cut, except tracebacks, which have their own limit."""

LARGEST_OF_BATCH: Final = frozenset(
    {Metric.MESSAGE_AGE, Metric.FETCH_MILLISECONDS, Metric.OLDEST_DEAD_LETTER, Metric.OUTBOX_LAG, Metric.OUTBOX_FAILED}
)
"""Metrics whose value of a batch is its largest."""

SMALLEST_OF_BATCH: Final = frozenset({Metric.PAYLOAD_RETENTION_LEFT, Metric.DEAD_LETTER_RETENTION_LEFT})
"""Metrics whose value of a batch is its smallest; all others are added up."""


def combine(metric: str, present: float | None, value: float) -> float:
    """The value of a metric after one more observation."""
    if present is None:
        return value
    if metric in SMALLEST_OF_BATCH:
        return min(present, value)
    return max(present, value) if metric in LARGEST_OF_BATCH else present + value


def unit_of(metric: str) -> str:
    """CloudWatch unit of a metric, read off its name."""
    endings = {"Bytes": "Bytes", "Milliseconds": "Milliseconds", "Seconds": "Seconds", "Percent": "Percent"}
    return next((unit for ending, unit in endings.items() if metric.endswith(ending)), "Count")


def allowed(fields: dict[str, str | float | None]) -> dict[str, str | float]:
    """The fields that may be logged, texts cut to `MAX_FIELD_LENGTH`, without the empty ones."""
    return {
        name: value[:MAX_FIELD_LENGTH] if isinstance(value, str) and name != "traceback" else value
        for name, value in fields.items()
        if name in ALLOWED_FIELDS and value is not None
    }
