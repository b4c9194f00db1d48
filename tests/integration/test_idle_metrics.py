"""The table of idle costs counts the metrics that scheduled functions really emit when there is no work."""

from __future__ import annotations

from pathlib import Path

import pytest

from claim_check_ops.local import EmbeddedAws
from claim_check_ops.shell.aws import listed
from demo.waiting import wait_until
from docs import generate_costs
from tests.support.deployed import deploy

pytestmark = pytest.mark.integration


def emitted(aws: EmbeddedAws, function: str) -> set[str]:
    """Invoke a function as its schedule does; return the names of its metrics."""
    assert "FunctionError" not in aws.lambda_.invoke(FunctionName=function, Payload=b"{}")
    documents = wait_until(lambda: aws.lambda_metrics(function), what=f"the metrics of {function}")
    groups = [group for document in documents for group in document["_aws"]["CloudWatchMetrics"]]
    return {metric["Name"] for group in groups for metric in group["Metrics"]}


def test_idle_scheduled_functions_emit_as_many_metrics_as_the_cost_table_assumes(
    embedded_aws: EmbeddedAws, assembly: Path
) -> None:
    deploy(embedded_aws, assembly)
    events = embedded_aws.client("events")
    functions = {}
    for rule in listed(events, "list_rules", "Rules"):
        if rule.get("ScheduleExpression"):
            (target,) = events.list_targets_by_rule(Rule=rule["Name"])["Targets"]
            function = embedded_aws.lambda_.get_function_configuration(FunctionName=target["Arn"])
            functions[function["Handler"], generate_costs.idle_metrics(function)] = function["FunctionName"]
    assert {handler for handler, _ in functions} == generate_costs.IDLE_METRICS.keys()
    for (handler, assumed), name in functions.items():
        assert len(emitted(embedded_aws, name)) == assumed, handler
