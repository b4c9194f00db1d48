"""The *wallet* example: a FIFO pipeline that applies each account's deposits and withdrawals in order."""

from pathlib import Path
from typing import Any

from aws_cdk import CfnOutput, Stack
from constructs import Construct

import claim_check_examples
from claim_check_cdk import (
    AccessLogBucket,
    AlarmTopic,
    ClaimCheckPipeline,
    DomainTable,
    FifoOptions,
    PipelineDashboard,
    ProducerFunction,
)
from stacks.settings import Settings

HANDLER_PACKAGE = Path(claim_check_examples.__file__).parent


class WalletStack(Stack):
    """Receives deposits and withdrawals through a producer function, and keeps each account's balance."""

    def __init__(self, scope: Construct, construct_id: str, *, settings: Settings, **kwargs: Any) -> None:
        kwargs.setdefault("env", settings.env)
        super().__init__(scope, construct_id, **kwargs)

        alarm_topic = AlarmTopic(self, "AlarmTopic", emails=settings.alarm_emails, require_email=True).topic
        table = DomainTable(self, "Wallet", sort_key="sk").table
        access_logs = AccessLogBucket(self, "AccessLogs").bucket

        pipeline = ClaimCheckPipeline(
            self,
            "Pipeline",
            consumer_name="wallet",
            handler="claim_check_examples.wallet:handle",
            handler_package=HANDLER_PACKAGE,
            handler_environment={"WALLET_TABLE": table.table_name},
            fifo=FifoOptions(on_poison="dead-letter"),  # an unreadable message doesn't block its account
            batch_size=10,  # the messages are small, and the handler is thread-safe
            max_concurrency=settings.max_concurrency,
            retry_for=settings.retry_for,
            retention=settings.retention,
            dead_letter_retention=settings.dead_letter_retention,
            access_logs_bucket=access_logs,
            alarm_topic=alarm_topic,
            log_retention=settings.log_retention,
        )
        pipeline.grant_handler_table(table, ["get", "put", "update"])

        producer = ProducerFunction(
            self,
            "Producer",
            pipeline=pipeline,
            handler_package=HANDLER_PACKAGE,
            alarm_topic=alarm_topic,
            log_retention=settings.log_retention,
        )

        dashboard = PipelineDashboard(self, "Dashboard", pipeline=pipeline, tables={"wallet": table})
        dashboard.add_alarms(producer.alarms.values())

        CfnOutput(self, "AlarmTopicArn", value=alarm_topic.topic_arn)
        CfnOutput(self, "BucketName", value=pipeline.bucket.bucket.bucket_name)
        CfnOutput(self, "ConsumerFunctionName", value=pipeline.function.function_name)
        CfnOutput(self, "DashboardName", value=dashboard.dashboard.ref)
        CfnOutput(self, "InboxTableName", value=pipeline.inbox.table.table_name)
        CfnOutput(self, "ProducerFunctionName", value=producer.function.function_name)
        CfnOutput(self, "QueueUrl", value=pipeline.queue.queue.queue_url)
        CfnOutput(self, "WalletTableName", value=table.table_name)
        if dead_letter_queue := pipeline.queue.dead_letter_queue:
            CfnOutput(self, "DeadLetterQueueUrl", value=dead_letter_queue.queue_url)
