"""Reads the last minutes of the metrics of functions and queues."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, Final

from claim_check.metrics import METRIC_DIMENSION, METRIC_NAMESPACE, Metric
from claim_check_ops.deployments import Function

if TYPE_CHECKING:
    from mypy_boto3_cloudwatch import CloudWatchClient


WINDOW: Final = timedelta(minutes=10)
"""How far back metrics are read. AWS reports them every minute, but not for unused queues and functions."""
SENT: Final = "NumberOfMessagesSent"
DELETED: Final = "NumberOfMessagesDeleted"
AGE: Final = "ApproximateAgeOfOldestMessage"
VISIBLE: Final = "ApproximateNumberOfMessagesVisible"
IN_FLIGHT: Final = "ApproximateNumberOfMessagesNotVisible"
DEAD: Final = "dead"
LOOPS: Final = "RecursiveInvocationsDropped"


def metrics(
    cloudwatch: CloudWatchClient, functions: Iterable[Function], queue: str = "", dlq: str = "", service: str = ""
) -> dict[str, list[float]]:
    """Metrics of functions and queues, for each minute from the start of the `WINDOW` to the last one with data."""
    wanted = {
        f"{name} {one.name}": ("AWS/Lambda", name, "Sum", "FunctionName", one.name)
        for one in functions
        for name in ("Errors", LOOPS)
        if one.name
    }
    if queue:
        wanted |= {name: ("AWS/SQS", name, "Sum", "QueueName", queue) for name in (SENT, DELETED)}
        wanted |= {name: ("AWS/SQS", name, "Maximum", "QueueName", queue) for name in (AGE, VISIBLE, IN_FLIGHT)}
    if service:
        wanted[Metric.SELF_TRIGGERED] = (METRIC_NAMESPACE, Metric.SELF_TRIGGERED, "Sum", METRIC_DIMENSION, service)
    if dlq:
        wanted[DEAD] = ("AWS/SQS", VISIBLE, "Maximum", "QueueName", dlq)
    queries: Any = [
        {
            "Id": f"m{number}",
            "MetricStat": {
                "Metric": {"Namespace": namespace, "MetricName": name, "Dimensions": [{"Name": key, "Value": value}]},
                "Period": 60,
                "Stat": statistic,
            },
        }
        for number, (namespace, name, statistic, key, value) in enumerate(wanted.values())
    ]
    now = datetime.now(UTC)
    start = (now - WINDOW).replace(second=0, microsecond=0)
    pages = cloudwatch.get_paginator("get_metric_data").paginate(
        MetricDataQueries=queries, StartTime=start, EndTime=now, ScanBy="TimestampAscending"
    )
    by_minute = defaultdict[str, dict[int, float]](dict)
    for page in pages:
        for result in page["MetricDataResults"]:
            for at, value in zip(result["Timestamps"], result["Values"], strict=True):
                by_minute[result["Id"]][(at - start) // timedelta(minutes=1)] = value
    return {name: _without_gaps(by_minute[f"m{number}"]) for number, name in enumerate(wanted)}


def _without_gaps(by_minute: dict[int, float]) -> list[float]:
    return [by_minute.get(minute, 0.0) for minute in range(max(by_minute, default=-1) + 1)]
