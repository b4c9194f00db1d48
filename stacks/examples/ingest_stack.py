"""The *inventory* example: `S3Ingest` keeps a table in sync with the objects in a bucket."""

from pathlib import Path
from typing import Any

from aws_cdk import CfnOutput, Stack
from constructs import Construct

import claim_check_examples
from claim_check import AccessDenied, Unavailable
from claim_check.metrics import Metric
from claim_check_cdk import AccessLogBucket, AlarmTopic, DomainTable, FifoOptions, KeyFilter, S3Ingest, ServiceDashboard
from stacks.settings import Settings

HANDLER_PACKAGE = Path(claim_check_examples.__file__).parent
INGEST_GRAPHS = {
    "Applied": [Metric.INGESTED_PUTS, Metric.INGESTED_DELETES],
    "Not applied": [
        Metric.DUPLICATE,
        Metric.INGEST_STALE,
        Metric.INGEST_SUPERSEDED,
        Metric.INGEST_IGNORED,
        Metric.INGEST_UNKNOWN,
    ],
    "Trouble": [Metric.RETRIED, Metric.DEAD_LETTERED, Metric.INGEST_CONFLICTS, Unavailable.code, AccessDenied.code],
    "Reconciliation": [Metric.INGEST_LISTED, Metric.INGEST_DIFFERENCES],
}


class IngestStack(Stack):
    """Two ingests that run the same handlers, each with its own bucket and table."""

    def __init__(self, scope: Construct, construct_id: str, *, settings: Settings, **kwargs: Any) -> None:
        kwargs.setdefault("env", settings.env)
        super().__init__(scope, construct_id, **kwargs)

        alarm_topic = AlarmTopic(self, "AlarmTopic", emails=settings.alarm_emails, require_email=True).topic
        access_logs = AccessLogBucket(self, "AccessLogs").bucket

        # This bucket is versioned, and S3 notifies the queue directly.
        direct_table = DomainTable(self, "Inventory").table
        direct = S3Ingest(
            self,
            "Ingest",
            ingest_name="inventory",
            apply_put="claim_check_examples.inventory:add",
            apply_delete="claim_check_examples.inventory:remove",
            handler_package=HANDLER_PACKAGE,
            handler_environment={"INVENTORY_TABLE": direct_table.table_name},
            filters=[KeyFilter(prefix="incoming/")],
            versioned=True,
            batch_size=10,  # the handlers are thread-safe
            max_concurrency=settings.max_concurrency,
            retry_for=settings.retry_for,
            retention=settings.retention,
            dead_letter_retention=settings.dead_letter_retention,
            access_logs_bucket=access_logs,
            alarm_topic=alarm_topic,
            log_retention=settings.log_retention,
        )
        direct.grant_handler_table(direct_table, ["put", "delete"])

        # These events pass through EventBridge and a FIFO queue, so that each object's events are processed in order.
        ordered_table = DomainTable(self, "OrderedInventory").table
        ordered = S3Ingest(
            self,
            "Ordered",
            ingest_name="inventory-ordered",
            apply_put="claim_check_examples.inventory:add",
            apply_delete="claim_check_examples.inventory:remove",
            handler_package=HANDLER_PACKAGE,
            handler_environment={"INVENTORY_TABLE": ordered_table.table_name},
            through="eventbridge",
            fifo=FifoOptions(on_poison="dead-letter"),
            max_concurrency=settings.max_concurrency,
            retry_for=settings.retry_for,
            retention=settings.retention,
            dead_letter_retention=settings.dead_letter_retention,
            access_logs_bucket=access_logs,
            alarm_topic=alarm_topic,
            log_retention=settings.log_retention,
        )
        ordered.grant_handler_table(ordered_table, ["put", "delete"])

        dashboard = ServiceDashboard(self, "Dashboard", service=direct.service)
        for ingest in (direct, ordered):
            dashboard.add_alarms(ingest.alarms.values())
            dashboard.add_measured(f"Work of {ingest.ingest_name}", INGEST_GRAPHS, service=ingest.service)

        CfnOutput(self, "AlarmTopicArn", value=alarm_topic.topic_arn)
        for prefix, ingest, table in (("Ingest", direct, direct_table), ("Ordered", ordered, ordered_table)):
            CfnOutput(self, f"{prefix}BucketName", value=ingest.bucket.bucket_name)
            CfnOutput(self, f"{prefix}FunctionName", value=ingest.function.function_name)
            CfnOutput(self, f"{prefix}InventoryTableName", value=table.table_name)
            CfnOutput(self, f"{prefix}LedgerTableName", value=ingest.ledger.table.table_name)
            CfnOutput(self, f"{prefix}QueueUrl", value=ingest.queue.queue.queue_url)
            if ingest.reconciler:
                CfnOutput(self, f"{prefix}ReconcilerFunctionName", value=ingest.reconciler.function.function_name)
