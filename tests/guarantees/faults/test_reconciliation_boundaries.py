"""A reconciliation loses nothing and counts nothing twice if it crashes, or loses a response, at any call."""

import pytest

from claim_check.errors import Unavailable
from claim_check.reconciliation import Report
from claim_check.testing.faults import Crash, When
from tests.support.reconciliation_world import DAY, HOUR, ReconciliationFakes

WANTED = {"take", "save", "page", "get_rows", "rows", "open_rows", "query", "head"}


def world_with_every_kind() -> ReconciliationFakes:
    """A payload of every kind, and a dead pointer."""
    world = ReconciliationFakes()
    world.put("failed")
    world.staged("failed", "FAILED")
    world.put("unknown")
    world.put("open")
    world.received("open", "FAILED")
    world.put("completed")
    world.received("completed", "COMPLETED")
    world.received("lost", "FAILED")
    return world


def calls() -> list[str]:
    """The calls of a run that nothing disturbs."""
    world = world_with_every_kind()
    world.run()
    return list(world.faults.calls)


CALLS = calls()
PLACES = pytest.mark.parametrize(
    "place", range(len(CALLS)), ids=[f"{place}-{name}" for place, name in enumerate(CALLS)]
)


def check(report: Report) -> None:
    assert report.status == "finished"
    counted = {name: count for name, count in report.counts.items() if count and not name.endswith("_bytes")}
    assert counted == {"open": 2, "completed": 1, "unknown": 1, "pointers": 3, "dead_pointers": 1}


def test_the_crash_scenario_covers_every_kind_of_reconciliation_call() -> None:
    assert set(CALLS) == WANTED


@pytest.mark.parametrize("when", ["before", "after"])
@PLACES
def test_a_crashed_run_is_resumed_after_its_lease_expires(place: int, when: When) -> None:
    world = world_with_every_kind()
    world.faults.crash_at(place, when)
    with pytest.raises(Crash):
        world.tick()
    world.faults.clear()
    assert world.tick().status in {"busy", "waiting", "finished"}
    world.clock.advance(DAY)
    check(world.tick())


@pytest.mark.parametrize("when", ["before", "after"])
@PLACES
def test_reconciliation_recovers_from_a_lost_response(place: int, when: When) -> None:
    world = world_with_every_kind()
    world.faults.fail(None, Unavailable("no answer"), when=when, skip=place)
    try:
        report = world.run()
    except Unavailable:
        world.clock.advance(2 * HOUR)
        report = world.run()
    check(report)


@PLACES
def test_two_concurrent_runs_do_not_corrupt_the_result(place: int) -> None:
    """The other has taken over, since the lease of this one had ended."""
    world = world_with_every_kind()

    def other() -> None:
        world.clock.advance(HOUR)
        check(world.run())

    world.faults.on(None, other, skip=place)
    assert world.tick().status in {"busy", "finished", "waiting"}
