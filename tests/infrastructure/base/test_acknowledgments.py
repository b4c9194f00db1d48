"""cdk-nag accepts the constructs' own grants however an ARN is written, and still reports the app's wildcards."""

import aws_cdk as cdk
import pytest
from aws_cdk import aws_iam as iam
from aws_cdk import aws_s3 as s3
from aws_cdk.assertions import Template

from claim_check_cdk import MessageQueue, Outbox, PayloadBucket
from claim_check_cdk.extensions.outbox_table import OutboxTable
from tests.support.templates import findings, flags, make_function, make_stack, without_function

pytestmark = pytest.mark.slow


def role_in(stack):
    return iam.Role(stack, "Role", assumed_by=iam.AccountRootPrincipal())


@pytest.mark.parametrize("references", ["weak", "strong"])
def test_only_the_wildcards_that_the_app_grants_are_reported(references):
    context = {"@aws-cdk/core:defaultCrossStackReferences": references, "aws:cdk:bundling-stacks": []}
    app = cdk.App(context=flags() | context)
    data, shop = cdk.Stack(app, "Data"), cdk.Stack(app, "Shop")
    names = {"Exported": cdk.Fn.import_value("Shared"), "Substituted": cdk.Fn.sub("files-${AWS::Region}")}
    buckets = [
        PayloadBucket(data, "Payloads"),
        PayloadBucket(cdk.NestedStack(shop, "Queues"), "Payloads"),
        *(
            PayloadBucket(shop, kind, bucket=s3.Bucket.from_bucket_name(shop, f"{kind}Bucket", name))
            for kind, name in names.items()
        ),
    ]
    grantees = [
        role_in(shop),
        role_in(cdk.NestedStack(shop, "Api")),
        iam.Role.from_role_name(shop, "ImportedRole", "shop"),
        make_function(shop, role=iam.Role.from_role_name(shop, "FunctionRole", "api")),
        iam.User.from_user_name(shop, "ImportedUser", "shop"),
        iam.ManagedPolicy(shop, "Publishers"),
    ]
    queue = MessageQueue(data, "Queue")
    for bucket in buckets:
        bucket.retain_for(queue)
    for grantee in grantees:
        for bucket in buckets:
            bucket.grant_put(grantee)
        own = buckets[0].bucket.arn_for_objects("own/*")
        iam.Grant.add_to_principal(grantee=grantee, actions=["s3:GetObject"], resource_arns=[own])
    app.synth()
    wildcards = [rule for rule, _ in findings(shop) if "IAM5" in rule]
    assert [rule for rule in wildcards if not rule.endswith("/own/*]")] == []
    assert len(wildcards) == len(grantees)


def test_a_stream_grant_does_not_hide_the_wildcard_in_a_policy_of_the_app():
    stack = make_stack(bare=True)
    outbox = Outbox(stack, "Outbox", destinations={"orders": without_function(stack)})
    (table,) = (part for part in outbox.node.find_all() if isinstance(part, OutboxTable))
    statement = iam.PolicyStatement(actions=["s3:DeleteObject"], resources=["*"])
    table.grant_stream(iam.ManagedPolicy(stack, "Own", statements=[statement]))
    assert ("AwsSolutions-IAM5[Resource::*]", "Stack/Own/Resource") in findings(stack)


def test_a_bucket_can_get_another_logical_id_after_a_grant_in_another_stack():
    data = make_stack(bare=True)
    shop = cdk.Stack(data.node.root, "Shop")
    payloads = PayloadBucket(data, "Payloads", expiration=cdk.Duration.days(40))
    payloads.grant_read(role_in(shop))
    payloads.bucket.node.default_child.override_logical_id("Kept")
    Template.from_stack(data).has_output("*", {"Value": {"Fn::GetAtt": ["Kept", "Arn"]}})
    assert findings(shop) == []
