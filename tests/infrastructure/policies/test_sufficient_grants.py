"""Grants are complete for the app's own buckets, and for event buses that other accounts publish to."""

import json

import aws_cdk as cdk
import pytest
from aws_cdk import aws_events as events
from aws_cdk import aws_iam as iam
from aws_cdk import aws_s3 as s3
from aws_cdk.assertions import Template

from claim_check_cdk import S3Ingest
from tests.support.templates import (
    HANDLER,
    PACKAGE,
    accept,
    make_stack,
    only,
    resources,
    statements,
    warnings_of,
    without_function,
)

pytestmark = pytest.mark.slow

HOME = cdk.Environment(account="111122223333", region="eu-west-1")
AWAY = cdk.Environment(account="444455556666", region="eu-west-1")
THEIR_ROLE = f"arn:aws:iam::{AWAY.account}:role/publisher"
BUS_POLICY = "AWS::Events::EventBusPolicy"


def allowed_actions(stack):
    policies = resources(Template.from_stack(stack), "AWS::IAM::Policy").values()
    return json.dumps([statement["Action"] for policy in policies for statement in statements(policy)])


@pytest.mark.parametrize("imported", [False, True])
def test_an_ingest_can_read_the_versions_in_an_existing_bucket(imported):
    stack = make_stack(bare=True)
    bucket = s3.Bucket.from_bucket_name(stack, "In", "files") if imported else s3.Bucket(stack, "In", versioned=True)
    handlers = {"apply_put": HANDLER, "apply_delete": HANDLER, "handler_package": PACKAGE}
    S3Ingest(stack, "Ingest", bucket=bucket, manage_notifications=not imported, reconcile=False, **handlers)
    assert '"s3:GetObjectVersion"' in allowed_actions(stack)


@pytest.mark.parametrize("with_flags", [True, False])
def test_event_bus_gets_one_policy_statement_for_each_cross_account_publisher(with_flags):
    stack = make_stack(env=HOME, flags=with_flags)
    bus = events.EventBus(stack, "Bus")
    pipeline = without_function(stack)
    pipeline.subscribe(bus)
    publishers = {
        THEIR_ROLE: iam.Role.from_role_arn(stack, "Theirs", THEIR_ROLE),
        "777788889999:root": iam.AccountPrincipal("777788889999"),
        "o-aaaaaaaaaa": iam.OrganizationPrincipal("o-aaaaaaaaaa"),
        "o-bbbbbbbbbb": iam.OrganizationPrincipal("o-bbbbbbbbbb"),
    }
    own_role = iam.Role(stack, "Own", assumed_by=iam.AccountRootPrincipal())
    for publisher in [*publishers.values(), own_role] * 2:
        pipeline.grant_publish(publisher, topic=bus)
    allowed = [policy["Statement"] for policy in resources(Template.from_stack(stack), BUS_POLICY).values()]
    assert [statement["Action"] for statement in allowed] == ["events:PutEvents"] * len(publishers)
    assert all(name in json.dumps(allowed) for name in publishers)


@pytest.mark.parametrize("role_name", [None, "publisher"])
def test_a_bus_can_be_deployed_before_its_publisher_in_another_account(role_name):
    hub = make_stack("Hub", env=HOME)
    shop = cdk.Stack(hub.node.root, "Shop", env=AWAY)
    bus = events.EventBus(hub, "Bus", event_bus_name="orders")
    role = iam.Role(shop, "Publisher", assumed_by=iam.AccountRootPrincipal(), role_name=role_name)
    without_function(shop).grant_publish(role, topic=bus)
    accept(shop, "not-subscribed")
    statement = only(Template.from_stack(hub), BUS_POLICY)["Statement"]
    assert f"{AWAY.account}:root" in json.dumps(statement["Principal"])
    assert (":role/publisher" in json.dumps(statement.get("Condition"))) == bool(role_name)
    assert "events:PutEvents" in allowed_actions(shop)


def test_granting_publish_to_a_user_in_another_account_adds_that_account_to_the_event_bus_policy():
    hub = make_stack("Hub", env=HOME)
    shop = cdk.Stack(hub.node.root, "Shop", env=AWAY)
    bus = events.EventBus(hub, "Bus", event_bus_name="orders")
    without_function(shop).grant_publish(iam.User(shop, "Publisher"), topic=bus)
    accept(shop, "not-subscribed")
    statement = only(Template.from_stack(hub), BUS_POLICY)["Statement"]
    assert f"{AWAY.account}:root" in json.dumps(statement["Principal"])


@pytest.mark.parametrize("env, is_token", [(None, False), (None, True), (HOME, True)])
def test_an_event_bus_gets_no_policy_when_the_publisher_might_be_in_the_same_account(env, is_token):
    stack = make_stack(env=env)
    arn = cdk.Fn.import_value("PublisherArn") if is_token else f"arn:aws:iam::{HOME.account}:role/publisher"
    role = iam.Role.from_role_arn(stack, "Publisher", arn)
    without_function(stack).grant_publish(role, topic=events.EventBus(stack, "Bus"))
    accept(stack, "not-subscribed")
    assert not resources(Template.from_stack(stack), BUS_POLICY)
    assert "events:PutEvents" in allowed_actions(stack)
    (warning,) = warnings_of(stack, "resource-policy")
    assert "'Stack/Publisher'" in warning
    assert "iam.ArnPrincipal" in warning


def test_an_external_role_may_publish_to_an_event_bus_in_an_environment_agnostic_stack():
    stack = make_stack()
    bus = events.EventBus(stack, "Bus")
    pipeline = without_function(stack)
    for publisher in (iam.ArnPrincipal(THEIR_ROLE), iam.Role.from_role_name(stack, "Own", "own")):
        pipeline.grant_publish(publisher, topic=bus)
    accept(stack, "not-subscribed")
    assert only(Template.from_stack(stack), BUS_POLICY)["Statement"]["Principal"] == {"AWS": THEIR_ROLE}
    assert not warnings_of(stack, "resource-policy")
