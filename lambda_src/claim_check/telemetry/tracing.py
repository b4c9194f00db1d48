"""Implements `claim_check.telemetry.spans` with the OpenTelemetry API and its semantic conventions for messaging."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from opentelemetry import trace
from opentelemetry.trace import Link, SpanKind, StatusCode
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

if TYPE_CHECKING:
    from claim_check.messages.delivery import Delivery

_W3C: Final = TraceContextTextMapPropagator()


@contextmanager
def span(
    name: str, *, queue: str | None = None, count: int | None = None, received: Delivery | None = None
) -> Iterator[None]:
    """Trace a block of code as an OpenTelemetry span.

    If ``received`` is given, the span is a consumer span. If only ``queue`` is given, it's a producer span. With
    neither argument, it's an internal span.

    A consumer span belongs to the trace in which its message was created. It links to the span that created the
    message, and to the invocation's span. Exception messages aren't recorded, because they may contain confidential
    data.
    """
    kind = SpanKind.INTERNAL
    parent = None
    links: list[Link] = []
    attributes: dict[str, str | int] = {}
    if received is not None:
        kind = SpanKind.CONSUMER
        queue = received.queue
        attributes["messaging.message.id"] = received.sqs_message_id
        sent = _W3C.extract({key: str(attribute.value) for key, attribute in received.attributes.items()})
        creation = trace.get_current_span(sent).get_span_context()
        if creation.is_valid:
            parent = sent
        invocation = trace.get_current_span().get_span_context()
        links = [Link(linked) for linked in (creation, invocation) if linked.is_valid]
    elif queue is not None:
        kind = SpanKind.PRODUCER
    if count is not None:
        attributes["messaging.batch.message_count"] = count
    if queue is not None:
        attributes |= {
            "messaging.system": "aws_sqs",
            "messaging.destination.name": queue,
            "messaging.operation.name": name,
            "messaging.operation.type": name,
        }
    with trace.get_tracer("claim_check").start_as_current_span(
        name if queue is None else f"{name} {queue}",
        context=parent,
        kind=kind,
        attributes=attributes,
        links=links,
        record_exception=False,
        set_status_on_exception=False,
    ):
        try:
            yield
        except BaseException as error:
            fail(type(error).__qualname__)
            raise


def fail(error_type: str) -> None:
    """Mark the current span as failed."""
    current = trace.get_current_span()
    current.set_attribute("error.type", error_type)
    current.set_status(StatusCode.ERROR)


def context() -> Mapping[str, str]:
    """Return the W3C headers that continue the current trace."""
    carrier: dict[str, str] = {}
    _W3C.inject(carrier)
    return carrier
