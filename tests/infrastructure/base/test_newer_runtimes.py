"""A CDK that knows newer Pythons doesn't fail an unchanged stack.

The CDK can't forget a runtime, so each case runs in a process of its own.
"""

import json
import subprocess
import sys

import pytest

from tests.support.pages import ROOT
from tests.support.templates import RUNTIME_RULES

pytestmark = pytest.mark.slow

PROGRAM = """
import json, sys
from aws_cdk import aws_lambda as lambda_

output, newest = sys.argv[1:]
for minor in range(15, int(newest) + 1):
    if not hasattr(lambda_.Runtime, f"PYTHON_3_{minor}"):
        runtime = lambda_.Runtime(f"python3.{minor}", lambda_.RuntimeFamily.PYTHON)
        setattr(lambda_.Runtime, f"PYTHON_3_{minor}", runtime)

from claim_check_cdk import ClaimCheckFunction
from tests.support import every_construct, templates

app = every_construct.make_app(output)
stack = templates.make_stack(app=app)
ClaimCheckFunction(stack, "Default")
ClaimCheckFunction(stack, "Chosen", function_options={"runtime": lambda_.Runtime.PYTHON_3_14})
print(json.dumps(templates.findings(app)))
"""


def runtime_findings(output, *, newest_minor):
    command = [sys.executable, "-c", PROGRAM, str(output), str(newest_minor)]
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True)
    return {(rule, path) for rule, path in json.loads(done.stdout) if rule in RUNTIME_RULES}


def from_both_packs(function):
    return {(rule, f"Stack/{function}/Function/Resource") for rule in RUNTIME_RULES}


@pytest.mark.parametrize("newest_minor", [15, 16])
def test_only_a_chosen_runtime_is_reported(tmp_path, newest_minor):
    assert runtime_findings(tmp_path, newest_minor=newest_minor) == from_both_packs("Chosen")


def test_the_default_runtime_is_reported_again_before_aws_deprecates_it(tmp_path):
    assert runtime_findings(tmp_path, newest_minor=17) >= from_both_packs("Default")
