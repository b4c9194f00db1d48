"""Keeps the library's statements working on a connection that OpenTelemetry traces."""

from typing import Any, Self

import psycopg


class _DecodingCursor(psycopg.Cursor[Any]):
    """Adapts the library's statements, which are bytes, to OpenTelemetry's SQL commenter, which needs strings."""

    def execute(self, query: Any, params: Any = None, **options: Any) -> Self:
        if not isinstance(query, bytes):
            return super().execute(query, params, **options)
        if query.isascii():
            return super().execute(query.decode(), params, **options)
        # A session reset is in the encoding that the connection began with, so its bytes must not change. For a keyword
        # argument, the tracer creates a span, but adds no comment.
        return super().execute(query=query, params=params, **options)


def adapt_traced_cursors(connection: psycopg.Connection[Any]) -> None:
    """Let a traced connection's cursors accept bytes. Don't call this on a connection that the application holds."""
    factory = connection.cursor_factory
    if factory.__module__.startswith("opentelemetry."):
        connection.cursor_factory = type("TracedCursor", (_DecodingCursor, factory), {})
