"""The ``metric_*`` methods of a pipeline."""

from collections.abc import Mapping
from typing import TypedDict, Unpack

from aws_cdk import Duration
from aws_cdk import aws_cloudwatch as cloudwatch
from constructs import Construct

from claim_check.metrics import Metric
from claim_check_cdk.base.arguments import checks_arguments
from claim_check_cdk.monitoring.alarm_set import MESSAGES_VISIBLE, queue_metrics, service_metrics
from claim_check_cdk.parts import PipelineQueue


class MetricOptions(TypedDict, total=False):
    """The fields of ``aws_cloudwatch.MetricOptions``, as keyword arguments."""

    account: str | None
    color: str | None
    dimensions_map: Mapping[str, str] | None
    id: str | None
    label: str | None
    period: Duration | None
    region: str | None
    stack_account: str | None
    stack_region: str | None
    statistic: str | None
    unit: cloudwatch.Unit | None
    visible: bool | None


@checks_arguments()
class PipelineMetrics(Construct):
    """Base class of `ClaimCheckPipeline` that provides metrics for your own alarms and graphs."""

    service: str
    queue: PipelineQueue

    def metric_processed(self, **options: Unpack[MetricOptions]) -> cloudwatch.Metric:
        """Return the metric for committed messages, excluding duplicates. Defaults to the sum over 5 minutes.

        Each ``metric_*`` method takes the CDK's ``MetricOptions``, such as ``period``, ``statistic``, or ``label``.
        """
        return _with_options(service_metrics(self.service).metric(Metric.PROCESSED), self, options)

    def metric_retried(self, **options: Unpack[MetricOptions]) -> cloudwatch.Metric:
        """Return the metric for failed attempts that will be retried. Defaults to the sum over 5 minutes."""
        return _with_options(service_metrics(self.service).metric(Metric.RETRIED), self, options)

    def metric_dead_lettered(self, **options: Unpack[MetricOptions]) -> cloudwatch.Metric:
        """Return the metric for messages that the consumer dead-lettered. Defaults to the sum over 5 minutes.

        It doesn't count messages that SQS itself moved to the DLQ.
        """
        return _with_options(service_metrics(self.service).metric(Metric.DEAD_LETTERED), self, options)

    def metric_backlog(self, **options: Unpack[MetricOptions]) -> cloudwatch.Metric:
        """Return the metric for messages waiting in the queue. Defaults to the maximum over 5 minutes."""
        queue = self.queue.queue
        return _with_options(queue_metrics(queue).metric(MESSAGES_VISIBLE, "Maximum"), queue.stack, options)


def _with_options(metric: cloudwatch.Metric, source: Construct, options: MetricOptions) -> cloudwatch.Metric:
    """Default to the CDK's usual period. Attaching the metric lets a stack in another account or Region use it."""
    return metric.with_(period=Duration.minutes(5)).attach_to(source).with_(**options)
