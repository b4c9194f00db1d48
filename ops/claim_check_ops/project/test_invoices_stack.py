"""Tests the stack's CloudFormation template. No AWS account or network is needed."""

import json
from pathlib import Path

import aws_cdk as cdk
import pytest
from aws_cdk.assertions import Match, Template
from cdk_nag import AwsSolutionsChecks

from invoices_stack import InvoicesStack


@pytest.fixture(scope="module")
def stack() -> InvoicesStack:
    # Only the CDK CLI reads cdk.json, so pass its feature flags in here.
    flags = json.loads(Path(__file__).with_name("cdk.json").read_text(encoding="utf-8"))["context"]
    app = cdk.App(context={**flags, "aws:cdk:bundling-stacks": []})
    return InvoicesStack(app, "Invoices")


def test_the_handler_gets_the_table_name(stack: InvoicesStack) -> None:
    variables = {"INVOICES_TABLE": {"Ref": Match.string_like_regexp("^Table")}}
    Template.from_stack(stack).has_resource_properties(
        "AWS::Lambda::Function", {"Environment": {"Variables": variables}}
    )


def test_cdk_nag_finds_nothing(stack: InvoicesStack) -> None:
    Template.from_stack(stack)  # synthesize first, so that cdk-nag sees the final resources
    report = AwsSolutionsChecks(stack).validate_scope(stack)
    assert [f"{violation.rule_name}: {violation.description}" for violation in report.violations] == []
