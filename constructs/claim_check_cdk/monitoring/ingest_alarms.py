"""The alarm rules for an S3 ingest's queues, ledger, and reconciliation."""

from __future__ import annotations

from typing import Final

from aws_cdk import aws_dynamodb as dynamodb
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_sqs as sqs
from constructs import IConstruct

from claim_check.errors import ErrorCode
from claim_check.metrics import Metric
from claim_check_cdk.monitoring.alarm_set import (
    HOURLY_GAP,
    AlarmSet,
    Operand,
    Rule,
    not_empty,
    queue_metrics,
    table_metrics,
)
from claim_check_cdk.monitoring.pipeline_alarms import ALARMED_CODES, frequent_failures, late_work, long_retries
from claim_check_cdk.monitoring.queue_alarms import blocked_groups, watch_dead_letters, watch_queue, watch_route
from claim_check_cdk.parts import PipelineQueue
from claim_check_cdk.routes.event_rule import ScheduledFunction

_RECONCILIATION: Final = {
    "IngestDifferences": Rule(
        metric=Metric.INGEST_DIFFERENCES,
        periods=24,
        period_seconds=3600,
        what_to_do="The reconciliation found objects that differ from the ledger, and ingests them from synthetic "
        "events. Their notifications were lost, unless this was the first run over an existing bucket. Check the "
        "bucket's notification configuration, the policies of queue and key, and whether messages were purged.",
    )
}
_LEDGER: Final = {
    "LedgerThrottles": Rule(
        metric="WriteThrottleEvents",
        datapoints=10,
        periods=15,
        what_to_do="DynamoDB throttles writes to the ledger or to the handler's tables. Events wait, and none is lost. "
        "Lower max_concurrency, or look for an item of the handler's table that every event writes.",
    )
}
_DEAD_LETTERS: Final = {
    "IngestDeadLetters": not_empty(
        "The dead-letter queue contains notifications. Group them by the attribute 'deadLettered', fix the "
        "cause, then redrive them: older events never overwrite newer ones."
    )
}
_UNDELIVERED: Final = {
    "UndeliveredEvents": not_empty(
        "EventBridge or the forwarder could not deliver events: a policy, a key, or an outage. The events "
        "are kept in the queue of undelivered events. Fix the cause, then send them to the ingest's queue, or run a "
        "reconciliation."
    )
}
_IF_LATE: Final = (
    "Notifications are processed late. Look for failing handlers, for throttles, and for a maximum concurrency that is "
    "too low."
)
_WORK: Final = {
    "IngestAccessDenied": Rule(
        metric=ErrorCode.ACCESS_DENIED,
        periods=HOURLY_GAP,
        what_to_do="S3 denied access to an object, and notifications are being dead-lettered; or the DLQ refuses "
        "them, as the log says. Check the ingester's role and the policies of bucket, DLQ and keys, then redrive "
        "the DLQ.",
    ),
    "UnknownEvents": Rule(
        metric=Metric.INGEST_UNKNOWN,
        periods=15,
        notifies=False,
        what_to_do="S3 sent kinds of events that this version does not support; they were ignored. The next "
        "reconciliation finds the affected objects. Check for a newer version.",
    ),
    "LedgerConflicts": Rule(
        metric=Metric.INGEST_CONFLICTS,
        threshold=100,
        datapoints=5,
        periods=15,
        notifies=False,
        what_to_do="Many events of the same objects are processed concurrently. Each is decided again, and none is "
        "lost. If this continues, ingest through EventBridge into a FIFO queue.",
    ),
}


def watch_ingester(
    alarms: AlarmSet,
    queue: PipelineQueue,
    function: lambda_.IFunction,
    ledger: dynamodb.ITable,
    *,
    max_age: int,
    retry_seconds: int,
) -> None:
    """Add the alarms that detect a stopped, blocked, or failing ingester."""
    plan = queue.retention_plan()
    alarms.add({"IngestAge": late_work(max_age, _IF_LATE), **_WORK})
    blocks = queue.dead_letter_queue is None and queue.queue.fifo
    if queue.dead_letter_queue is not None:
        watch_dead_letters(alarms, queue.dead_letter_queue, plan.dlq)
    elif blocks:
        alarms.add(blocked_groups(plan.source))
    watch_queue(alarms, queue.queue, max_age, plan.source if blocks else None, "IngestAge")
    alarms.add({ErrorCode.UNAVAILABLE: ALARMED_CODES[ErrorCode.UNAVAILABLE]})
    alarms.add({**frequent_failures(plan.source), **long_retries(retry_seconds)})
    alarms.add(_LEDGER, table_metrics(ledger))
    alarms.watch_function(function)
    if queue.dead_letter_queue is not None:
        alarms.add(_DEAD_LETTERS, queue_metrics(queue.dead_letter_queue))


def watch_reconciler(alarms: AlarmSet, reconciler: ScheduledFunction, queue: sqs.IQueue) -> None:
    """Add the alarms on what the reconciliation finds, and on a reconciler that fails or isn't invoked.

    Every invocation emits a metric, even if it has no work to do. The alarm can't simply fire when that metric is
    missing, because the metric is also missing right after the first deployment. So the alarm uses the expression
    ``invocations + 0 * polls``, where ``polls`` is the queue's count of empty receives. The ``polls`` term doesn't
    change the value, but gives the expression a data point for every minute since the deployment.
    """
    stopped = Rule(
        metric="invocations + 0 * polls",
        operands={
            "invocations": Operand(Metric.INGEST_LISTED, "SampleCount"),
            "polls": Operand("NumberOfEmptyReceives", source=queue_metrics(queue)),
        },
        threshold=0,
        below=True,
        datapoints=60,
        periods=60,
        what_to_do="The reconciliation hasn't reported for an hour, so lost notifications would go unnoticed. Check "
        "that its schedule is enabled, and read the newest error in its log.",
    )
    alarms.add({**_RECONCILIATION, "ReconciliationStopped": stopped})
    alarms.watch_function(reconciler.function, prefix="Reconciler")
    alarms.watch_undelivered_runs(reconciler.undelivered, prefix="Reconciler")


def watch_event_route(alarms: AlarmSet, route: IConstruct, undelivered: sqs.IQueue) -> None:
    """Add the alarms on events that EventBridge couldn't deliver, or has lost."""
    alarms.add(_UNDELIVERED, queue_metrics(undelivered))
    watch_route(alarms, route)
