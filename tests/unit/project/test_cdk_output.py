"""The CDK's warnings are shown as text, and only for a test that fails."""

import subprocess
import sys

import pytest

from tests.support.pages import ROOT

TESTS = """
import aws_cdk

def warn(text):
    app = aws_cdk.App(context={"@aws-cdk/core:annotationsInValidationReport": True})
    aws_cdk.Annotations.of(aws_cdk.Stack(app, "Stack")).add_warning(text)
    app.synth()

def test_passes():
    warn("An expected warning.\\n" * 3000)

def test_fails():
    warn("An unexpected warning.")
    assert False
"""


@pytest.mark.slow
def test_a_warning_is_shown_only_with_the_failed_test_that_caused_it(tmp_path):
    (tmp_path / "test_warnings.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "-p", "tests.conftest", "--numprocesses", "1", tmp_path]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert "1 failed, 1 passed" in done.stdout
    assert "An expected warning." not in done.stdout + done.stderr
    assert "\nWARNING An unexpected warning." in done.stdout
