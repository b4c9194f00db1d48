"""A context key that has no effect causes a warning, and one that asks for 0.1's defaults is an error."""

import inspect
import re

import aws_cdk as cdk
import pytest
from constructs import Construct

import claim_check_cdk
from claim_check_cdk import InvalidSettingsError, MessageQueue
from claim_check_cdk.rules.context import _context_problem
from tests.support.templates import PROJECT, errors_of, flags, make_stack

pytestmark = pytest.mark.partly_slow(keep_every=3)


def errors_with(context):
    """The warnings of an app's second stack."""
    app = cdk.App(context=flags() | context)
    for name in ("First", "Second"):
        stack = cdk.Stack(app, name)
        MessageQueue(stack, "Orders")
        MessageQueue(stack, "Invoices")
    return list(dict.fromkeys(errors_of(stack, "context")))


@pytest.mark.parametrize(
    "key, value, fix",
    [
        ("claim-check:enviroment", "production", "write claim-check:environment."),
        ("claimcheck:environment", "production", "write claim-check:environment."),
        ("claim_check:buildDir", "build", "write claim-check:build-dir."),
        ("claim-check:account", "111122223333", "remove it"),
        ("claim-check:local", "yes", "true or false"),
    ],
)
def test_ineffective_context_causes_an_error_with_the_key_and_the_fix(key, value, fix):
    (error,) = errors_with({key: value})
    assert key in error
    assert fix in error


def test_valid_and_unrelated_context_causes_no_error():
    assert errors_with({"claim-check:local": "False", "claim-check-team": "a", "shop:local": 1}) == []


def test_the_context_validation_recognizes_every_supported_cdk_context_key():
    source = "".join(file.read_text(encoding="utf-8") for file in (PROJECT / "constructs").rglob("*.py"))
    keys = re.findall(r'CONTEXT: Final = "(claim-check:.*)"', source)
    assert {_context_problem(key, "true") for key in keys} == {None}


EXPORTS = [getattr(claim_check_cdk, name) for name in claim_check_cdk.__all__]


@pytest.mark.parametrize("value", ["0.1", 0.1])
@pytest.mark.parametrize("depth", [0, 1])
def test_the_compatibility_key_is_an_error_on_a_stack_or_a_scope_in_it(value, depth):
    stack = make_stack(bare=True)
    scope = Construct(stack, "Scope") if depth else stack
    scope.node.set_context("claim-check:compatibility", value)
    with pytest.raises(InvalidSettingsError, match=r'can delete stored data. Fix: .* "Start from 0.1"'):
        MessageQueue(scope, "Orders")


@pytest.mark.parametrize("construct", [export for export in EXPORTS if issubclass(export, Construct)])
def test_every_construct_refuses_the_compatibility_key(construct):
    parameters = list(inspect.signature(construct.__init__).parameters.values())[3:]
    required = {one.name: None for one in parameters if one.default is one.empty and one.kind is not one.VAR_KEYWORD}
    with pytest.raises(InvalidSettingsError, match="claim-check:compatibility"):
        construct(make_stack(bare=True, context={"claim-check:compatibility": "0.1"}), "Tested", **required)
