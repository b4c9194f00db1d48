"""A grant to another account's principal is added to the resource policies, or else synthesis fails."""

import json
from collections.abc import Callable
from typing import Any

import aws_cdk as cdk
import pytest
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_s3 as s3
from aws_cdk.assertions import Annotations, Match, Template

from claim_check_cdk import (
    ClaimCheckFunction,
    ClaimCheckPipeline,
    InboxTable,
    InvalidSettingsError,
    MessageQueue,
    PayloadBucket,
)
from tests.support.templates import findings, imported_queue, make_function, make_stack, resources, statements

pytestmark = pytest.mark.slow

ENV = cdk.Environment(account="111122223333", region="eu-west-1")
THEIRS = "arn:aws:iam::444455556666:role/theirs"
OURS = "arn:aws:iam::111122223333:role/ours"
KEY = "arn:aws:kms:eu-west-1:111122223333:key/1"


def role(stack: cdk.Stack, arn: str = THEIRS) -> iam.IRole:
    return iam.Role.from_role_arn(stack, "Role", arn)


def allowed_by(template: Template, kind: str) -> dict[str, Any]:
    """Condition by action of the statements that name their role, in the policies of a kind of resource."""
    found: dict[str, Any] = {}
    for policy in resources(template, kind).values():
        document = policy["KeyPolicy"]["Statement"] if kind == "AWS::KMS::Key" else statements(policy)
        for statement in document:
            if THEIRS in json.dumps(statement["Principal"]) and statement["Effect"] == "Allow":
                actions = statement["Action"]
                found |= dict.fromkeys([actions] if isinstance(actions, str) else actions, statement.get("Condition"))
    return found


@pytest.mark.parametrize("env", [ENV, None])
@pytest.mark.parametrize("principal", [role, lambda _: iam.ArnPrincipal(THEIRS)])
def test_grants_to_another_account_update_the_bucket_queue_and_key_policies(
    principal: Callable[[cdk.Stack], iam.IPrincipal], env: cdk.Environment | None
) -> None:
    stack = make_stack(env=env)
    pipeline = ClaimCheckPipeline(stack, "Pipeline", alarms=False, encryption_key=kms.Key(stack, "Key"))
    theirs = principal(stack)
    pipeline.grant_publish(theirs).assert_success()
    pipeline.bucket.grant_read(theirs, tenants=["t-1"]).assert_success()
    template = Template.from_stack(stack)
    bucket = allowed_by(template, "AWS::S3::BucketPolicy")
    assert bucket.keys() == {
        "s3:AbortMultipartUpload",
        "s3:GetEncryptionConfiguration",
        "s3:GetObject",
        "s3:PutObject",
        "s3:ListBucket",
    }
    (prefixes,) = bucket["s3:ListBucket"]["StringLike"].values()
    assert "t-1" in json.dumps(prefixes)
    assert allowed_by(template, "AWS::SQS::QueuePolicy").keys() == {"sqs:SendMessage"}
    assert {"kms:Decrypt", "kms:GenerateDataKey"} <= allowed_by(template, "AWS::KMS::Key").keys()


def test_same_account_grants_add_nothing_to_the_bucket_policy() -> None:
    stack = make_stack(env=ENV)
    bucket = PayloadBucket(stack, "Payloads", expiration=cdk.Duration.days(60))
    bucket.grant_read(role(stack, OURS))
    bucket.grant_read(iam.Role(stack, "Made", assumed_by=iam.ServicePrincipal("ec2.amazonaws.com")))
    bucket.grant_read(lambda_.Function.from_function_name(stack, "Imported", "theirs"))
    policies = resources(Template.from_stack(stack), "AWS::S3::BucketPolicy").values()
    assert {one["Effect"] for policy in policies for one in statements(policy)} == {"Deny"}


def imported_bucket(stack: cdk.Stack) -> PayloadBucket:
    bucket = s3.Bucket.from_bucket_name(stack, "Bucket", "payloads")
    return PayloadBucket(stack, "Payloads", bucket=bucket, expiration=cdk.Duration.days(60))


@pytest.mark.parametrize(
    "grant",
    [
        lambda stack, theirs: imported_bucket(stack).grant_read(theirs),
        lambda stack, theirs: MessageQueue(stack, "Queue", queue=imported_queue(stack)).grant_publish(theirs),
        lambda stack, theirs: MessageQueue(
            stack, "Queue", encryption_key=kms.Key.from_key_arn(stack, "Key", KEY)
        ).grant_publish(theirs),
    ],
    ids=["bucket", "queue", "key"],
)
def test_a_cross_account_grant_on_an_imported_resource_warns_about_its_policy(
    grant: Callable[[cdk.Stack, iam.IPrincipal], iam.Grant],
) -> None:
    text = Match.string_like_regexp("imported, so .* must allow account .* to call (s3:Get|sqs:Send|kms:Decrypt)")
    for principal in (role, lambda _: iam.ArnPrincipal(THEIRS)):
        stack = make_stack(env=ENV)
        grant(stack, principal(stack))
        assert Annotations.from_stack(stack).find_warning("*", text)
    stack = make_stack(env=ENV)
    assert grant(stack, role(stack, OURS)).success
    assert not Annotations.from_stack(stack).find_warning("*", text)


def test_a_cross_account_consumer_with_isolated_tenants_gets_only_the_payload_role() -> None:
    stack = make_stack(env=ENV)
    pipeline = ClaimCheckPipeline(stack, "Pipeline", handler="claim_check.handlers:consumer", isolate_tenants=True)
    pipeline.grant_consume(iam.ArnPrincipal(THEIRS))
    template = Template.from_stack(stack)
    policies = {
        policy["Roles"][0]["Ref"].partition("Role")[0]: json.dumps(policy)
        for policy in resources(template, "AWS::IAM::Policy").values()
    }
    assert "sts:AssumeRole" in policies["PipelineConsumer"]
    assert "s3:" not in policies["PipelineConsumer"]
    assert "s3:GetObject" in policies["PipelinePayload"]
    (trust,) = (
        json.dumps(role["AssumeRolePolicyDocument"])
        for role in resources(template, "AWS::IAM::Role").values()
        if "lambda.amazonaws.com" not in json.dumps(role)
    )
    assert THEIRS in trust
    assert THEIRS not in json.dumps(resources(template, "AWS::S3::BucketPolicy"))
    assert [path for _, path in findings(stack) if "PayloadRole" in path] == []


def test_a_cross_account_grant_on_the_inbox_table_is_rejected() -> None:
    stack = make_stack(env=ENV)
    with pytest.raises(
        InvalidSettingsError, match=r"must be a role .* of account 111122223333: transactions can't span"
    ):
        InboxTable(stack, "Inbox").grant_operator(role(stack))


def test_a_function_can_be_invoked_from_another_account() -> None:
    stack = make_stack(env=ENV)
    function = ClaimCheckFunction(stack, "Function")
    function.grant_invoke(role(stack))
    function.grant_invoke(make_function(stack, "Caller"))
    (permission,) = resources(Template.from_stack(stack), "AWS::Lambda::Permission").values()
    assert permission["Principal"] == THEIRS
