"""The *sales* example: a pipeline that stores shops' sales reports in PostgreSQL.

The app includes it if the context value `claim-check:database-secret` names the database's secret. The stack creates
no tables. Before you send a report, run `claim-check db migrate`, and then the statements in `TABLES` in
`claim_check_examples/sales.py`, as the database user that the secret names.

A history file's name, without its folder, says which shop it belongs to: `history/2026/paris.csv` is the shop `paris`.
Each file adds to its shop's totals, so a sale that's exported again, in another folder, as `paris.csv.gz`, or under a
new event ID, is counted twice. If shops upload by SFTP, give `load_from` a `suffix`, or it also loads
`paris.csv.filepart`.
"""

from pathlib import Path
from typing import Any

from aws_cdk import CfnOutput, Stack
from aws_cdk.aws_secretsmanager import Secret
from constructs import Construct

import claim_check_examples
from claim_check_cdk import (
    AccessLogBucket,
    AlarmTopic,
    ClaimCheckPipeline,
    PostgresStore,
    ProducerFunction,
    make_bucket,
)
from stacks.settings import Settings

HANDLER_PACKAGE = Path(claim_check_examples.__file__).parent


class SalesStack(Stack):
    """A producer function, a bucket for uploaded files, and a pipeline that keeps its inbox and data in PostgreSQL.

    ``database_secret`` names the Secrets Manager secret that describes the database. The functions run outside a VPC.
    If your database is in a VPC, pass that VPC to `PostgresStore`.
    """

    def __init__(
        self, scope: Construct, construct_id: str, *, settings: Settings, database_secret: str, **kwargs: Any
    ) -> None:
        kwargs.setdefault("env", settings.env)
        super().__init__(scope, construct_id, **kwargs)

        alarm_topic = AlarmTopic(self, "AlarmTopic", emails=settings.alarm_emails, require_email=True).topic
        secret = Secret.from_secret_name_v2(self, "Database", database_secret)
        access_logs = AccessLogBucket(self, "AccessLogs").bucket

        pipeline = ClaimCheckPipeline(
            self,
            "Pipeline",
            consumer_name="sales",
            handler="claim_check_examples.sales:handle",
            handler_package=HANDLER_PACKAGE,
            store=PostgresStore(secret),
            max_concurrency=min(settings.max_concurrency, 10),  # each invocation needs a database connection
            retry_for=settings.retry_for,
            retention=settings.retention,
            dead_letter_retention=settings.dead_letter_retention,
            access_logs_bucket=access_logs,
            alarm_topic=alarm_topic,
            log_retention=settings.log_retention,
        )

        # Each file that a shop uploads under history/ becomes an event for the same handler.
        drops = make_bucket(
            Construct(self, "Drops"), versioned=True, access_logs_bucket=access_logs, access_logs_prefix="drops/"
        )
        pipeline.load_from(drops, prefix="history/", tenant_id="shops", event_type="HistoryExported", once_per="name")

        producer = ProducerFunction(
            self,
            "Producer",
            pipeline=pipeline,
            handler_package=HANDLER_PACKAGE,
            alarm_topic=alarm_topic,
            log_retention=settings.log_retention,
        )

        CfnOutput(self, "AlarmTopicArn", value=alarm_topic.topic_arn)
        CfnOutput(self, "ConsumerFunctionName", value=pipeline.function.function_name)
        CfnOutput(self, "DropBucketName", value=drops.bucket_name)
        CfnOutput(self, "ProducerFunctionName", value=producer.function.function_name)
        CfnOutput(self, "SalesTableName", value="sale")
