"""Reads a payload with `rows()`."""

import pytest

from claim_check import InvalidPayload, PayloadStore
from claim_check.testing import InMemoryObjects

SECRET = "s3cret"  # a cell that no error may quote


def opened(content, content_type="text/csv"):
    """Return a context manager that opens a string or bytes as a payload stream."""
    store = PayloadStore("bucket", objects=InMemoryObjects())
    return store.open(store.put(content.encode() if isinstance(content, str) else content, content_type=content_type))


def read(content, model=None, **options):
    with opened(content) as stream:
        rows = stream.rows(model, **options)
        items = list(rows)
        assert (len(rows), rows.rejects) == (len(items), [])
        return items


def read_with_rejects(content, model=None, **options):
    with opened(content) as stream:
        rows = stream.rows(model, max_rejects=100, **options)
        items = list(rows)
        assert len(rows) == len(items)
        assert SECRET not in str(rows.rejects)
        return items, rows.rejects


def error_of(content, model=None, max_rejects=100, **options):
    """Return the message of the error that `rows()` raises before the first row."""
    with opened(content) as stream, pytest.raises(InvalidPayload) as raised:
        stream.rows(model, max_rejects, **options)
    assert SECRET not in str(raised.value)
    assert ". Fix: " in str(raised.value)
    return str(raised.value)
