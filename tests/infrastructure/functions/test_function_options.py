"""Every construct that creates a function passes function options on to the CDK's `Function`."""

from __future__ import annotations

import json
from typing import Any

import aws_cdk as cdk
import pytest
from aws_cdk import aws_iam as iam
from aws_cdk.assertions import Template

from claim_check_cdk import (
    ClaimCheckPipeline,
    DlqMonitor,
    FifoOptions,
    Outbox,
    ProducerFunction,
    Reconciler,
    S3Ingest,
    UploadApi,
)
from tests.support.templates import findings, imported_vpc, make_stack, new_stack, only, pipeline, resources

pytestmark = pytest.mark.slow

HANDLER = "claim_check.handlers:consumer"
BOUNDARY = "arn:aws:iam::111122223333:policy/team"


class Company:
    """Every construct that makes functions, in a network with a permissions boundary and tags."""

    def __init__(self) -> None:
        stack = make_stack()
        vpc = imported_vpc(stack)
        options: dict[str, Any] = {"function_options": {"vpc": vpc, "environment": {"TEAM": "billing"}}}
        pipeline = ClaimCheckPipeline(stack, "Pipeline", handler=HANDLER, **options)
        ProducerFunction(stack, "Producer", pipeline=pipeline, **options)
        UploadApi(stack, "Uploads", pipeline=pipeline, **options)
        Outbox(stack, "Outbox", destinations={"pipeline": pipeline}, **options)
        options_of_ingest = {"through": "eventbridge", "fifo": FifoOptions(on_poison="dead-letter"), **options}
        S3Ingest(stack, "Ingest", apply_put=HANDLER, apply_delete=HANDLER, **options_of_ingest)
        Reconciler(stack, "Reconciler", bucket=pipeline.bucket, consumers=[pipeline], **options)
        DlqMonitor(stack, "Monitor", queue=pipeline.queue, consumer_name="Pipeline", **options)
        iam.PermissionsBoundary.of(stack).apply(iam.ManagedPolicy.from_managed_policy_arn(stack, "Team", BOUNDARY))
        cdk.Tags.of(stack).add("cost-center", "4711")
        self.findings = findings(stack)
        self.template = Template.from_stack(stack)


@pytest.fixture(scope="module")
def company() -> Company:
    return Company()


def test_function_options_apply_to_every_function(company: Company) -> None:
    functions = resources(company.template, "AWS::Lambda::Function")
    assert len(functions) == 10
    for function in functions.values():
        assert function["Environment"]["Variables"]["TEAM"] == "billing"
        assert function["VpcConfig"]["SubnetIds"] == ["subnet-1"]
        assert {"Key": "cost-center", "Value": "4711"} in function["Tags"]


def test_only_the_lambda_service_can_use_the_roles_vpc_permissions(company: Company) -> None:
    roles = resources(company.template, "AWS::IAM::Role")
    assert len(roles) == 10
    for role in roles.values():
        assert role["PermissionsBoundary"] == BOUNDARY
        assert "ManagedPolicyArns" not in role
        (network,) = [one["PolicyDocument"] for one in role["Policies"] if "ec2:" in json.dumps(one)]
        (statement,) = network["Statement"]
        assert statement["Condition"] == {"Null": {"lambda:SourceFunctionArn": "true"}}
    assert [one for one in company.findings if "IAM" in one[0] or "Permissions" in one[0]] == []


@pytest.mark.parametrize("given, expected", [({}, "false"), ({"POWERTOOLS_TRACER_CAPTURE_RESPONSE": "true"}, "true")])
def test_tracing_does_not_read_a_returned_stream_unless_the_app_asks(given, expected):
    stack = new_stack()
    pipeline(stack, handler_environment=given)
    variables = only(Template.from_stack(stack), "AWS::Lambda::Function")["Environment"]["Variables"]
    assert variables["POWERTOOLS_TRACER_CAPTURE_RESPONSE"] == expected
