"""Functions run on Python 3.15, and synthesis refuses an older runtime wherever it would have to run this release."""

import json
import subprocess
import sys

import aws_cdk as cdk
import pytest
from aws_cdk import aws_lambda as lambda_
from aws_cdk.assertions import Template

from claim_check_cdk import PYTHON_RUNTIME, ClaimCheckFunction, InvalidSettingsError, LibraryLayer
from tests.support.pages import ROOT
from tests.support.templates import (
    PACKAGE,
    RUNTIME_RULES,
    all_errors_of,
    make_stack,
    only,
    pipeline,
    warnings_of,
    without_function,
)

pytestmark = pytest.mark.slow

OLD = lambda_.Runtime.PYTHON_3_14
ADVICE = "Fix: change the function's runtime to claim_check_cdk.PYTHON_RUNTIME"


def own_function(stack, runtime):
    code = lambda_.Code.from_inline("import claim_check")
    sizes = {"timeout": cdk.Duration.minutes(3), "memory_size": 512}
    return lambda_.Function(stack, "Own", runtime=runtime, code=code, handler="index.handler", **sizes)


def with_layer(stack, runtime):
    function = own_function(stack, runtime)
    LibraryLayer(stack, "Library", function=function)
    return function


def added(method, **options):
    def build(stack, runtime):
        function = own_function(stack, runtime)
        getattr(without_function(stack), method)(function, **options)
        return function

    return build


def built(stack, runtime):
    code = {"handler": "invoices.handler.handle", "handler_package": PACKAGE}
    return ClaimCheckFunction(stack, "Built", function_options={"runtime": runtime}, **code).function


SUPPLIED = {
    "pipeline": lambda stack, runtime: pipeline(stack, function_options={"runtime": runtime}).function,
    "ClaimCheckFunction": built,
    "LibraryLayer": with_layer,
    "consumer with the layer": added("add_consumer", library_layer=True),
    "producer with the layer": added("add_producer", library_layer=True),
}


@pytest.mark.parametrize("build", SUPPLIED.values(), ids=SUPPLIED)
def test_an_old_runtime_is_refused_wherever_the_constructs_supply_the_library(build):
    with pytest.raises(InvalidSettingsError) as caught:
        build(make_stack(), OLD)
    (mistake,) = caught.value.mistakes
    assert str(mistake) == f"runtime = python3.14: must be Python 3.15 or newer, which the library needs. {ADVICE}."


@pytest.mark.parametrize("build", SUPPLIED.values(), ids=SUPPLIED)
def test_the_advised_runtime_synthesizes_and_an_override_to_an_old_one_gets_one_error(build):
    advised, overridden = make_stack(), make_stack()
    build(advised, PYTHON_RUNTIME)
    assert only(Template.from_stack(advised), "AWS::Lambda::Function")["Runtime"] == "python3.15"

    build(overridden, PYTHON_RUNTIME).node.default_child.add_property_override("Runtime", "python3.14")
    ((rule, text),) = all_errors_of(overridden)
    assert rule == "function-options"
    assert ADVICE in text


@pytest.mark.parametrize(
    "method, runtime, errors, warnings",
    [
        ("add_consumer", OLD, ["function-options"], 0),
        ("add_consumer", PYTHON_RUNTIME, [], 0),
        ("add_producer", OLD, [], 1),
        ("add_producer", PYTHON_RUNTIME, [], 0),
        ("add_producer", lambda_.Runtime.NODEJS_22_X, [], 0),
    ],
    ids=["old consumer", "consumer", "old producer", "producer", "producer in another language"],
)
def test_a_function_that_packages_the_library_may_stay_behind_only_as_a_producer(method, runtime, errors, warnings):
    stack = make_stack()
    added(method)(stack, runtime)
    assert [rule for rule, text in all_errors_of(stack) if ADVICE in text] == errors
    if not errors:
        assert len(warnings_of(stack, "producer-runtime")) == warnings


def test_the_exported_runtime_fits_a_layer_of_the_app_and_snap_start():
    stack = make_stack()
    code = lambda_.Code.from_asset(str(PACKAGE))
    layer = lambda_.LayerVersion(stack, "Shared", code=code, compatible_runtimes=[PYTHON_RUNTIME])
    options = {"layers": [layer], "snap_start": lambda_.SnapStartConf.ON_PUBLISHED_VERSIONS}
    ClaimCheckFunction(stack, "Function", function_options=options)
    function = only(Template.from_stack(stack), "AWS::Lambda::Function")
    assert (len(function["Layers"]), function["SnapStart"]) == (1, {"ApplyOn": "PublishedVersions"})


# --- A CDK that knows newer Pythons -----------------------------------------------------------------------------------


PROGRAM = """
import json, sys
from aws_cdk import aws_lambda as lambda_

output, newest = sys.argv[1:]
for minor in range(15, int(newest) + 1):
    if not hasattr(lambda_.Runtime, f"PYTHON_3_{minor}"):
        runtime = lambda_.Runtime(f"python3.{minor}", lambda_.RuntimeFamily.PYTHON)
        setattr(lambda_.Runtime, f"PYTHON_3_{minor}", runtime)

from claim_check_cdk import PYTHON_RUNTIME, ClaimCheckFunction
from tests.support import every_construct, templates

assert PYTHON_RUNTIME is lambda_.Runtime.PYTHON_3_15

app = every_construct.make_app(output)
stack = templates.make_stack(app=app)
ClaimCheckFunction(stack, "Default")
ClaimCheckFunction(stack, "Chosen", function_options={"runtime": PYTHON_RUNTIME})
print(json.dumps(templates.findings(app)))
"""


def runtime_findings(output, *, newest_minor):
    command = [sys.executable, "-c", PROGRAM, str(output), str(newest_minor)]
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True)
    return {(rule, path) for rule, path in json.loads(done.stdout) if rule in RUNTIME_RULES}


def from_both_packs(function):
    return {(rule, f"Stack/{function}/Function/Resource") for rule in RUNTIME_RULES}


def test_only_a_chosen_runtime_is_reported(tmp_path):
    assert runtime_findings(tmp_path, newest_minor=17) == from_both_packs("Chosen")


def test_the_default_runtime_is_reported_again_before_aws_deprecates_it(tmp_path):
    assert runtime_findings(tmp_path, newest_minor=18) >= from_both_packs("Default")
