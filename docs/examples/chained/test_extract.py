"""Tests a handler that stages an event."""

import pytest
from steps import extract

from claim_check.testing import InMemoryOutbox, run


def test_the_text_is_published(monkeypatch: pytest.MonkeyPatch) -> None:
    outbox = InMemoryOutbox()
    monkeypatch.setattr(extract, "outbox", lambda: outbox)
    (event,) = run(extract.handle, b"scan").staged
    assert outbox.read(event) == b"SCAN"
