"""Logs, metrics, and spans, none of which may hold payload data."""

import sys
from collections.abc import Mapping
from contextlib import AbstractContextManager, nullcontext
from typing import Final, Literal, Protocol
lazy import logging

from claim_check.metrics import Metric
lazy from claim_check.messages.delivery import Delivery

Level = Literal["debug", "info", "warning", "error"]


class Telemetry(Protocol):
    """Structured logs and metrics. Fields that are not in `ALLOWED_FIELDS` are dropped."""

    def log(self, level: Level, event: str, **fields: str | float | None) -> None:
        """Write one log line."""

    def count(self, metric: str, value: float = 1) -> None:
        """Record a metric value. Values are aggregated by `combine`, and emitted once per batch. Thread-safe."""

    def flush(self) -> None:
        """Emit the metrics that were recorded, and reset them."""

    def standard_logger(self) -> logging.Logger | None:
        """Return the standard library logger that `claim_check.Message.logger` writes to, if there is one."""

    def keep_logging(self) -> None:
        """Keep logging even if the application's logging configuration disables the loggers that it doesn't list."""


class Silent:
    """A `Telemetry` that discards all logs and metrics."""

    def log(self, level: Level, event: str, **fields: str | float | None) -> None:
        pass

    def count(self, metric: str, value: float = 1) -> None:
        pass

    def flush(self) -> None:
        pass

    def standard_logger(self) -> logging.Logger | None:
        return None

    def keep_logging(self) -> None:
        pass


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
        "frames",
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
        "webhookId",
    }
)
"""The fields that a log line may have. All others are dropped.

None of them can hold a payload, an object key, or a URL, except ``traceback``, which is off unless the ``tracebacks``
setting enables it.
"""

MAX_FIELD_LENGTH: Final = 1024
"""Strings in log fields are truncated to this length, except for frames and tracebacks, which have a higher limit."""

_ESCAPES: Final = {
    code: f"\\u{code:04x}" for code in (*range(0x80, 0xA0), *range(0x2028, 0x202F), *range(0x2066, 0x206A))
}

LARGEST_OF_BATCH: Final = frozenset(
    {
        Metric.MESSAGE_AGE,
        Metric.FAILING_FOR,
        Metric.FETCH_MILLISECONDS,
        Metric.OLDEST_DEAD_LETTER,
        Metric.OUTBOX_LAG,
        Metric.OUTBOX_FAILED,
    }
)
"""Metrics that report the maximum of the values recorded in a batch.

A batch emits one value for each metric, because the embedded metric format allows only 100.
"""

SMALLEST_OF_BATCH: Final = frozenset({Metric.PAYLOAD_RETENTION_LEFT, Metric.DEAD_LETTER_RETENTION_LEFT})
"""Metrics that report the minimum of the values recorded in a batch. Metrics in neither set report the sum."""


def combine(metric: str, present: float | None, value: float) -> float:
    """Combine a new value with a metric's value so far, by taking the minimum, the maximum, or the sum."""
    if present is None:
        return value
    if metric in SMALLEST_OF_BATCH:
        return min(present, value)
    if metric in LARGEST_OF_BATCH:
        return max(present, value)
    return present + value


def unit_of(metric: str) -> str:
    """Return a metric's CloudWatch unit, based on the suffix of its name."""
    for unit in ("Bytes", "Milliseconds", "Seconds", "Percent"):
        if metric.endswith(unit):
            return unit
    return "Count"


def allowed(fields: dict[str, str | float | None]) -> dict[str, str | float]:
    """Drop the fields that are None or not allowed in logs, and truncate strings to `MAX_FIELD_LENGTH`."""
    kept: dict[str, str | float] = {}
    for name, value in fields.items():
        if value is None or name not in ALLOWED_FIELDS:
            continue
        if isinstance(value, str):
            kept[name] = escaped(value if name in {"frames", "traceback"} else value[:MAX_FIELD_LENGTH])
        else:
            kept[name] = value
    return kept


def escaped(text: str) -> str:
    """Spell out the characters that JSON leaves as they are, but that control a terminal or reorder a line."""
    return text if text.isascii() else text.translate(_ESCAPES)


# --- Spans ----------------------------------------------------------------------------------------------------------
# The library creates spans if the process has imported OpenTelemetry. It doesn't import that itself, which would slow
# every cold start, and it has no setting, which could disagree with the Lambda layers that are installed.


_OPENTELEMETRY: Final = "opentelemetry.trace"


def span(
    name: str, *, queue: str | None = None, count: int | None = None, received: Delivery | None = None
) -> AbstractContextManager[None]:
    """Return a context manager that traces an internal step, or an operation on messages.

    For an internal step, ``name`` is the step's name. For an operation on messages, ``name`` is ``create``, ``send``,
    or ``process``.
    """
    if _OPENTELEMETRY not in sys.modules:
        return nullcontext()

    from claim_check.telemetry import tracing  # noqa: PLC0415 - needs OpenTelemetry

    return tracing.span(name, queue=queue, count=count, received=received)


def trace_error(error_type: str) -> None:
    """Mark the current span as failed."""
    if _OPENTELEMETRY in sys.modules:
        from claim_check.telemetry import tracing  # noqa: PLC0415 - needs OpenTelemetry

        tracing.fail(error_type)


def trace_context() -> Mapping[str, str]:
    """Return the current span's W3C ``traceparent`` and ``tracestate`` headers, or nothing if there's no span."""
    if _OPENTELEMETRY not in sys.modules:
        return {}

    from claim_check.telemetry import tracing  # noqa: PLC0415 - needs OpenTelemetry

    return tracing.context()
