"""Each event takes effect once if a process crashes before or after any external call.

The calls are recorded from a successful run of each path. After a crash, the message is delivered or published again
until the queue is empty. No message may be lost or wrongly dead-lettered, and every claim that was ever visible must
have had its payload.
"""

from typing import get_args

import pytest

from claim_check.inbox import InboxTable
from claim_check.messages.delivery import MessageQueue
from claim_check.payloads.objects import ObjectStore
from claim_check.testing.faults import When
from tests.support.crash_points import (
    LOAD_ITEMS,
    MAX_ATTEMPTS,
    PATHS,
    boundaries,
    die_everywhere,
    fail_everywhere,
    finish,
    start,
)
from tests.support.effort import boundaries_of, sampled
from tests.support.late_writes import SUCCESSORS, beat_late, freeze_at_call, freeze_at_item


@pytest.mark.parametrize("when", get_args(When))
@pytest.mark.parametrize("path", PATHS)
def test_consumer_recovers_from_a_crash_at_any_call(path: str, when: When) -> None:
    die_everywhere(path, when)


@pytest.mark.parametrize("when", get_args(When))
@pytest.mark.parametrize("path", PATHS)
def test_consumer_recovers_from_an_outage_at_any_call(path: str, when: When) -> None:
    fail_everywhere(path, when)


SHORT = 12


@pytest.mark.parametrize("path", [path for path in PATHS if path not in {"batch", "publish_a_batch"}])
def test_consumer_recovers_from_a_second_crash_during_recovery(path: str) -> None:
    """Die at any of the first boundaries, and again at any of those that follow."""
    for first, _ in boundaries_of(boundaries(path)[:SHORT]):
        for second in sampled(range(SHORT)):
            run = start(path)
            run.die_at(first, "after")
            run.dies_again = second
            finish(run, path, f"died after call {first}, and {second} calls later,")
            assert run.deaths >= 1


@pytest.mark.parametrize("path", ["load", "paused_load", "redriven_load"])
def test_load_scenarios_include_several_commits(path: str) -> None:
    assert boundaries(path).count("complete") >= 3
    assert (boundaries(path).count("take") > MAX_ATTEMPTS) == (path == "paused_load")


@pytest.mark.parametrize("successor", SUCCESSORS)
def test_stalled_consumer_commits_nothing_after_its_load_is_taken_over(successor: str) -> None:
    for item in range(1, LOAD_ITEMS + 1):
        freeze_at_item(item, successor)
    for index in range(len(boundaries("load"))):
        for when in get_args(When):
            freeze_at_call(index, when, successor)


def test_a_delayed_heartbeat_does_not_roll_back_load_progress() -> None:
    beat_late()


def test_crash_scenarios_cover_every_external_call() -> None:
    """A call that a port gains is not crashed by any path until one is added here that makes it."""
    ports = {name for port in (ObjectStore, MessageQueue, InboxTable) for name in dir(port) if not name.startswith("_")}
    ports -= {"receive_batch", "delete_batch"}  # the worker's: see test_worker_crashes.py
    ports -= {"transaction"}  # calls nothing by itself: see test_statement_boundaries.py
    ports -= {"try_turn_lock"}  # only after a deadlock in PostgreSQL: see test_turns.py
    recorded = {path: boundaries(path) for path in PATHS}
    assert {name for calls in recorded.values() for name in calls} == ports | {"read"}
