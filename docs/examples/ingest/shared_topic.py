"""Follow one folder of a bucket that sends all its notifications to an SNS topic.

Allow ``s3.amazonaws.com`` to publish to the topic. If you use customer managed keys, also allow S3 to use the topic's
key, and ``sns.amazonaws.com`` to use the queue's key. Otherwise, messages are lost without any error.

Without the filter policy, events for other keys or buckets are dead-lettered as ``AccessDenied``, or reach your
handlers if you've granted more. The policy doesn't check suffixes, so skip unwanted keys in both handlers. On the
emulator, leave it out, because it matches nothing there.

To follow more keys, widen the policy, wait 15 minutes for SNS to apply it, and then widen ``filters``. Otherwise, only
the reconciliation finds those objects. Redrive what was dead-lettered in between, with ``--ingest NAME``.
"""

from pathlib import Path
from urllib.parse import quote_plus

import aws_cdk as cdk
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sns as sns
from aws_cdk import aws_sqs as sqs
from aws_cdk.aws_sns_subscriptions import SqsSubscription

from claim_check_cdk import AlarmTopic, DomainTable, KeyFilter, RetentionTerms, S3Ingest

PREFIX = "daily reports/region=eu/"

app = cdk.App()
stack = cdk.Stack(app, "Reports")
alarm_topic = AlarmTopic(stack, "AlarmTopic", emails=["oncall@example.com"]).topic
bucket = s3.Bucket.from_bucket_name(stack, "Bucket", "shared-reports")
topic = sns.Topic.from_topic_arn(stack, "Topic", stack.format_arn(service="sns", resource="bucket-events"))
table = DomainTable(stack, "Rows", partition_key="key").table
ingest = S3Ingest(
    stack,
    "Reports",
    apply_put="catalogue.handlers:add",
    apply_delete="catalogue.handlers:remove",
    handler_package=Path(__file__).parent / "catalogue",
    handler_environment={"CATALOGUE_TABLE": table.table_name},
    bucket=bucket,
    filters=[KeyFilter(prefix=PREFIX)],  # no suffix, because the policy below checks none
    manage_notifications=False,
    retention_terms=RetentionTerms(delivery=cdk.Duration.days(23)),  # SNS retries for that long
    alarm_topic=alarm_topic,
)
ingest.grant_handler_table(table, ["put", "delete"])
undelivered = sqs.Queue(stack, "Undelivered", enforce_ssl=True, retention_period=cdk.Duration.days(14))

subscription = topic.add_subscription(SqsSubscription(ingest.queue.queue, dead_letter_queue=undelivered))
resource = subscription.node.default_child
assert isinstance(resource, sns.CfnSubscription)
# The ingest doesn't filter what a topic delivers. S3 URL-encodes the keys in its notifications.
resource.filter_policy_scope = "MessageBody"
resource.filter_policy = {
    "Records": {
        "s3": {
            "bucket": {"name": [bucket.bucket_name]},
            "object": {"key": [{"prefix": quote_plus(PREFIX, safe="/")}]},  # daily+reports/region%3Deu/
        }
    }
}
app.synth()
