"""A pipeline for documents, with a bucket and a table for its results."""

from pathlib import Path

import aws_cdk as cdk
from aws_cdk import aws_iam as iam
from aws_cdk import aws_s3 as s3

from claim_check_cdk import AccessLogBucket, AlarmTopic, ClaimCheckPipeline, DomainTable

HERE = Path(__file__).parent

app = cdk.App(context={"@aws-cdk/aws-s3:serverAccessLogsUseBucketPolicy": True})
stack = cdk.Stack(app, "Files")
alarm_topic = AlarmTopic(stack, "AlarmTopic", emails=["oncall@example.com"]).topic
pipeline = ClaimCheckPipeline(
    stack,
    "Pipeline",
    handler="files.handler:router",
    handler_package=HERE / "files",
    requirements_lock=HERE / "requirements.lock",
    alarm_topic=alarm_topic,
)
# These packages are all public, so it does no harm that uv ignores any index that is configured for pip.
cdk.Annotations.of(pipeline).acknowledge_warning("claim-check:package-index")

# This needs the CDK's flag @aws-cdk/aws-s3:serverAccessLogsUseBucketPolicy, which a new project has.
logs = AccessLogBucket(stack, "ResultLogs").bucket
results = s3.Bucket(stack, "Results", enforce_ssl=True, server_access_logs_bucket=logs)
put = iam.PolicyStatement(actions=["s3:PutObject"], resources=[results.arn_for_objects("*")])
pipeline.function.add_to_role_policy(put)
pipeline.function.add_environment("RESULTS_BUCKET", results.bucket_name)

any_key = "AwsSolutions-IAM5[Resource::<Results25575328.Arn>/*]"  # as cdk-nag reports it for this bucket
cdk.Validations.of(pipeline).acknowledge(cdk.Acknowledgment(id=any_key, reason="Each result has its own key."))

orders = DomainTable(stack, "Orders").table
pipeline.grant_handler_table(orders, ["put"])
pipeline.function.add_environment("ORDERS_TABLE", orders.table_name)
app.synth()
