"""Tests a handler that reads the time, on a frozen clock that follows the simulated one."""

import time
from datetime import UTC, datetime

from freezegun import configure, freeze_time
from pydantic import AwareDatetime, BaseModel

from claim_check import RetryLater
from claim_check.testing import run

configure(extend_ignore_list=["aws_cdk"])  # or, after a template test, freezing would load every CDK module


class Report(BaseModel):
    embargo: AwareDatetime


def publish(report: Report) -> None:
    remaining = report.embargo.timestamp() - time.time()
    if remaining > 0:
        raise RetryLater("the report is under embargo", seconds=remaining, waiting=True)


def test_a_report_waits_for_its_embargo() -> None:
    with freeze_time("2026-07-06T12:00Z") as clock:
        result = run(publish, Report(embargo=datetime(2026, 7, 7, tzinfo=UTC)), on_wait=clock.tick)
    assert result.dead_lettered is None


def test_a_wait_cannot_outlast_the_queues_retention() -> None:
    with freeze_time("2026-07-06T12:00Z") as clock:
        result = run(publish, Report(embargo=datetime(2026, 7, 13, tzinfo=UTC)), on_wait=clock.tick)
    assert result.dead_lettered == "Waiting"
