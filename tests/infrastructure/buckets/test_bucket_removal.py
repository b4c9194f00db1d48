"""A bucket is emptied automatically only if it's deleted with its stack."""

from collections.abc import Callable

import aws_cdk as cdk
import jsii
import pytest
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_s3 as s3
from aws_cdk.assertions import Template
from constructs import IConstruct

from claim_check_cdk import AccessLogBucket, MessageQueue, PayloadBucket, WebhookDelivery
from tests.support.templates import errors_of, findings, make_stack, only, resources

pytestmark = pytest.mark.slow

EMPTIER = "Custom::S3AutoDeleteObjects"
TAG = {"Key": "aws-cdk:auto-delete-objects", "Value": "true"}
RemovalRule = Callable[[cdk.Stack, s3.Bucket], object]


def emptied(template: Template) -> set[str]:
    """Logical ids of the buckets that are emptied, which takes both a custom resource and a tag."""
    named = {emptier["BucketName"]["Ref"] for emptier in resources(template, EMPTIER).values()}
    buckets = resources(template, "AWS::S3::Bucket")
    assert named == {logical_id for logical_id, bucket in buckets.items() if TAG in bucket.get("Tags", [])}
    return named


@jsii.implements(cdk.IAspect)
class Inspection:
    def visit(self, node: IConstruct) -> None:
        """Change nothing."""


DESTROYING: dict[str, RemovalRule] = {
    "app": lambda stack, _: cdk.RemovalPolicies.of(stack.node.root).destroy(),
    "stack": lambda stack, _: cdk.RemovalPolicies.of(stack).destroy(),
    "late": lambda stack, _: cdk.RemovalPolicies.of(stack).destroy(priority=800),
    "bucket": lambda _, bucket: bucket.apply_removal_policy(cdk.RemovalPolicy.DESTROY),
}


@pytest.mark.parametrize("with_flags", [True, False])
@pytest.mark.parametrize("destroy", DESTROYING.values(), ids=DESTROYING)
def test_a_bucket_with_the_destroy_policy_is_emptied_however_the_policy_is_set(
    destroy: RemovalRule, *, with_flags: bool
) -> None:
    stack = make_stack(flags=with_flags)
    destroy(stack, AccessLogBucket(stack, "Logs").bucket)
    for priority in (cdk.AspectPriority.DEFAULT, cdk.AspectPriority.READONLY):
        cdk.Aspects.of(stack).add(Inspection(), priority=priority)
    template = Template.from_stack(stack)
    assert len(emptied(template)) == 1
    assert Template.from_stack(stack).to_json() == template.to_json(), "a second synthesis adds nothing"


def test_the_resources_that_empty_buckets_keep_their_logical_ids() -> None:
    """Never change these IDs. CloudFormation deletes the resource with the old ID, which empties its bucket."""
    stack = make_stack()
    AccessLogBucket(stack, "Logs")
    PayloadBucket(stack, "Payloads", expiration=cdk.Duration.days(1))
    cdk.RemovalPolicies.of(stack).destroy()
    emptiers = resources(Template.from_stack(stack), EMPTIER)
    assert {name: emptier["BucketName"]["Ref"] for name, emptier in emptiers.items()} == {
        "LogsBucketAutoDeleteObjectsCustomResource52D5ADB3": "LogsBucket5C52C3D2",
        "PayloadsBucketAutoDeleteObjectsCustomResourceA068E301": "PayloadsBucket1715615A",
    }


RETAINING: dict[str, RemovalRule] = {
    "default": lambda *_: None,
    "other types": lambda stack, _: cdk.RemovalPolicies.of(stack).destroy(exclude_resource_types=["AWS::S3::Bucket"]),
    "exception": lambda stack, bucket: (
        cdk.RemovalPolicies.of(stack).destroy(),
        cdk.RemovalPolicies.of(bucket).retain(),
    ),
    "on replacement": lambda _, bucket: (
        bucket.apply_removal_policy(cdk.RemovalPolicy.DESTROY),
        setattr(bucket.node.default_child.cfn_options, "update_replace_policy", cdk.CfnDeletionPolicy.RETAIN),
    ),
}


@pytest.mark.parametrize("retain", RETAINING.values(), ids=RETAINING)
def test_a_retained_bucket_is_not_emptied(retain: RemovalRule) -> None:
    stack = make_stack()
    retain(stack, AccessLogBucket(stack, "Logs").bucket)
    template = Template.from_stack(stack)
    assert emptied(template) == set()
    template.resource_count_is("AWS::Lambda::Function", 0)


def test_an_existing_bucket_is_not_emptied() -> None:
    stack = make_stack()
    PayloadBucket(stack, "Payloads", bucket=s3.Bucket(stack, "Own"), expiration=cdk.Duration.days(1))
    cdk.RemovalPolicies.of(stack).destroy()
    assert emptied(Template.from_stack(stack)) == set()


def test_a_bucket_that_already_auto_deletes_its_objects_is_emptied_only_once() -> None:
    stack = make_stack()
    AccessLogBucket(stack, "Logs").bucket.with_(s3.mixins.BucketAutoDeleteObjects())
    cdk.RemovalPolicies.of(stack).destroy()
    assert len(emptied(Template.from_stack(stack))) == 1


def test_the_auto_delete_function_gets_the_permissions_boundary_and_passes_cdk_nag() -> None:
    stack = make_stack()
    logs = AccessLogBucket(stack, "Logs").bucket
    PayloadBucket(stack, "Payloads", access_logs_bucket=logs, expiration=cdk.Duration.days(1))
    iam.PermissionsBoundary.of(stack).apply(iam.ManagedPolicy.from_managed_policy_name(stack, "Boundary", "developers"))
    cdk.RemovalPolicies.of(stack).destroy()
    template = Template.from_stack(stack)
    assert len(emptied(template)) == 2
    assert "policy/developers" in str(only(template, "AWS::IAM::Role")["PermissionsBoundary"])
    assert findings(stack) == []


@pytest.mark.parametrize(
    "build, kept",
    [
        (lambda stack, key: MessageQueue(stack, "Orders", encryption_key=key), "Stack/Orders/DeadLetterQueue"),
        (lambda stack, key: WebhookDelivery(stack, "Hooks", encryption_key=key, alarms=False), "Stack/Hooks/Secret"),
    ],
)
def test_a_key_must_be_retained_with_a_queue_or_secret(build, kept):
    stack = make_stack(bare=True)
    key = kms.Key(stack, "Key", removal_policy=cdk.RemovalPolicy.DESTROY)
    build(stack, key)
    assert any(f"'{kept}' is retained" in error for error in errors_of(stack, "key-removal"))
    key.apply_removal_policy(cdk.RemovalPolicy.RETAIN)
    assert errors_of(stack, "key-removal") == []
