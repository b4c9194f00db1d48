"""How a consumer's alarms tell lasting failures from brief ones. See also `tests/guarantees/histories`."""

from __future__ import annotations

from typing import Any

import pytest
from aws_cdk import Duration
from aws_cdk.assertions import Template

from claim_check_cdk import MessageQueue
from tests.support.paging import apps
from tests.support.templates import imported_queue, make_stack

pytestmark = pytest.mark.slow


def resources_of(build: Any) -> dict[str, Any]:
    stack = make_stack()
    build(stack)
    return dict(Template.from_stack(stack).to_json()["Resources"])


def window_of_frequent_failures(build: Any) -> tuple[int, int]:
    (alarm,) = [one["Properties"] for name, one in resources_of(build).items() if "FrequentFailures" in name]
    return alarm["DatapointsToAlarm"], alarm["EvaluationPeriods"]


@pytest.mark.parametrize("app, is_imported", [(apps.pipeline, False), (apps.pipeline, True), (apps.ingest, False)])
@pytest.mark.parametrize("minutes, window", [(14, (2, 70)), (15, (5, 12))])
def test_every_failure_counts_if_the_retention_is_under_15_minutes(
    app: Any, is_imported: bool, minutes: int, window: tuple[int, int]
) -> None:
    def build(stack: Any) -> None:
        existing = {"queue": imported_queue(stack), "dead_letter_queue": imported_queue(stack, "Dlq")}
        queue = MessageQueue(stack, "Queue", retention=Duration.minutes(minutes), **(existing if is_imported else {}))
        app(stack, queue=queue, timeout=Duration.minutes(1), retry_for=Duration.seconds(0))

    assert window_of_frequent_failures(build) == window
