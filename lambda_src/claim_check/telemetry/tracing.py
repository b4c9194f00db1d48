"""Implements `claim_check.telemetry` with the OpenTelemetry API and its semantic conventions for messaging."""

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Final

from opentelemetry import trace
from opentelemetry.trace import Link, SpanContext, SpanKind, StatusCode, TraceFlags
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from claim_check.errors import is_wait
lazy from claim_check.messages.delivery import Delivery

_W3C: Final = TraceContextTextMapPropagator()
_X_RAY_IDS: Final = re.compile("1-([0-9a-f]{8})-([0-9a-f]{24}) ([0-9a-f]{16})")


@contextmanager
def span(
    name: str, *, queue: str | None = None, count: int | None = None, received: Delivery | None = None
) -> Iterator[None]:
    """Trace a block of code as an OpenTelemetry span.

    If ``received`` is given, the span is a consumer span. If only ``queue`` is given, it's a producer span. With
    neither argument, it's an internal span.

    A consumer span belongs to the trace in which its message was created. It links to the span that created the
    message, to the span in its ``AWSTraceHeader``, and to the invocation's span. Exception messages aren't recorded,
    because they may contain confidential data.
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
        for linked in (creation, _x_ray_span(received.trace_header or ""), invocation):
            if linked.is_valid and all(link.context.span_id != linked.span_id for link in links):
                links.append(Link(linked))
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
            if not is_wait(error):
                fail(type(error).__qualname__)
            raise


def _x_ray_span(header: str) -> SpanContext:
    """Return the span that an X-Ray trace header names, or an invalid context if it names none."""
    fields = dict(field.strip().split("=", 1) for field in header.split(";") if "=" in field)
    ids = _X_RAY_IDS.fullmatch(f"{fields.get('Root')} {fields.get('Parent')}")
    if ids is None:
        return trace.INVALID_SPAN_CONTEXT
    flags = TraceFlags.SAMPLED if fields.get("Sampled") == "1" else TraceFlags.DEFAULT
    return SpanContext(int(ids[1] + ids[2], 16), int(ids[3], 16), is_remote=True, trace_flags=TraceFlags(flags))


def fail(error_type: str) -> None:
    current = trace.get_current_span()
    current.set_attribute("error.type", error_type)
    current.set_status(StatusCode.ERROR)


def context() -> Mapping[str, str]:
    carrier: dict[str, str] = {}
    _W3C.inject(carrier)
    return carrier
