"""Messages arrive through the subscriptions, notifications, and rules that the constructs create or advise."""

import ast
import json
from pathlib import Path

import aws_cdk as cdk
import pytest
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sns as sns
from aws_cdk.assertions import Template

from claim_check_cdk import ClaimCheckPipeline, ForeignMessages, InvalidSettingsError, KeyFilter, S3Ingest
from claim_check_ops.local.cdk_cli import LOCAL_CONTEXT
from tests.support.deployed import deploy
from tests.support.extended_clients import LARGE, SMALL, TENANT, Pipeline
from tests.support.projects import SHARED_BUILDS
from tests.support.templates import (
    HANDLER,
    PACKAGE,
    errors_of,
    make_stack,
    only,
    without_function,
)
from tests.support.waiting import wait_until

# --- Advice -----------------------------------------------------------------------------------------------------------
# Messages arrive when a user sets up a subscription or a bucket's notifications as synthesis advises.


def test_the_advised_filter_and_attribute_admit_foreign_messages_but_no_other_tenant(embedded_aws):
    def subscribed(filters):
        stack = make_stack(bare=True)
        subscriber = without_function(stack, tenants=[TENANT], foreign=ForeignMessages(tenant_id=TENANT))
        subscriber.subscribe(sns.Topic(stack, "Topic"), filters=filters)
        return stack

    (advice,) = errors_of(subscribed(None), "filtered-foreign")
    fixed = subscribed(ast.literal_eval(advice.partition("filters=")[2].partition(" to subscribe")[0]))
    pipeline = Pipeline(embedded_aws)
    topic = pipeline.topic(raw=True, policy=only(Template.from_stack(fixed), "AWS::SNS::Subscription")["FilterPolicy"])

    assert "set at least one attribute on every message" in advice
    for body, name, value in (("theirs", "tenantId", "globex"), (SMALL, "sender", "shop"), (LARGE, "sender", "shop")):
        attributes = {name: {"DataType": "String", "StringValue": value}}
        pipeline.sns().publish(TopicArn=topic, Message=body, MessageAttributes=attributes)
    assert pipeline.deliver() == []
    assert {seen.content for seen in pipeline.seen} == {SMALL, LARGE}
    assert pipeline.dead_lettered() == []


def test_an_owner_who_merges_the_advised_configuration_keeps_the_other_notifications(embedded_aws):
    aws = embedded_aws
    bucket = "merged-notifications"
    urls = {name: aws.sqs.create_queue(QueueName=f"{bucket}-{name}")["QueueUrl"] for name in ("photos", "in")}
    photos_arn, ingest_arn = (
        aws.sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["QueueArn"])["Attributes"]["QueueArn"]
        for url in urls.values()
    )
    photos = {"Key": {"FilterRules": [{"Name": "prefix", "Value": "photos/"}]}}
    current = [{"QueueArn": photos_arn, "Events": ["s3:ObjectCreated:*"], "Filter": photos}]
    aws.s3.create_bucket(Bucket=bucket)

    stack = make_stack(bare=True)
    imported = s3.Bucket.from_bucket_name(stack, "Theirs", bucket)
    handlers = {"apply_put": HANDLER, "apply_delete": HANDLER, "handler_package": PACKAGE}
    with pytest.raises(InvalidSettingsError, match="merge this into the bucket's current configuration") as caught:
        S3Ingest(stack, "Ingest", bucket=imported, filters=[KeyFilter(prefix="in/")], **handlers)
    advised = caught.value.mistakes[0].fix.partition("\n")[2].replace("ARN of this ingest's queue", ingest_arn)
    merged = {"QueueConfigurations": current + json.loads(advised)["QueueConfigurations"]}
    aws.s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration=merged)

    for name, url in urls.items():
        aws.s3.put_object(Bucket=bucket, Key=f"{name}/1", Body=b"1")
        event = {}
        while "Records" not in event:  # S3 sends a test event first.
            event = json.loads(aws.sqs.receive_message(QueueUrl=url, WaitTimeSeconds=20)["Messages"][0]["Body"])
        assert event["Records"][0]["s3"]["object"]["key"] == f"{name}/1"


# --- Several rules ----------------------------------------------------------------------------------------------------
# A bucket whose keys need more than one EventBridge rule, on the emulator.


def synthesize(folder: Path, partners: int) -> Path:
    code = folder / "code"
    code.mkdir(exist_ok=True)
    (code / "files.py").write_text("def handle(message, tx):\n    message.read()\n", encoding="utf-8")
    app = cdk.App(outdir=str(folder / f"out-{partners}"), context=SHARED_BUILDS | LOCAL_CONTEXT)
    stack = cdk.Stack(app, "Partners")
    pipeline = ClaimCheckPipeline(stack, "Pipeline", handler="files:handle", handler_package=code, alarms=False)
    bucket = s3.Bucket(stack, "Drops")
    for number in range(partners):
        pipeline.load_from(bucket, prefix=f"in/{number}/", suffix=".csv", tenant_id=f"p{number}", once_per="name")
    cdk.CfnOutput(stack, "Bucket", value=bucket.bucket_name)
    cdk.CfnOutput(stack, "Inbox", value=pipeline.inbox.table.table_name)
    return Path(app.synth().directory)


def test_every_partners_files_load_after_an_update_from_9_to_12_partners(own_aws, tmp_path):
    deploy(own_aws, synthesize(tmp_path, 9))
    outputs = deploy(own_aws, synthesize(tmp_path, 12))["Partners"].outputs
    for number in range(12):
        own_aws.s3.put_object(Bucket=outputs["Bucket"], Key=f"in/{number}/a.csv", Body=b"id\n1\n")

    def completed():
        rows = own_aws.dynamodb.scan(TableName=outputs["Inbox"])["Items"]
        return [row for row in rows if "COMPLETED" in str(row).upper()]

    wait_until(lambda: len(completed()) == 12, what="a completed file for each partner")
