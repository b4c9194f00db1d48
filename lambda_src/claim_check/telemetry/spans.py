"""Creates OpenTelemetry spans if the process uses OpenTelemetry. Otherwise, these functions do nothing.

The library creates spans if ``opentelemetry.trace`` has already been imported. It doesn't import that module itself,
which would lengthen every cold start. There is no setting to turn spans on, because a setting could disagree with the
Lambda layers that are installed.

Other instrumentation is suppressed while a message with a trace context is being sent, because that instrumentation
would overwrite the context.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from contextlib import AbstractContextManager, nullcontext
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from claim_check.messages.delivery import Delivery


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
    from claim_check.telemetry import tracing  # OpenTelemetry is optional

    return tracing.span(name, queue=queue, count=count, received=received)


def trace_error(error_type: str) -> None:
    """Mark the current span as failed."""
    if _OPENTELEMETRY in sys.modules:
        from claim_check.telemetry import tracing  # OpenTelemetry is optional

        tracing.fail(error_type)


def trace_context() -> Mapping[str, str]:
    """Return the current span's W3C ``traceparent`` and ``tracestate`` headers, or nothing if there's no span."""
    if _OPENTELEMETRY not in sys.modules:
        return {}
    from claim_check.telemetry import tracing  # OpenTelemetry is optional

    return tracing.context()
