"""`grant_read_state` and `state_environment` give an application what it needs to look up the states of events."""

import json
from enum import Enum
from fnmatch import fnmatchcase

import pytest
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_secretsmanager as secretsmanager
from aws_cdk.assertions import Template

from claim_check.spec import tables
from claim_check_cdk import ClaimCheckPipeline, InvalidSettingsError, PostgresStore
from tests.support.pages import EXAMPLES, template_of
from tests.support.templates import findings, make_stack, only, statements


def pipeline_and_role(stack, **arguments):
    pipeline = ClaimCheckPipeline(stack, "Pipeline", consumer_name="invoices", alarms=False, **arguments)
    return pipeline, iam.Role(stack, "Web", assumed_by=iam.AccountRootPrincipal())


def granted(stack):
    return statements(only(Template.from_stack(stack), "AWS::IAM::Policy"))


@pytest.mark.parametrize("tenants, readable", [(None, ["t-1", "t-10"]), (["t-1"], ["t-1"])])
def test_the_grant_covers_only_the_consumers_rows_for_the_given_tenants(tenants, readable):
    stack = make_stack()
    pipeline, role = pipeline_and_role(stack)
    pipeline.grant_read_state(role, tenants=tenants)
    (statement,) = granted(stack)
    assert statement["Action"] == "dynamodb:GetItem"
    assert statement["Resource"] == stack.resolve(pipeline.inbox.table.table_arn)
    patterns = statement["Condition"]["ForAllValues:StringLike"]["dynamodb:LeadingKeys"]

    def allows(key):
        return any(fnmatchcase(key, pattern) for pattern in patterns)

    assert [
        (consumer, tenant)
        for consumer in ("invoices", "invoices-2")
        for tenant in ("t-1", "t-10")
        if allows(tables.inbox_key(consumer=consumer, tenant_id=tenant, idempotency_key="doc-1"))
    ] == [("invoices", tenant) for tenant in readable]
    assert all(map(allows, tables.dead_letter_keys("sqs-1")))
    assert not allows(tables.upload_quota_key("t-1"))
    assert [finding for finding in findings(stack) if "/Web/" in finding[1]] == []


def test_the_grant_includes_the_tables_kms_key():
    stack = make_stack()
    pipeline, role = pipeline_and_role(stack, encryption_key=kms.Key(stack, "Key"))
    pipeline.grant_read_state(role)
    assert ["kms:Decrypt", "kms:DescribeKey"] in [statement["Action"] for statement in granted(stack)]


def test_a_wildcard_tenant_is_rejected():
    pipeline, role = pipeline_and_role(make_stack())
    with pytest.raises(InvalidSettingsError, match="patterns are not allowed"):
        pipeline.grant_read_state(role, tenants=["t-*"])


def test_grant_read_state_on_postgres_grants_the_secret_and_rejects_the_tenants_argument():
    stack = make_stack()
    store = PostgresStore(secretsmanager.Secret(stack, "Database"))
    pipeline, role = pipeline_and_role(stack, store=store)
    with pytest.raises(InvalidSettingsError, match="cannot be enforced by IAM"):
        pipeline.grant_read_state(role, tenants=["t-1"])
    pipeline.grant_read_state(role)
    assert [statement["Action"] for statement in granted(stack)] == ["secretsmanager:GetSecretValue"]
    assert pipeline.state_environment() == {
        "CLAIM_CHECK_STATE_CONSUMER": "invoices",
        "CLAIM_CHECK_STATE_TABLE": store.table_name,
    }


def test_the_example_app_for_reading_event_state_grants_access_and_outputs_environment_variables(tmp_path):
    template = template_of(EXAMPLES / "outcome" / "app.py", tmp_path)
    assert "dynamodb:GetItem" in json.dumps(only(Template.from_json(template), "AWS::IAM::Policy"))
    variables = json.dumps(template["Outputs"]["WebEnvironment"])
    assert "CLAIM_CHECK_QUEUE_URL" in variables
    assert "CLAIM_CHECK_STATE_TABLE" in variables


def test_an_enum_member_is_granted_the_rows_and_payloads_of_its_value():
    def grants_for(name):
        stack = make_stack()
        pipeline, role = pipeline_and_role(stack)
        pipeline.grant_read_state(role, tenants=[name])
        pipeline.bucket.grant_read(role, tenants=[name], event_types=[name])
        return granted(stack)

    assert grants_for(Enum("Name", {"ACME": "acme"}, type=str).ACME) == grants_for("acme")
