"""Tests a process of several steps, and its timer."""

from datetime import timedelta

import pytest
from cases import steps
from cases.steps import CaseOpened
from freezegun import freeze_time

from claim_check.testing import InMemoryOutbox


def patched_outbox(monkeypatch: pytest.MonkeyPatch) -> InMemoryOutbox:
    outbox = InMemoryOutbox("workflow", "extract", "notify", max_delay=timedelta(days=30))
    monkeypatch.setattr(steps, "outbox", lambda: outbox)
    monkeypatch.setenv("CASES_TABLE", "cases")
    return outbox


def test_a_case_becomes_ready(monkeypatch: pytest.MonkeyPatch) -> None:
    outbox = patched_outbox(monkeypatch)
    steps.submit("acme", CaseOpened(case="c-17", files=["a.pdf", "b.pdf"]))
    handlers = {"workflow": steps.workflow, "extract": steps.extract, "notify": steps.notify}
    assert outbox.deliver(handlers, crashes=1).dead_letters == {}
    assert outbox.staged[-1].event_type == "CaseReady"


def test_a_case_stalls(monkeypatch: pytest.MonkeyPatch) -> None:
    outbox = patched_outbox(monkeypatch)
    handlers = {"workflow": steps.workflow, "extract": [], "notify": steps.notify}
    with freeze_time() as clock:
        steps.submit("acme", CaseOpened(case="c-17", files=["a.pdf"]))
        outbox.deliver(handlers)
        clock.tick(timedelta(hours=1))
        outbox.deliver(handlers)
    assert outbox.staged[-1].event_type == "FilesStalled"
