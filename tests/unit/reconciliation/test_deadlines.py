"""A reconciliation that runs out of time says so, and the next invocation goes on from there."""

import pytest

from claim_check.metrics import Metric
from tests.support.reconciliation_world import ReconciliationFakes


@pytest.fixture
def world():
    """Ten dead pointers, of which an invocation of 450 seconds checks four."""
    world = ReconciliationFakes()
    for number in range(10):
        world.received(f"e{number}", "FAILED")
    world.faults.on("head", lambda: world.clock.advance(100), when="after", times=99)
    return world


def test_a_run_is_finished_only_when_every_row_is_checked(world):
    for _ in range(2):
        reports = [world.tick(seconds=450, every_seconds=600) for _ in range(3)]
        found = [(report.status, report.counts["dead_pointers"]) for report in reports]
        assert found == [("unfinished", 4), ("unfinished", 8), ("finished", 10)]
    assert sum("out of time" in line.event for line in world.telemetry.lines) == 4


def test_no_row_is_skipped_when_checked_rows_complete_between_invocations(world):
    while world.tick(seconds=450).status == "unfinished":
        world.received(world.findings[-1].message_id, "COMPLETED")
    assert sorted(finding.message_id for finding in world.findings) == [f"e{number}" for number in range(10)]


def test_dead_pointers_reach_the_alarm_before_the_run_is_finished(world):
    assert world.tick(seconds=450).status == "unfinished"
    assert world.telemetry.flushed[-1][Metric.DEAD_POINTERS] == 4


def test_a_restart_checks_every_row_again(world):
    assert world.tick(seconds=450).status == "unfinished"
    assert world.reconciliation().run(restart=True).counts["dead_pointers"] == 10


def test_a_call_that_is_shorter_than_the_reserve_still_checks_rows():
    world = ReconciliationFakes()
    world.received("e", "FAILED")
    report = world.tick(seconds=45)
    assert (report.status, report.counts["dead_pointers"]) == ("finished", 1)


def test_skipping_rows_with_inline_payloads_ends_in_time():
    world = ReconciliationFakes()
    for number in range(1000):
        world.received(f"e{number}", "FAILED", payload_bucket=None, payload_key=None)
    world.faults.on("query", lambda: world.clock.advance(3), times=999)
    began = world.clock.monotonic()
    assert world.tick(seconds=100).status == "unfinished"
    assert world.clock.monotonic() - began < 100


def test_a_page_of_payloads_is_not_begun_if_it_would_outlast_the_invocation():
    world = ReconciliationFakes()
    for number in range(300):
        world.put(f"e{number}")
    world.faults.on("get_rows", lambda: world.clock.advance(40), times=99)
    began = world.clock.monotonic()
    assert world.tick(seconds=200).status == "unfinished"
    assert world.clock.monotonic() - began < 200
