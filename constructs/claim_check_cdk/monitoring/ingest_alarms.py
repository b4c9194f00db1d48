"""The alarm rules for an S3 ingest's queues, ingester, and reconciliation."""

from typing import Final

from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_sqs as sqs
from constructs import IConstruct

from claim_check.metrics import Metric
from claim_check_cdk.functions.claim_check_function import ClaimCheckFunction
from claim_check_cdk.monitoring.alarm_set import AlarmSet, Rule, job_failing, not_empty, queue_metrics, read_logs
from claim_check_cdk.monitoring.pipeline_alarms import failures, watch_function
from claim_check_cdk.monitoring.queue_alarms import watch_dead_letters, watch_queue, watch_route
from claim_check_cdk.parts import PipelineQueue
from claim_check_cdk.routes.event_rule import ScheduledFunction

_DIFFERENCES: Final = Rule(
    metric=Metric.INGEST_DIFFERENCES,
    periods=24,
    period_seconds=3600,
    what_to_do="The reconciliation found objects that differ from the ledger, and is ingesting them. Their "
    "notifications were lost, unless this was the first run over an existing bucket. List what still differs with "
    "'claim-check ingest reconcile'. Check the bucket's notifications, and the policies of the queue and its key.",
)
_UNDELIVERED: Final = not_empty(
    "EventBridge or the forwarder could not deliver events. Fix the policy of the queue or of its key, and run "
    "'claim-check ingest reconcile --grace 0 --queue'. Then purge the queue that this alarm watches."
)


def watch_ingester(
    alarms: AlarmSet, queue: PipelineQueue, function: lambda_.IFunction, *, max_age: int, retry_seconds: int
) -> None:
    """Add the alarms that detect a stopped, blocked, or failing ingester."""
    plan = queue.retention_plan()
    if queue.dead_letter_queue is not None:
        watch_dead_letters(alarms, queue.dead_letter_queue, plan.dlq)
    alarms.add(failures(plan.source, retry_seconds))
    blocks = queue.dead_letter_queue is None and queue.queue.fifo
    watch_queue(alarms, function, queue.queue, max_age, plan.source if blocks else None)
    watch_function(alarms, function)


def watch_jobs(alarms: AlarmSet, reconciler: ScheduledFunction | None, forwarder: ClaimCheckFunction | None) -> None:
    """Add the alarms on what the reconciliation finds, and on background functions that fail or aren't invoked."""
    functions = {} if forwarder is None else {"forwarder": forwarder}
    if reconciler is not None:
        functions["reconciler"] = reconciler.construct
        stopped = Rule(
            metric=Metric.INGEST_LISTED,  # Every invocation emits it, even if it has no work to do.
            statistic="SampleCount",
            threshold=0,
            below=True,
            datapoints=60,
            periods=60,
            missing_is_breaching=True,
            what_to_do="The reconciliation hasn't reported for an hour, so lost notifications would go unnoticed. Run "
            f"{read_logs(reconciler.construct)}. If the log is empty, enable the function's schedule.",
        )
        alarms.add({"IngestDifferences": _DIFFERENCES, "ReconciliationStopped": stopped})
    if functions:
        alarms.add({"JobFailing": job_failing(functions, reconciler.undelivered if reconciler else None)})


def watch_event_route(alarms: AlarmSet, route: IConstruct, undelivered: sqs.IQueue) -> None:
    """Add the alarms on events that EventBridge couldn't deliver, or has lost."""
    alarms.add({"UndeliveredEvents": _UNDELIVERED}, queue_metrics(undelivered))
    watch_route(alarms, route)
