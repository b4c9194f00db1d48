"""A role that's imported by its ARN gets its grants, unless it's known to be in another account."""

import json
from pathlib import Path

import aws_cdk as cdk
import pytest
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_secretsmanager as secretsmanager
from aws_cdk.assertions import Template

from claim_check.settings import WORKER_OUTPUT
from claim_check_cdk import DomainTable, InvalidSettingsError, Outbox, PostgresStore, UploadApi
from tests.support.templates import findings, make_stack, resources, statements, without_function

pytestmark = pytest.mark.slow

ENV = cdk.Environment(account="111122223333", region="eu-west-1")
ARN = "arn:aws:iam::111122223333:role/web"
UNKNOWN_ACCOUNTS = {
    "no env": (None, lambda _: ARN),
    "export": (ENV, lambda _: cdk.Fn.import_value("WebRoleArn")),
    "parameter": (None, lambda stack: cdk.CfnParameter(stack, "Arn").value_as_string),
    "pseudo parameter": (ENV, lambda _: f"arn:aws:iam::{cdk.Aws.ACCOUNT_ID}:role/web"),
}


def stack_in(env):
    return make_stack(bundling=False, env=env)


def grant_everything(stack, role):
    key = kms.Key(stack, "Key")
    pipeline = without_function(stack, encryption_key=key)
    pipeline.grant_worker(role)
    pipeline.grant_handler_table(DomainTable(stack, "Totals").table, ["update"])
    pipeline.grant_read_state(role)
    Outbox(stack, "Outbox", destinations={"orders": pipeline}, encryption_key=key).grant_stage(role)
    UploadApi(stack, "Uploads", pipeline=pipeline).grant_invoke(role)
    PostgresStore(secretsmanager.Secret(stack, "Secret")).grant_connect(role)


def granted(template):
    (policy,) = (one for name, one in resources(template, "AWS::IAM::Policy").items() if name.startswith("Web"))
    return statements(policy)


def actions(template):
    lists = [[one["Action"]] if isinstance(one["Action"], str) else one["Action"] for one in granted(template)]
    return set().union(*lists)


@pytest.fixture(scope="module")
def actions_by_name():
    stack = stack_in(None)
    grant_everything(stack, iam.Role.from_role_name(stack, "Web", "web"))
    return actions(Template.from_stack(stack))


@pytest.mark.parametrize("env, arn", UNKNOWN_ACCOUNTS.values(), ids=UNKNOWN_ACCOUNTS)
def test_a_role_gets_the_same_actions_by_arn_as_by_name(env, arn, actions_by_name):
    stack = stack_in(env)
    grant_everything(stack, iam.Role.from_role_arn(stack, "Web", arn(stack)))
    template = Template.from_stack(stack)
    assert actions(template) == actions_by_name
    assert "Totals" in json.dumps(granted(template))
    assert any(WORKER_OUTPUT in name for name in template.find_outputs("*"))
    assert [rule for rule, path in findings(stack) if path.startswith("Stack/Web")] == []


def test_an_imported_function_with_such_a_role_can_be_the_consumer():
    stack = stack_in(None)
    function = lambda_.Function.from_function_attributes(
        stack,
        "Function",
        function_arn="arn:aws:lambda:eu-west-1:111122223333:function:web",
        role=iam.Role.from_role_arn(stack, "Web", ARN),
    )
    without_function(stack).add_consumer(function)
    assert actions(Template.from_stack(stack)) >= {"dynamodb:UpdateItem", "s3:GetObject", "sqs:ReceiveMessage"}


def test_synthesis_ends_so_that_the_cdk_can_look_a_role_up():
    stack = stack_in(ENV)
    grant_everything(stack, iam.Role.from_lookup(stack, "Web", role_name="web"))
    stack.node.root.synth()
    assert len(json.loads(Path(stack.node.root.outdir, "manifest.json").read_text())["missing"]) == 1


@pytest.mark.parametrize(
    "env, principal",
    [
        (None, lambda _: iam.ArnPrincipal(ARN)),
        (ENV, lambda _: iam.AccountPrincipal(ENV.account)),
        (ENV, lambda stack: iam.Role.from_role_arn(stack, "Web", "arn:aws:iam::123456789012:role/web")),
    ],
)
def test_a_principal_that_cannot_get_the_policy_is_rejected(env, principal):
    stack = stack_in(env)
    with pytest.raises(InvalidSettingsError, match="must be a role or user of account"):
        without_function(stack).grant_read_state(principal(stack))
