"""An app that still uses cdk-nag 2 gets one error, instead of a finding for each of the constructs' resources."""

import os
import subprocess
import sys

import pytest

from tests.support.unlocked_packages import EXCLUDE_NEWER

pytestmark = pytest.mark.slow

APP = """
import aws_cdk as cdk
from cdk_nag import AwsSolutionsChecks

from claim_check_cdk import MessageQueue

app = cdk.App(outdir="cdk.out")
other = cdk.Stack(app, "Other")
for name in ("Orders", "Invoices"):
    MessageQueue(cdk.Stack(app, name), "Queue")
{checks}
app.synth()
"""


@pytest.fixture(scope="module")
def nag_2(tmp_path_factory):
    folder = tmp_path_factory.mktemp("cdk-nag")
    options = [*EXCLUDE_NEWER, "--python", sys.executable, "--no-deps", "--target", folder]
    subprocess.run([sys.executable, "-m", "uv", "pip", "install", *options, "cdk-nag<3"], check=True)
    return {"PYTHONPATH": str(folder)}


def synthesize(folder, checks, **variables):
    command = [sys.executable, "-c", APP.format(checks=checks)]
    return subprocess.run(command, cwd=folder, env=os.environ | variables, capture_output=True, text=True, check=False)


def test_a_pack_fails_synthesis_with_one_error_whose_advice_works(tmp_path, nag_2):
    failed = synthesize(tmp_path, "cdk.Aspects.of(app).add(AwsSolutionsChecks())", **nag_2)
    assert failed.returncode == 1
    assert failed.stderr.rpartition("Validation failed")[2].count("[ack: claim-check:cdk-nag-version]") == 1

    advised = "cdk.Validations.of(app).add_plugins(AwsSolutionsChecks(app))"
    assert advised in failed.stderr
    done = synthesize(tmp_path, advised)
    assert done.returncode == 0, done.stderr


def test_a_pack_that_checks_only_another_stack_is_accepted(tmp_path, nag_2):
    done = synthesize(tmp_path, "cdk.Aspects.of(other).add(AwsSolutionsChecks())", **nag_2)
    assert done.returncode == 0, done.stderr
