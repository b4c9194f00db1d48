"""Synthesis fails if a function's compiled packages were installed for another runtime or architecture."""

import aws_cdk as cdk
import jsii
import pytest
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_secretsmanager as secretsmanager

from claim_check_cdk import ClaimCheckFunction, DlqMonitor, MessageQueue, PostgresMigration, PostgresStore
from claim_check_cdk.rules.asset_platform import unfit_for_architecture, unfit_for_runtime
from tests.support.templates import errors_of, make_function, make_stack, without_function
from tests.support.wheels import write_files

COMPILED = "cp315-cp315-manylinux_2_17_aarch64"


@jsii.implements(cdk.IAspect)
class CompanyRuntime:
    def visit(self, node):
        if isinstance(node, lambda_.CfnFunction):
            node.runtime = "python3.16"


def code_with(folder, tags, name="fast"):
    wheel = "".join(f"Tag: {tag}\n" for tag in tags.split())
    return write_files(folder, {"billing.py": "def handle(event, context): ...", f"{name}-1.0.dist-info/WHEEL": wheel})


def store_in(stack):
    return PostgresStore(secretsmanager.Secret.from_secret_name_v2(stack, "Secret", "shop"))


@pytest.mark.parametrize(
    "tags, runtimes, architectures",
    [
        ("py2-none-any py3-none-any", [15, 16], ["arm64", "x86_64"]),
        (COMPILED, [15], ["arm64"]),
        ("cp315-cp315-macosx_10_13_x86_64", [15], []),
        ("cp315-cp315-musllinux_1_2_aarch64", [], ["arm64"]),
        ("py3-none-musllinux_1_2_aarch64", [15, 16], ["arm64"]),
        ("cp316-abi3-manylinux2014_x86_64", [16], ["x86_64"]),
        ("cp39-abi3-manylinux_2_28_aarch64", [15, 16], ["arm64"]),
    ],
)
def test_a_wheels_tags_decide_where_it_runs(tmp_path, tags, runtimes, architectures):
    folder = code_with(tmp_path, tags)
    assert [minor for minor in (15, 16) if not unfit_for_runtime(folder, f"python3.{minor}")] == runtimes
    assert [name for name in ("arm64", "x86_64") if not unfit_for_architecture(folder, name)] == architectures


@pytest.mark.slow
@pytest.mark.parametrize(
    "overrides, expected",
    [
        ({}, []),
        ({"Runtime": "python3.16"}, ["runtime = python3.16"]),
        ({"Architectures": ["x86_64"]}, ["architecture = x86_64"]),
        ({"Architectures": None}, ["architecture = x86_64"]),
        ({"Runtime": {"Ref": "Chosen"}}, ["runtime = a deploy-time value"]),
        ({"Architectures": [{"Ref": "Chosen"}]}, ["architecture = a deploy-time value"]),
        ({"Runtime": "python3.16", "Code.S3Key": "built-in-ci.zip"}, []),
    ],
    ids=str,
)
def test_an_override_is_reported_if_it_can_break_the_asset(tmp_path, overrides, expected):
    stack = make_stack()
    cdk.CfnParameter(stack, "Chosen")
    built = ClaimCheckFunction(
        stack, "Billing", handler="billing.handle", handler_package=code_with(tmp_path, COMPILED)
    )
    for name, value in overrides.items():
        built.function.node.default_child.add_property_override(name, value)
    assert [error.split(": ")[1] for error in errors_of(stack, "asset-platform")] == expected


@pytest.mark.slow
def test_the_default_asset_is_checked_and_the_advice_ends_the_error():
    stack = make_stack()
    for name, options in (("Default", {}), ("Advised", {"architecture": lambda_.Architecture.X86_64})):
        function = ClaimCheckFunction(stack, name, function_options=options).function
        function.node.default_child.add_property_override("Architectures", ["x86_64"])
    [error] = errors_of(stack, "asset-platform")
    for part in ("Stack/Default/", "anycrc", "isal", "set the same architecture in function_options"):
        assert part in error


@pytest.mark.slow
def test_the_librarys_own_driver_is_checked():
    stack = make_stack()
    store = store_in(stack)
    PostgresMigration(stack, "Default", store=store)
    cdk.Aspects.of(stack).add(CompanyRuntime())
    [error] = errors_of(stack, "asset-platform")
    for part in ("Stack/Default/", "python3.16", "python3.15", "psycopg_binary", "function_options"):
        assert part in error


@pytest.mark.slow
@pytest.mark.parametrize("has_store, keeps_layer, count", [(True, True, 1), (False, True, 1), (True, False, 0)])
def test_a_library_layer_is_checked_if_the_function_keeps_it(has_store, keeps_layer, count):
    stack = make_stack()
    function = make_function(stack, timeout=cdk.Duration.minutes(3), memory_size=512)
    without_function(stack, store=store_in(stack) if has_store else None).add_consumer(function, library_layer=True)
    if not keeps_layer:
        function.node.default_child.add_property_deletion_override("Layers")
    cdk.Aspects.of(stack).add(CompanyRuntime())
    assert len(errors_of(stack, "asset-platform")) == count


@pytest.mark.slow
@pytest.mark.parametrize(
    "name, tag, options, expected",
    [
        ("fast", "cp315-cp315-manylinux2014_x86_64", {}, ["architecture = arm64"]),
        ("fast", "cp315-cp315-manylinux2014_x86_64", {"architecture": lambda_.Architecture.X86_64}, []),
        ("fast", "cp314-cp314-manylinux2014_aarch64", {}, ["runtime = python3.15"]),
        ("MarkupSafe", "cp314-cp314-manylinux2014_x86_64", {}, []),
    ],
)
def test_a_vendored_package_is_reported_if_it_needs_another_platform(tmp_path, name, tag, options, expected):
    stack = make_stack()
    code = code_with(tmp_path, tag, name)
    ClaimCheckFunction(stack, "Billing", handler="billing.handle", handler_package=code, function_options=options)
    errors = errors_of(stack, "asset-platform")
    assert [error.split(": ")[1] for error in errors] == expected
    assert all(f"({name})" in error for error in errors)


def test_metadata_that_an_upgrade_left_behind_is_ignored(tmp_path):
    write_files(code_with(tmp_path, COMPILED), {"Fast-0.9.dist-info/WHEEL": "Tag: cp315-cp315-win_amd64"})
    assert unfit_for_architecture(tmp_path, "arm64") == []


@pytest.mark.slow
def test_vendored_packages_are_not_reported_for_a_function_that_runs_only_the_library(tmp_path):
    stack = make_stack()
    code = code_with(tmp_path, "cp312-cp312-manylinux2014_x86_64")
    DlqMonitor(stack, "Monitor", queue=MessageQueue(stack, "Queue"), consumer_name="billing", handler_package=code)
    assert errors_of(stack, "asset-platform") == []
