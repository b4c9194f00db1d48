"""`make run` and `make test` give the same result in every shell, and leave the user's files alone."""

import os
import subprocess
import sys

import boto3
import pytest
import typer
from rich.console import Console

import demo.__main__ as command
from claim_check_ops.local import EmbeddedAwsError
from claim_check_ops.local.isolation import isolated

SHELL = {
    "AWS_PROFILE": "company",
    "AWS_USE_FIPS_ENDPOINT": "true",
    "CDK_CONTEXT_JSON": "{}",
    "CLAIM_CHECK_QUEUE_URL": "of another pipeline",
    "FORCE_COLOR": "1",
    "GITHUB_ACTIONS": "true",
    "LC_ALL": "C",
}


@pytest.mark.slow
def test_unit_tests_pass_regardless_of_the_environment_variables_in_the_shell():
    tests = ["tests/unit/ops/shell/test_terminal.py", "tests/unit/aws/test_sqs.py"]
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", *tests],
        cwd=command.PROJECT,
        env=os.environ | SHELL,
        capture_output=True,
        encoding="utf-8",
        check=False,
    )
    assert done.returncode == 0, done.stdout


def test_tests_write_the_demo_report_outside_the_project_directory():
    assert not command.REPORT.is_relative_to(command.PROJECT)


def test_make_run_ignores_the_callers_profile(monkeypatch):
    profiles = []

    def start(**_):
        profiles.append(boto3.Session().profile_name)
        raise EmbeddedAwsError

    monkeypatch.setenv("AWS_PROFILE", "company")
    monkeypatch.setattr(command, "EmbeddedAws", start)
    with pytest.raises(typer.Exit), command._deployed(Console()):
        pass
    assert profiles == ["default"]
    assert os.environ["AWS_PROFILE"] == "company"


@pytest.mark.parametrize(
    "given, expected",
    [
        ({}, "127.0.0.1,localhost"),
        ({"NO_PROXY": "index.example"}, "index.example,127.0.0.1,localhost"),
        ({"no_proxy": "*"}, "*"),
    ],
)
def test_the_emulator_is_reached_without_a_proxy(given, expected):
    assert isolated(isolated(given))["no_proxy"] == expected
