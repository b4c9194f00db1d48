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

app = cdk.App()
other = cdk.Stack(app, "Other")
for name in ("Orders", "Invoices"):
    MessageQueue(cdk.Stack(app, name), "Queue")
{checks}
app.synth()
"""


def test_a_pack_fails_synthesis_with_one_error_whose_advice_works_unless_it_checks_only_another_stack(tmp_path):
    options = [*EXCLUDE_NEWER, "--python", sys.executable, "--no-deps", "--target", tmp_path]
    subprocess.run([sys.executable, "-m", "uv", "pip", "install", *options, "cdk-nag<3"], check=True)
    accepted = APP.format(checks="cdk.Aspects.of(other).add(AwsSolutionsChecks())")
    refused = APP.format(checks="cdk.Aspects.of(app).add(AwsSolutionsChecks())")

    command = [sys.executable, "-c", f"{accepted}\nprint('accepted')\n{refused}"]
    variables = os.environ | {"PYTHONPATH": str(tmp_path)}
    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (1, "accepted\n"), done.stderr
    assert done.stderr.rpartition("Validation failed")[2].count("[ack: claim-check:cdk-nag-version]") == 1

    advised = "cdk.Validations.of(app).add_plugins(AwsSolutionsChecks(app))"
    assert advised in done.stderr
    exec(APP.format(checks=advised), {})  # noqa: S102 - our own, with the locked cdk-nag
