"""An argument that only the CDK's own constructs accept raises a `TypeError` that says what to use instead."""

import aws_cdk as cdk
import pytest
from aws_cdk import aws_s3 as s3
from aws_cdk.assertions import Match, Template

from claim_check_cdk import (
    AlarmTopic,
    ClaimCheckPipeline,
    FifoOptions,
    InvalidSettingsError,
    MessageQueue,
    PayloadBucket,
    Reconciler,
    S3Ingest,
    WebhookDelivery,
)
from tests.support.templates import make_stack, pipeline, rules_of

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "construct, argument, fix",
    [
        (ClaimCheckPipeline, "vpc", "pass function_options={'vpc': …}"),
        (ClaimCheckPipeline, "id", "pass construct_id"),
        (S3Ingest, "layers", "pass function_options={'layers': …}"),
        (ClaimCheckPipeline, "memory_size", "pass memory_size_mib"),
        (ClaimCheckPipeline, "environment", "pass handler_environment"),
        (ClaimCheckPipeline, "role", "grant permissions to the role"),
        (ClaimCheckPipeline, "queue_name", "pass queue=MessageQueue(scope, 'Queue', queue_name=…"),
        (ClaimCheckPipeline, "versioned", "pass bucket=PayloadBucket(scope, 'Payloads', versioned=…"),
        (ClaimCheckPipeline, "table_name", "pass inbox=dynamodb.TableV2("),
        (ClaimCheckPipeline, "max_atempts", "pass max_attempts"),
        (ClaimCheckPipeline, "max_receive_count", "pass max_attempts"),
        (S3Ingest, "max_receive_count", "pass max_attempts"),
        (S3Ingest, "retry_fro", "pass retry_for"),
        (WebhookDelivery, "max_concurency", "pass max_concurrency"),
        (Reconciler, "log_retension", "pass log_retention"),
        (PayloadBucket, "bucket_name", "pass bucket=s3.Bucket(scope, 'Bucket', bucket_name=…"),
        (MessageQueue, "retention_period", "pass retention instead"),
        (AlarmTopic, "removal_policy", "call RemovalPolicies.of("),
    ],
)
def test_an_unsupported_cdk_argument_raises_a_type_error_with_the_alternative(construct, argument, fix):
    with pytest.raises(TypeError, match=f"{construct.__name__}.* unexpected keyword argument '{argument}'") as caught:
        construct(make_stack(bare=True), "Tested", **{argument: "value"})
    assert f"Fix: {fix}" in str(caught.value)


@pytest.mark.parametrize(
    "argument, guess, fix, corrected",
    [
        ("fifo", True, "FifoOptions(on_poison='dead-letter')", FifoOptions(on_poison="dead-letter")),
        ("fifo", False, "leave it out", None),
        ("event_types", "Placed", '["OrderPlaced"]', ["OrderPlaced"]),
        ("event_types", [], "pass a list of names", ["OrderPlaced"]),
    ],
)
def test_a_likely_guess_raises_an_error_that_names_a_value_that_works(argument, guess, fix, corrected):
    with pytest.raises(InvalidSettingsError) as caught:
        pipeline(make_stack(bare=True), **{argument: guess})
    assert fix in str(caught.value)
    pipeline(make_stack(bare=True), **{argument: corrected})


def test_a_missing_on_poison_raises_an_error_that_lists_the_choices():
    with pytest.raises(TypeError, match=r"Fix: pass on_poison='dead-letter' or on_poison='block'\.$"):
        FifoOptions()


def test_an_unknown_argument_raises_pythons_usual_type_error():
    with pytest.raises(TypeError, match=r"unexpected keyword argument 'zebra'$"):
        PayloadBucket(make_stack(bare=True), "Tested", zebra=1)


def test_queue_and_bucket_names_can_be_set_by_passing_your_own_queue_and_bucket():
    stack = make_stack(bare=True)
    queue = MessageQueue(stack, "Queue", queue_name="orders", function_timeout=cdk.Duration.minutes(3))
    bucket = PayloadBucket(stack, "Payloads", bucket=s3.Bucket(stack, "Bucket", bucket_name="payloads"))
    pipeline(stack, queue=queue, bucket=bucket)
    Template.from_stack(stack).has_resource_properties("AWS::SQS::Queue", {"QueueName": "orders"})
    Template.from_stack(stack).has_resource_properties("AWS::S3::Bucket", {"BucketName": "payloads"})
    assert rules_of(stack) == set()


@pytest.mark.parametrize("argument, caveat", [("queue_name", "encryption_key"), ("bucket_name", "protections")])
def test_passing_a_queue_name_or_bucket_name_raises_an_error_with_a_security_caveat(argument, caveat):
    with pytest.raises(TypeError, match=caveat):
        ClaimCheckPipeline(make_stack(bare=True), "Tested", **{argument: "value"})


def test_a_bucket_named_through_the_documented_override_keeps_its_protections():
    stack = make_stack(bare=True)
    pipeline(stack).bucket.bucket.node.default_child.bucket_name = "payloads"
    blocked = {"PublicAccessBlockConfiguration": Match.object_like({"BlockPublicPolicy": True})}
    Template.from_stack(stack).has_resource_properties("AWS::S3::Bucket", {"BucketName": "payloads", **blocked})
    assert rules_of(stack) == set()


def test_the_reconciler_rejects_a_plain_bucket_and_suggests_payload_bucket():
    stack = make_stack(bare=True)
    with pytest.raises(InvalidSettingsError, match=r"PayloadBucket\(scope, id, bucket=…\)"):
        Reconciler(stack, "Tested", name="tested", bucket=s3.Bucket(stack, "Bucket"), consumers=[pipeline(stack)])


def test_only_a_pipeline_is_told_to_call_add_consumer():
    with pytest.raises(TypeError, match=r"the role that the construct creates\.$"):
        Reconciler(make_stack(bare=True), "Tested", role=None)
    with pytest.raises(TypeError, match="add_consumer"):
        ClaimCheckPipeline(make_stack(bare=True), "Tested", role=None)
