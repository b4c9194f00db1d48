"""Stands in for the client of a search service."""

from typing import Any


def put_documents(documents: list[dict[str, Any]]) -> list[int]:
    """Create or replace each document under its ``id``, in one request, and return an HTTP status for each."""
    raise NotImplementedError(f"send {len(documents)} documents to your service, with a timeout")
