"""The pages of ``claim-check ui`` for an embedded AWS, and the metrics of SQS that it does not emit itself."""

from __future__ import annotations

import os
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, Final

from botocore.exceptions import BotoCoreError, ClientError

from claim_check.aws.session import shared
from claim_check.errors import ClaimCheckError
from claim_check.metrics import Metric
from claim_check_ops.aws import find_queue

if TYPE_CHECKING:
    from claim_check_ops.local.embedded_aws import EmbeddedAws

_EVERY_SECONDS: Final = 5
_DELETED: Final = {Metric.NEW: 1, Metric.REDRIVEN: 1, Metric.RETRIED: -1, Metric.DEFERRED: -1}
"""Messages that a function received, less those that it returned."""


@contextmanager
def monitored(aws: EmbeddedAws) -> Iterator[str]:
    """Serve the pages and open them; yields their address. Meanwhile, this process uses the embedded AWS."""
    from claim_check_ops.ui.server import serve  # noqa: PLC0415 - other commands start without Flask

    before, ended, metrics = dict(os.environ), threading.Event(), QueueMetrics(aws)

    def emit() -> None:
        while not ended.wait(_EVERY_SECONDS):
            with suppress(ClaimCheckError, ClientError, BotoCoreError):  # a deployment can remove what it reads
                metrics.emit()

    emitter = threading.Thread(target=emit, daemon=True)
    emitter.start()
    _use(aws.process_environment())
    try:
        with serve(local=True) as address:
            yield address
    finally:
        ended.set()
        emitter.join()
        _use(before)


class QueueMetrics:
    """Derives the metrics of queues from their sizes, and from what their functions count."""

    def __init__(self, aws: EmbeddedAws) -> None:
        """Nothing is emitted yet."""
        self._aws = aws
        self._totals = Counter[tuple[str, str]]()

    def emit(self) -> None:
        """Emit what has happened since the last call."""
        aws, values = self._aws, dict[tuple[str, str], int]()
        for mapping in aws.lambda_.list_event_source_mappings()["EventSourceMappings"]:
            arn = mapping["EventSourceArn"]
            if ":sqs:" not in arn or not (queue := find_queue(aws.sqs, arn.rpartition(":")[2])):
                continue
            counted = aws.lambda_metrics(mapping["FunctionArn"].split(":")[6])
            deleted = sum(sign * sum(one.get(name, [])) for one in counted for name, sign in _DELETED.items())
            for name, total in (("NumberOfMessagesDeleted", deleted), ("NumberOfMessagesSent", deleted + queue.total)):
                values[queue.name, name] = max(0, total - self._totals[queue.name, name])
                self._totals[queue.name, name] += values[queue.name, name]
            dlq = find_queue(aws.sqs, queue.dlq_arn.rpartition(":")[2]) if queue.dlq_arn else None
            values |= {(one.name, "ApproximateNumberOfMessagesVisible"): one.visible for one in (queue, dlq) if one}
        data: list[Any] = [
            {"MetricName": metric, "Dimensions": [{"Name": "QueueName", "Value": name}], "Value": value}
            for (name, metric), value in values.items()
        ]
        # MiniStack would evaluate each alarm with the metrics of all queues. The status ignores those without actions.
        for page in aws.cloudwatch.get_paginator("describe_alarms").paginate():
            if names := [one["AlarmName"] for one in page["MetricAlarms"] if one["ActionsEnabled"]]:
                aws.cloudwatch.disable_alarm_actions(AlarmNames=names)
        if data:
            aws.cloudwatch.put_metric_data(Namespace="AWS/SQS", MetricData=data)


def _use(environment: dict[str, str]) -> None:
    for name in os.environ.keys() - environment.keys():
        del os.environ[name]
    os.environ.update(environment)
    shared.cache_clear()
