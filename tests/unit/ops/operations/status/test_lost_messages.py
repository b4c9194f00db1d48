"""When ``claim-check status`` concludes from approximate counts that messages are gone."""

from dataclasses import replace

import pytest

from claim_check.inbox.rows import FILE_ID_PREFIX
from claim_check.testing.clock import START
from tests.support.status_world import DELAYED, DLQ, IN_FLIGHT, QUEUE, VISIBLE, row
from tests.unit.ops.operations.status.test_checks import seen

EMPTY = [0] * 9


@pytest.fixture(autouse=True)
def _now(monkeypatch):
    monkeypatch.setattr("time.time", lambda: START)


def failed(count=1, *, idle=300, **fields):
    return [row("FAILED", str(number), updated_at=START - idle, **fields) for number in range(count)]


def lost(rows, *, visible=EMPTY, in_flight=(), **world):
    metrics = {
        ("documents", "ApproximateNumberOfMessagesVisible"): visible,
        ("documents", "ApproximateNumberOfMessagesNotVisible"): in_flight,
    }
    findings = seen(*rows, metrics=metrics, **world).findings
    return [(one.severity, one.messages) for one in findings if "left in the queue" in one.what]


@pytest.mark.parametrize(
    "rows",
    [failed(), failed(last_code="Paused"), [row("IN_PROGRESS", "crashed", lease_until=START - 300)]],
    ids=["failed", "paused", "crashed"],
)
def test_unfinished_event_without_a_queued_message_is_a_problem(rows):
    assert lost(rows) == [("problem", 1)]


@pytest.mark.parametrize(
    "metrics",
    [{"visible": []}, {"visible": [0] * 5}, {"visible": [1] * 9}, {"in_flight": [1] * 9}],
    ids=["no metrics", "metrics from before the failure", "visible", "in flight"],
)
def test_status_shows_only_a_note_when_queue_metrics_do_not_confirm_that_a_message_is_lost(metrics):
    assert lost(failed(), **metrics) == [("note", 1)]


@pytest.mark.parametrize(
    "rows,world",
    [
        (failed(idle=120), {}),
        ([row("IN_PROGRESS", "running", updated_at=START - 300)], {}),
        (failed(), {"queues": {QUEUE: IN_FLIGHT}}),
        (failed(), {"queues": {QUEUE: DELAYED}}),
        (failed(), {"queues": {DLQ: VISIBLE}}),
        (failed(), {"missing": QUEUE}),
        (failed(), {"missing": DLQ}),
        (failed(100), {"queues": {QUEUE: {"ApproximateNumberOfMessages": 50}}}),
        (failed(idle=3601), {}),
    ],
    ids=[
        "just failed",
        "running",
        "in its backoff",
        "delayed",
        "moved by SQS",
        "queue unknown",
        "DLQ unknown",
        "count too low",
        "reported as stuck",
    ],
)
def test_status_reports_no_lost_message_when_the_message_could_still_be_in_a_queue(rows, world):
    assert lost(rows, **world) == []


def test_purge_is_detected_despite_a_few_new_messages():
    rows = [*failed(20), *(row("FAILED", name, updated_at=START - 300, last_code="Paused") for name in "ab")]
    world = {"queues": {QUEUE: {"ApproximateNumberOfMessages": 3}}}
    assert lost(rows, visible=[4] * 9, **world) == [("problem", 22)]
    (finding,) = seen(*rows, **world).findings
    assert finding.what.startswith("22 unfinished events have only 3 messages left")


def test_published_events_and_dropped_files_each_get_their_own_advice():
    dropped, published = failed(2)
    dropped = replace(dropped, message_id=FILE_ID_PREFIX + "0" * 32)
    findings = seen(dropped, published, metrics={("documents", "ApproximateNumberOfMessagesVisible"): EMPTY}).findings
    (what,) = [one.what for one in findings if "left in the queue" in one.what]
    assert "its own call, with the same ID and content" in what
    assert ". For a dropped file, upload the file again" in what
