"""Spans as OpenTelemetry's SDK records them. Importing this module switches the library's traces on."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter


class Spans:
    def __init__(self, exporter: InMemorySpanExporter) -> None:
        self._exporter = exporter

    def all(self) -> list[ReadableSpan]:
        """Return the library's and the test's spans, in the order in which they began."""
        return sorted(self._exporter.get_finished_spans(), key=lambda one: one.start_time or 0)

    def named(self, name: str) -> list[ReadableSpan]:
        return [one for one in self.all() if one.name == name]

    def parents(self) -> dict[str, str | None]:
        """The name of each span's parent, by the name of the span."""
        names = {one.context.span_id: one.name for one in self.all() if one.context}
        return {one.name: names[one.parent.span_id] if one.parent else None for one in self.all()}


@contextmanager
def recorded() -> Iterator[Spans]:
    exporter, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(trace, "_TRACER_PROVIDER", provider)  # its setter works once in a process
        yield Spans(exporter)
    provider.shutdown()
