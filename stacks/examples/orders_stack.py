"""The *orders* example: an outbox commits an order together with its message, and a pipeline writes the invoice."""

from pathlib import Path
from typing import Any

from aws_cdk import CfnOutput, Duration, Stack
from constructs import Construct

import claim_check_examples
from claim_check_cdk import (
    AccessLogBucket,
    AlarmTopic,
    ClaimCheckFunction,
    ClaimCheckPipeline,
    DomainTable,
    FifoOptions,
    Outbox,
    PipelineDashboard,
    Reconciler,
)
from stacks.settings import Settings

HANDLER_PACKAGE = Path(claim_check_examples.__file__).parent


class OrdersStack(Stack):
    """A function that places orders, the outbox that publishes them, and a FIFO pipeline that invoices and reminds."""

    def __init__(self, scope: Construct, construct_id: str, *, settings: Settings, **kwargs: Any) -> None:
        kwargs.setdefault("env", settings.env)
        super().__init__(scope, construct_id, **kwargs)

        alarm_topic = AlarmTopic(self, "AlarmTopic", emails=settings.alarm_emails, require_email=True).topic
        table = DomainTable(self, "Orders", sort_key="sk").table
        access_logs = AccessLogBucket(self, "AccessLogs").bucket

        pipeline = ClaimCheckPipeline(
            self,
            "Pipeline",
            consumer_name="invoices",
            handler="claim_check_examples.orders:router",
            handler_package=HANDLER_PACKAGE,
            handler_environment={"ORDERS_TABLE": table.table_name},
            fifo=FifoOptions(on_poison="dead-letter"),
            max_concurrency=settings.max_concurrency,
            retry_for=settings.retry_for,
            retention=settings.retention,
            dead_letter_retention=settings.dead_letter_retention,
            access_logs_bucket=access_logs,
            alarm_topic=alarm_topic,
            log_retention=settings.log_retention,
        )
        pipeline.grant_handler_table(table, ["get", "check", "put"])

        outbox = Outbox(
            self,
            "Outbox",
            name="orders",
            destinations={"invoices": pipeline},
            max_delay=Duration.days(14),  # for payment reminders
            handler_package=HANDLER_PACKAGE,
            alarm_topic=alarm_topic,
            log_retention=settings.log_retention,
        )

        # Writes an order and its outbox row in one transaction.
        place_order = ClaimCheckFunction(
            self,
            "PlaceOrder",
            handler="claim_check_examples.orders.place",
            handler_package=HANDLER_PACKAGE,
            environment={"ORDERS_TABLE": table.table_name, **outbox.stage_environment()},
            log_retention=settings.log_retention,
        )
        place_order.acknowledge_no_dead_letter_queue("Applications invoke it synchronously and see the error.")
        outbox.grant_stage(place_order)
        table.grant(place_order, "dynamodb:PutItem")

        # Compares the payloads in the bucket with the inbox and outbox rows that refer to them.
        reconciler = Reconciler(
            self,
            "Reconciler",
            name="orders-reconciler",
            bucket=pipeline.bucket,
            consumers=[pipeline],
            outboxes=[outbox],
            keep_completed=Duration.days(7),
            handler_package=HANDLER_PACKAGE,
            alarm_topic=alarm_topic,
            log_retention=settings.log_retention,
        )

        dashboard = PipelineDashboard(
            self,
            "Dashboard",
            pipeline=pipeline,
            publishers=[outbox.service],
            tables={"orders": table, "outbox": outbox.table},
        )
        dashboard.add_alarms([*outbox.alarms.values(), *reconciler.alarms.values()])

        CfnOutput(self, "AlarmTopicArn", value=alarm_topic.topic_arn)
        CfnOutput(self, "BucketName", value=pipeline.bucket.bucket.bucket_name)
        CfnOutput(self, "ConsumerFunctionName", value=pipeline.function.function_name)
        CfnOutput(self, "DashboardName", value=dashboard.dashboard.ref)
        CfnOutput(self, "OrdersTableName", value=table.table_name)
        CfnOutput(self, "OutboxTableName", value=outbox.table.table_name)
        CfnOutput(self, "PlaceOrderFunctionName", value=place_order.function.function_name)
        CfnOutput(self, "ReconcilerFunctionName", value=reconciler.function.function_name)
        CfnOutput(self, "RelayFunctionName", value=outbox.relay.function.function_name)
        CfnOutput(self, "SweepFunctionName", value=outbox.sweep.function.function_name)
