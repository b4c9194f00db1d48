"""Creates the archive that a ``dead_letter_retention`` of more than 14 days needs."""

from collections.abc import Mapping
from typing import Final

from aws_cdk import Duration
from aws_cdk import aws_cloudwatch as cloudwatch

from claim_check_cdk.consumers.props import archive_days
from claim_check_cdk.consumers.queue_consumer import QueueConsumer
from claim_check_cdk.parts import PipelineInbox
from claim_check_cdk.pipeline.dlq_monitor import ArchiveOptions, DlqMonitor

_SHARED_OPTIONS: Final = frozenset(
    {"architecture", "environment_encryption", "runtime", "security_groups", "vpc", "vpc_subnets"}
)
"""The ``function_options`` that say where a function runs. The others, such as a role or layers, suit the handler."""


def make_archive(consumer: QueueConsumer, name: str, inbox: PipelineInbox | None = None) -> DlqMonitor | None:
    """Create a monitor with an archive, from the consumer's options. Return None if the DLQ's retention is enough."""
    props = consumer.props
    if not (days := archive_days(props)):
        return None
    options = props.get("function_options") or {}
    kind = DlqMonitor if props.get("alarms", True) else _MonitorWithoutAlarms
    return kind(
        consumer.scope,
        "DlqMonitor",
        queue=consumer.queue,
        consumer_name=name,
        inbox=inbox,
        # Don't subtract the time in the DLQ, because a FIFO message can be archived early, along with its group.
        archive=ArchiveOptions(keep=Duration.days(days), access_logs_bucket=props.get("access_logs_bucket")),
        encryption_key=props.get("encryption_key"),
        alarm_topic=props.get("alarm_topic"),
        tracing=props["tracing"],
        log_retention=props["log_retention"],
        function_options={option: value for option, value in options.items() if option in _SHARED_OPTIONS},
    )


class _MonitorWithoutAlarms(DlqMonitor):
    def _make_alarms(self, *_: object) -> Mapping[str, cloudwatch.Alarm]:
        return {}
