"""Fake boto3 clients for the CLI's queries about functions and queues."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import timedelta
from types import SimpleNamespace
from typing import Any

from botocore.exceptions import ClientError


class FakeSts:
    meta = SimpleNamespace(region_name="us-east-1")

    def get_caller_identity(self) -> dict[str, str]:
        return {"Account": "123456789012"}


@dataclass
class FakeLambda:
    """A Lambda client that lists functions with their variables, and one function's event source mappings."""

    functions: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    mappings: list[str] = field(default_factory=lambda: ["Enabled"])
    mapped_queue: str = ""

    def get_function_configuration(self, *, FunctionName: str) -> dict[str, Any]:  # noqa: N803 - boto3's name
        if FunctionName not in self.functions:
            raise ClientError({"Error": {"Code": "ResourceNotFoundException"}}, "GetFunctionConfiguration")
        return self._configuration(FunctionName)

    def get_paginator(self, operation: str) -> Any:
        """``list_functions``, one on each page, or ``list_event_source_mappings``."""
        return _Pages(self._functions if operation == "list_functions" else self._mappings)

    def _functions(self) -> Iterator[dict[str, Any]]:
        yield {"Functions": [{"FunctionName": "without-variables"}]}
        yield from ({"Functions": [self._configuration(name)]} for name in self.functions)

    def _mappings(self) -> Iterator[dict[str, Any]]:
        mapping = {"FunctionArn": "arn:aws:lambda:us-east-1:0:function:function", "UUID": "u-1"}
        arn = "arn:aws:sqs:us-east-1:0:"
        yield {"EventSourceMappings": [{**mapping, "EventSourceArn": f"{arn}other", "State": "Enabled"}]}
        ours = {**mapping, "EventSourceArn": f"{arn}{self.mapped_queue}"}
        yield {"EventSourceMappings": [{**ours, "State": state} for state in self.mappings]}

    def _configuration(self, name: str) -> dict[str, Any]:
        return {"FunctionName": name, "Environment": {"Variables": dict(self.functions[name])}}


@dataclass
class _Pages:
    paginate: Any


class QueueTags:
    tags: Mapping[str, str] = {}

    def list_queue_tags(self, **_: str) -> dict[str, Any]:
        return {"Tags": self.tags} if self.tags else {}

    def tag_queue(self, *, Tags: Mapping[str, str], **_: str) -> None:  # noqa: N803 - boto3's name
        self.tags = {**self.tags, **Tags}

    def untag_queue(self, *, TagKeys: list[str], **_: str) -> None:  # noqa: N803 - boto3's name
        self.tags = {key: value for key, value in self.tags.items() if key not in TagKeys}


@dataclass
class FakeSqs(QueueTags):
    """An SQS client that describes queues by URL. Attributes default to those of an empty queue."""

    queues: dict[str, dict[str, object]] = field(default_factory=dict)
    error: str | None = None
    missing: str | None = None
    meta: SimpleNamespace = field(default_factory=lambda: SimpleNamespace(region_name="us-east-1"))

    def get_paginator(self, operation: str) -> Any:
        assert operation == "list_queues"
        return _Pages(lambda **_: [{"QueueUrls": list(self.queues)}, {}])

    def get_queue_attributes(self, *, QueueUrl: str, AttributeNames: list[str]) -> dict[str, Any]:  # noqa: N803, ARG002 - boto3's names
        error = "QueueDoesNotExist" if QueueUrl == self.missing else self.error
        if error is not None:
            raise ClientError({"Error": {"Code": error}}, "GetQueueAttributes")
        known = {
            "QueueArn": f"arn:aws:sqs:us-east-1:0:{QueueUrl.rpartition('/')[2]}",
            "MessageRetentionPeriod": 345_600,
        }
        return {"Attributes": {name: str(value) for name, value in (known | self.queues.get(QueueUrl, {})).items()}}


@dataclass
class FakeSns:
    """An SNS client that lists these values of ``SubscriptionArn`` for any topic, one on each page, or fails."""

    subscriptions: list[str] = field(default_factory=list)
    error: str | None = None

    def get_paginator(self, operation: str) -> Any:
        assert operation == "list_subscriptions_by_topic"
        if self.error:
            raise ClientError({"Error": {"Code": self.error}}, "ListSubscriptionsByTopic")
        return _Pages(lambda **_: [{"Subscriptions": [{"SubscriptionArn": arn}]} for arn in self.subscriptions])


@dataclass
class FakeCloudWatch:
    """A CloudWatch client with per-minute metrics, keyed by resource and metric name, and with firing alarms."""

    metrics: Mapping[tuple[str, str], list[float]] = field(default_factory=dict)
    alarms: list[dict[str, object]] = field(default_factory=list)

    def get_metric_data(self, *, MetricDataQueries: list[dict[str, Any]], **request: Any) -> dict[str, Any]:  # noqa: N803 - as boto3
        """Return the results in reverse, because AWS guarantees no order."""
        results = []
        for query in MetricDataQueries:
            metric = query["MetricStat"]["Metric"]
            values = self.metrics.get((metric["Dimensions"][0]["Value"], metric["MetricName"]), [])
            times = [request["StartTime"] + timedelta(minutes=minute) for minute in range(len(values))]
            results.append({"Id": query["Id"], "Values": values, "Timestamps": times})
        return {"MetricDataResults": results[::-1]}

    def get_paginator(self, operation: str) -> Any:
        """``describe_alarms`` or ``get_metric_data``."""
        if operation == "get_metric_data":
            return _Pages(lambda **request: [self.get_metric_data(**request)])
        assert operation == "describe_alarms"
        return _Pages(lambda **request: [{"MetricAlarms": self._alarms_in(request.get("StateValue"))}])

    def _alarms_in(self, state: str | None) -> list[dict[str, object]]:
        return [alarm for alarm in self.alarms if state in {None, alarm.get("StateValue", "ALARM")}]
