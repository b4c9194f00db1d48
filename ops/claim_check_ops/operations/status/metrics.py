"""Reads the recent per-minute metrics of a component's functions and queues from CloudWatch."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Literal, NamedTuple

from claim_check.errors import Unavailable
from claim_check.metrics import METRIC_DIMENSION, METRIC_NAMESPACE, Metric
from claim_check.stub_types import CloudWatchClient, MetricDataQueryTypeDef
from claim_check_ops.operations.status.facts import WINDOW, Metrics
from claim_check_ops.operations.status.minute_cache import once_a_minute


class _Query(NamedTuple):
    namespace: str
    metric: str
    statistic: Literal["Sum", "Maximum"]
    dimension: str
    value: str


def read_metrics(
    cloudwatch: CloudWatchClient, functions: Sequence[str] = (), *, queue: str = "", dlq: str = "", service: str = ""
) -> Metrics:
    errors = {name: _Query("AWS/Lambda", "Errors", "Sum", "FunctionName", name) for name in functions}
    dropped = {
        name: _Query("AWS/Lambda", "RecursiveInvocationsDropped", "Sum", "FunctionName", name) for name in functions
    }
    others = {
        "sent": _queue_query("NumberOfMessagesSent", "Sum", queue),
        "deleted": _queue_query("NumberOfMessagesDeleted", "Sum", queue),
        "received": _queue_query("NumberOfMessagesReceived", "Sum", queue),
        "empty_receives": _queue_query("NumberOfEmptyReceives", "Sum", queue),
        "oldest_age": _queue_query("ApproximateAgeOfOldestMessage", "Maximum", queue),
        "visible": _queue_query("ApproximateNumberOfMessagesVisible", "Maximum", queue),
        "in_flight": _queue_query("ApproximateNumberOfMessagesNotVisible", "Maximum", queue),
        "dead": _queue_query("ApproximateNumberOfMessagesVisible", "Maximum", dlq),
        "dead_lettered": _queue_query("NumberOfMessagesSent", "Sum", dlq),
        "self_triggered": _Query(METRIC_NAMESPACE, Metric.SELF_TRIGGERED, "Sum", METRIC_DIMENSION, service),
    }
    named = {field: query for field, query in others.items() if query.value}
    queries = (*errors.values(), *dropped.values(), *named.values())
    minutes = once_a_minute(queries, lambda: _fetch(cloudwatch, queries))
    return Metrics(
        errors={name: minutes[query] for name, query in errors.items()},
        dropped_invocations={name: minutes[query] for name, query in dropped.items()},
        **{field: minutes[query] for field, query in named.items()},
    )


def _queue_query(metric: str, statistic: Literal["Sum", "Maximum"], queue: str) -> _Query:
    return _Query("AWS/SQS", metric, statistic, "QueueName", queue)


def _fetch(cloudwatch: CloudWatchClient, queries: Sequence[_Query]) -> dict[_Query, list[float]]:
    """Return each query's per-minute values, from the start of the `WINDOW` to the last minute with data."""
    by_id = {f"m{index}": query for index, query in enumerate(queries)}
    now = datetime.now(UTC)
    start = (now - WINDOW).replace(second=0, microsecond=0)
    pages = cloudwatch.get_paginator("get_metric_data").paginate(
        MetricDataQueries=[_request(query_id, query) for query_id, query in by_id.items()],
        StartTime=start,
        EndTime=now,
        ScanBy="TimestampAscending",
    )
    by_minute = defaultdict[str, dict[int, float]](dict)
    for page in pages:
        for result in page["MetricDataResults"]:
            if (code := result.get("StatusCode")) in {"InternalError", "Forbidden"}:
                raise Unavailable(f"CloudWatch could not return {by_id[result['Id']].metric}: {code}")
            for at, value in zip(result["Timestamps"], result["Values"], strict=True):
                minute = (at - start) // timedelta(minutes=1)
                by_minute[result["Id"]][minute] = value
    return {query: _without_gaps(by_minute[query_id]) for query_id, query in by_id.items()}


def _request(query_id: str, query: _Query) -> MetricDataQueryTypeDef:
    return {
        "Id": query_id,
        "MetricStat": {
            "Metric": {
                "Namespace": query.namespace,
                "MetricName": query.metric,
                "Dimensions": [{"Name": query.dimension, "Value": query.value}],
            },
            "Period": 60,
            "Stat": query.statistic,
        },
    }


def _without_gaps(by_minute: Mapping[int, float]) -> list[float]:
    last_minute = max(by_minute, default=-1)
    return [by_minute.get(minute, 0.0) for minute in range(last_minute + 1)]
