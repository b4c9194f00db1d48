"""With ``isolate_tenants``, synthesis reports a function that can read its senders' buckets with its own role."""

import aws_cdk as cdk
import pytest
from aws_cdk import aws_iam as iam
from aws_cdk import aws_s3 as s3
from aws_cdk.assertions import Template

from claim_check_cdk import ForeignMessages
from tests.support.templates import (
    broken_rules_of,
    errors_of,
    make_stack,
    pipeline,
    resources,
    rules_of,
    without_function,
)

BUCKETS = {
    "own": lambda stack: s3.Bucket(stack, "Drops"),
    "imported": lambda stack: s3.Bucket.from_bucket_name(stack, "Drops", "drops"),
    "other stack": lambda stack: s3.Bucket(cdk.Stack(stack.node.root, "Data"), "Drops", bucket_name="drops"),
}


@pytest.mark.slow
@pytest.mark.parametrize(
    "kind, keys, is_reported",
    [
        *((kind, "*", True) for kind in BUCKETS),
        ("own", "*.csv", True),
        ("own", "in/globex/2026/*", True),
        ("own", "in/globex/orders.csv", True),
        ("own", "templates/*", False),
        ("own", "in/*.json", False),
        ("own", "in/acme/schema.json", False),
    ],
)
def test_tenant_isolation_fails_when_the_function_role_itself_can_read_uploaded_files(kind, keys, is_reported):
    stack = make_stack(bare=True)
    bucket = BUCKETS[kind](stack)
    tested = pipeline(stack, isolate_tenants=True)
    for tenant in ("acme", "globex"):
        tested.load_from(bucket, tenant_id=tenant, prefix=f"in/{tenant}/", suffix=".csv", once_per="name")
    bucket.grant_read(tested.function, keys)
    assert ("tenant-isolation" in broken_rules_of(stack)) == is_reported


@pytest.mark.parametrize("keys, is_reported", [("exports/acme/*", True), ("templates/*", False)])
def test_synthesis_fails_if_the_function_role_itself_can_read_another_producers_payloads(keys, is_reported):
    stack = make_stack(bare=True)
    bucket = s3.Bucket(stack, "Exports")
    foreign = ForeignMessages(buckets=[bucket], prefix="exports/{tenant}/")
    bucket.grant_read(pipeline(stack, isolate_tenants=True, foreign=foreign).function, keys)
    assert ("tenant-isolation" in broken_rules_of(stack)) == is_reported


def reading(resource, action="s3:GetObject", **options):
    return iam.PolicyStatement(actions=[action], resources=[resource], **options)


GRANTS = {
    "literal ARN": lambda role, _: role.add_to_principal_policy(reading("arn:aws:s3:::exports/*")),
    "bucket policy": lambda role, bucket: bucket.add_to_resource_policy(
        reading(bucket.arn_for_objects("*"), principals=[role])
    ),
    "AWS managed policy": lambda role, _: role.add_managed_policy(
        iam.ManagedPolicy.from_aws_managed_policy_name("AmazonS3ReadOnlyAccess")
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("way", GRANTS)
def test_read_access_is_reported_however_it_is_granted(way):
    stack = make_stack(bare=True)
    bucket = s3.Bucket(stack, "Exports", bucket_name="exports")
    foreign = ForeignMessages(buckets=[bucket], prefix="exports/{tenant}/")
    GRANTS[way](pipeline(stack, isolate_tenants=True, foreign=foreign).function.role, bucket)
    assert "tenant-isolation" in broken_rules_of(stack)


@pytest.mark.slow
@pytest.mark.parametrize("denied, is_reported", [("s3:GetObject*", False), ("s3:GetObject", True)])
def test_a_denial_ends_the_error_if_it_covers_versions_too(denied, is_reported):
    stack = make_stack(bare=True)
    tested = pipeline(stack, isolate_tenants=True)
    payloads = tested.bucket.bucket.arn_for_objects("*")
    tested.function.add_to_role_policy(reading("*", "s3:Get*"))
    tested.function.add_to_role_policy(reading(payloads, denied, effect=iam.Effect.DENY))
    assert ("tenant-isolation" in broken_rules_of(stack)) == is_reported


@pytest.mark.slow
@pytest.mark.parametrize(
    "pattern, is_reported", [("acme-*-reports/*", False), ("acme-*/done/*", False), ("acme-*-exports/*", True)]
)
def test_a_wildcard_in_a_bucket_name_is_reported_only_if_the_rest_matches(pattern, is_reported):
    stack = make_stack(bare=True)
    bucket = s3.Bucket(stack, "Exports", bucket_name="acme-prod-exports")
    tested = pipeline(stack, isolate_tenants=True, foreign=ForeignMessages(buckets=[bucket], prefix="in/{tenant}/"))
    tested.function.add_to_role_policy(reading(f"arn:aws:s3:::{pattern}"))
    assert ("tenant-isolation" in broken_rules_of(stack)) == is_reported


@pytest.mark.slow
@pytest.mark.parametrize("denied_by", ["role", "bucket", None])
def test_an_aws_managed_policy_may_be_limited_by_a_denial_with_exceptions(denied_by):
    stack = make_stack(bare=True)
    tested = pipeline(stack, isolate_tenants=True)
    bucket = tested.bucket.bucket
    GRANTS["AWS managed policy"](tested.function.role, bucket)
    denial = iam.PolicyStatement(effect=iam.Effect.DENY, actions=["s3:GetObject*"])
    if denied_by == "role":
        denial.add_not_resources("arn:aws:s3:::reference/*")
        tested.function.add_to_role_policy(denial)
    elif denied_by == "bucket":
        denial.add_any_principal()
        denial.add_resources(bucket.arn_for_objects("*"))
        denial.add_condition("ArnNotEquals", {"aws:PrincipalArn": tested.payload_role.role_arn})
        bucket.add_to_resource_policy(denial)
    assert ("tenant-isolation" in broken_rules_of(stack)) == (denied_by is None)


def trusted_by(tested):
    stack = cdk.Stack.of(tested)
    role = resources(Template.from_stack(stack), "AWS::IAM::Role")[
        stack.get_logical_id(tested.payload_role.node.default_child)
    ]
    (statement,) = role["AssumeRolePolicyDocument"]["Statement"]
    return statement["Condition"]["ArnLike"]["aws:PrincipalArn"]


def role_in(scope, **options):
    return iam.Role(scope, "Worker", assumed_by=iam.ServicePrincipal("ecs-tasks.amazonaws.com"), **options)


@pytest.mark.parametrize("access", ["stream", "none"])
def test_the_payload_role_trusts_only_the_consumer(access):
    stack = make_stack(bare=True)
    tested = pipeline(stack, isolate_tenants=True, payload_access=access)
    assert trusted_by(tested) == [stack.resolve(tested.function.role.role_arn)]


@pytest.mark.parametrize(
    "worker, name",
    [
        (role_in, "Workers-*"),
        (lambda stack: role_in(cdk.NestedStack(stack, "Nested")), "Workers-*"),
        (lambda stack: role_in(stack, role_name="worker"), "worker"),
        (lambda stack: iam.Role.from_role_name(stack, "Worker", "worker"), "worker"),
    ],
)
def test_the_payload_role_trusts_a_worker_in_another_stack_without_referring_to_it(worker, name):
    stack = make_stack(bare=True)
    tested = without_function(stack, isolate_tenants=True)
    tested.grant_worker(worker(cdk.Stack(stack.node.root, "Workers")))
    assert trusted_by(tested) == [f"arn:*:iam::*:role/{name}", f"arn:*:iam::*:role/*/{name}"]


def test_the_payload_role_does_not_refer_to_a_role_that_depends_on_it():
    stack = make_stack(bare=True)
    tested = pipeline(stack, isolate_tenants=True)
    worker = role_in(stack, role_name="worker")
    worker.node.add_dependency(tested)
    tested.grant_worker(worker)
    own = stack.resolve(tested.function.role.role_arn)
    assert trusted_by(tested) == [own, "arn:*:iam::*:role/worker", "arn:*:iam::*:role/*/worker"]


def test_the_members_of_a_group_are_not_locked_out():
    stack = make_stack(bare=True)
    tested = without_function(stack, isolate_tenants=True)
    tested.grant_worker(iam.Group.from_group_name(stack, "Developers", "developers"))
    assert trusted_by(tested) == ["*"]
    assert "unverified" in rules_of(stack)


def test_a_role_that_the_payload_role_does_not_trust_fails_synthesis():
    def errors(*, follows_advice):
        stack = make_stack(bare=True)
        tested = pipeline(stack, isolate_tenants=True)
        role = role_in(stack)
        tested.payload_role.grant_assume_role(role)
        if follows_advice:
            tested.grant_consume(role)
        return errors_of(stack, "permissions")

    assert ["grant_consume()" in error for error in errors(follows_advice=False)] == [True]
    assert errors(follows_advice=True) == []
