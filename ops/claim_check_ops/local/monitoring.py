"""Serves the web console for the emulator, and publishes the CloudWatch metrics that the emulator lacks."""

import json
import os
from collections import Counter
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Any, Final

from claim_check.aws.session import shared
from claim_check.messages.delivery import queue_name
from claim_check.metrics import METRIC_DIMENSION, METRIC_NAMESPACE, Metric
from claim_check_ops.local.embedded_aws import EmbeddedAws, metric_documents
from claim_check_ops.local.inside.answers import CALL_COUNTS
from claim_check_ops.local.isolation import replace_environment
from claim_check_ops.local.waiting import repeating
from claim_check_ops.shell.aws import event_source_mappings, find_queue, listed
lazy from claim_check_ops.ui.server import serve

_EVERY_SECONDS: Final = 5
_DELETED: Final = {Metric.NEW: 1, Metric.REDRIVEN: 1, Metric.RETRIED: -1, Metric.DEFERRED: -1}
"""The sign of each metric in the count of deleted messages: those received, minus those returned to the queue."""

_DEPTHS: Final = {
    "ApproximateNumberOfMessagesVisible": "ApproximateNumberOfMessages",
    "ApproximateNumberOfMessagesNotVisible": "ApproximateNumberOfMessagesNotVisible",
}
"""The queue attribute behind each queue depth metric."""

_FAILED: Final = '/_worker.py", line'
"""A string that appears in the traceback of an error that reached MiniStack's Lambda runtime."""


@contextmanager
def monitored(aws: EmbeddedAws) -> Iterator[str]:
    """Serve the web console, open it in a browser, and yield its URL.

    During the block, this process's AWS calls go to the emulator.
    """
    before = dict(os.environ)
    _use(aws.process_environment())  # first, because removing a variable crashes a thread that's creating a client
    try:
        with repeating(QueueMetrics(aws).emit, seconds=_EVERY_SECONDS), serve(local=True) as address:
            yield address
    finally:
        _use(before)


class QueueMetrics:
    """Emulates SQS metrics and Lambda error metrics, using queue sizes, call counts, and function logs."""

    def __init__(self, aws: EmbeddedAws) -> None:
        self._aws = aws
        self._totals = Counter[tuple[str, str]]()

    def emit(self, at: datetime | None = None) -> None:
        """Publish metrics for the activity since the last call, with the timestamp ``at`` (by default, now)."""
        aws = self._aws
        queues: list[Any] = []
        errors: list[Any] = []
        loops: list[Any] = []
        mapped = set()
        for mapping in event_source_mappings(aws.lambda_):
            arn = mapping["EventSourceArn"]
            function = mapping["FunctionArn"].split(":")[6]
            if ":sqs:" not in arn or not (queue := find_queue(aws.sqs, arn.rpartition(":")[2])):
                continue
            mapped.add(queue.name)
            lines = aws.lambda_logs(function)
            counted = [document for line in lines if METRIC_NAMESPACE in line for document in metric_documents(line)]
            if again := sum(sum(document.get(Metric.SELF_TRIGGERED, [])) for document in counted):
                service = counted[-1][METRIC_DIMENSION]
                loops.append(self._increase(Metric.SELF_TRIGGERED, METRIC_DIMENSION, service, again))
            deleted = sum(sign * sum(document.get(name, [])) for document in counted for name, sign in _DELETED.items())
            errors.append(self._increase("Errors", "FunctionName", function, sum(_FAILED in line for line in lines)))
            queues += [
                self._increase("NumberOfMessagesDeleted", "QueueName", queue.name, deleted),
                self._increase("NumberOfMessagesSent", "QueueName", queue.name, deleted + queue.total),
                _datum("ApproximateNumberOfMessagesVisible", "QueueName", queue.name, queue.total),
            ]
        queues += self._other_queues(mapped)
        # MiniStack would evaluate each alarm against the metrics of all queues. Disable the alarms' actions, which
        # makes `status` ignore them.
        for page in aws.cloudwatch.get_paginator("describe_alarms").paginate():
            if names := [alarm["AlarmName"] for alarm in page["MetricAlarms"] if alarm["ActionsEnabled"]]:
                aws.cloudwatch.disable_alarm_actions(AlarmNames=names)
        for namespace, data in (("AWS/SQS", queues), ("AWS/Lambda", errors), (METRIC_NAMESPACE, loops)):
            dated: list[Any] = [{**datum, "Timestamp": at or datetime.now(UTC)} for datum in data]
            if dated:
                aws.cloudwatch.put_metric_data(Namespace=namespace, MetricData=dated)

    def _other_queues(self, mapped: Collection[str]) -> Iterator[object]:
        """Yield metrics for queues without an event source mapping (worker queues and DLQs), from their call counts."""
        sqs: Any = self._aws.sqs
        for url in listed(sqs, "list_queues", "QueueUrls"):
            if (name := queue_name(url)) in mapped:
                continue
            attributes = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["All", CALL_COUNTS])["Attributes"]
            for metric, attribute in _DEPTHS.items():
                yield _datum(metric, "QueueName", name, int(attributes[attribute]))
            for metric, total in json.loads(attributes[CALL_COUNTS]).items():
                yield self._increase(metric, "QueueName", name, total)

    def _increase(self, metric: str, dimension: str, name: str, total: int) -> object:
        increase = max(0, total - self._totals[metric, name])
        self._totals[metric, name] += increase
        return _datum(metric, dimension, name, increase)


def _datum(metric: str, dimension: str, name: str, value: int) -> object:
    return {"MetricName": metric, "Dimensions": [{"Name": dimension, "Value": name}], "Value": value}


def _use(environment: dict[str, str]) -> None:
    replace_environment(environment)
    shared.cache_clear()
