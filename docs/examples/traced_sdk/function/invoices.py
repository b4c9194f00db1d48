"""A handler whose spans the OpenTelemetry SDK exports. Until you write yours, it rejects every message."""

from typing import Any

from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor

from claim_check import Message, PermanentError, Transaction, lambda_handler


def handle(_message: Message, _tx: Transaction) -> None:
    raise PermanentError("this example has no real handler. Fix: deploy your own, and redrive any dead letters")


provider = TracerProvider()
provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter(timeout=1)))  # an outage mustn't hold up messages
trace.set_tracer_provider(provider)
consume = lambda_handler(handle)


def entry_point(event: dict[str, Any], context: Any) -> Any:
    try:
        return consume(event, context)
    finally:
        provider.force_flush()  # Lambda freezes the exporter's thread between invocations
