"""What the manual promises about the commands that people run in a clone."""

import os
import re
import subprocess
import sys
from types import SimpleNamespace

import boto3
import pytest
import typer
from rich.console import Console

import demo.__main__ as command
from claim_check_ops.local import EmbeddedAwsError
from claim_check_ops.local.isolation import isolated
from tests.aws import report
from tests.aws.account import Account, Rejected, confirmed_account
from tests.aws.runner import FAILED, Result
from tests.support.pages import ROOT

# --- make setup -------------------------------------------------------------------------------------------------------
# `make setup` accepts the Python versions that the project lists, and says what to do on any other.


MINORS = [int(minor) for minor in re.findall(r"Python :: 3\.(\d+)", (ROOT / "pyproject.toml").read_text())]
OLDEST = min(MINORS)
NEWEST = max(MINORS)


def check_tools(folder, minor):
    """Run the check with a Python that claims to be this version."""
    (folder / "sitecustomize.py").write_text(f"import ensurepip, sys, venv\nsys.version_info = (3, {minor}, 1)\n")
    variables = {"PATH": os.environ["PATH"], "PYTHONPATH": str(folder)}
    command = ["make", "check-tools", f"PYTHON={os.path.relpath(sys.executable, ROOT)}"]
    return subprocess.run(command, cwd=ROOT, env=variables, capture_output=True, text=True, check=False)


@pytest.mark.slow
@pytest.mark.parametrize("minor", [OLDEST, NEWEST])
def test_a_supported_python_is_accepted(tmp_path, minor):
    done = check_tools(tmp_path, minor)
    assert done.returncode == 0, done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("python, found", [("missing", "not installed"), ("broken", "no library")])
def test_a_missing_python_is_told_apart_from_a_broken_one(tmp_path, python, found):
    (tmp_path / "broken").write_text("#!/bin/sh\necho no library >&2\nexit 1\n")
    (tmp_path / "broken").chmod(0o755)
    variables = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    command = ["make", "check-tools", f"PYTHON={python}"]
    done = subprocess.run(command, cwd=ROOT, env=variables, capture_output=True, text=True, check=False)
    assert done.returncode != 0
    assert f"'{python}' is {found}." in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("minor", [OLDEST - 1, NEWEST + 1])
def test_another_python_is_rejected_with_the_range_and_the_fix(tmp_path, minor):
    done = check_tools(tmp_path, minor)
    assert done.returncode != 0
    assert f"Python 3.{OLDEST} to 3.{NEWEST}" in done.stderr
    assert "make PYTHON=" in done.stderr


# --- make run and make test -------------------------------------------------------------------------------------------
# `make run` and `make test` give the same result in every shell, and leave the user's files alone.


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


# --- pytest -----------------------------------------------------------------------------------------------------------
# A bare `pytest` runs the template tests and says so.


@pytest.mark.slow
@pytest.mark.parametrize("paths", [[], ["tests/unit/messages/test_event.py"]])
def test_pytest_collects_only_the_infrastructure_tests_when_no_path_is_given(paths):
    command = [sys.executable, "-m", "pytest", "--collect-only", "-q", "-o", "python_files=test_outbox.py", *paths]
    printed = subprocess.check_output(command, cwd=ROOT, text=True)
    assert set(re.findall(r"^tests/(\w+)", printed, re.MULTILINE)) == {"unit" if paths else "infrastructure"}
    assert ("`make test`" in printed) == (not paths)


@pytest.mark.slow
def test_infrastructure_tests_can_be_collected_after_the_optional_examples_are_deleted():
    deleted = [f"stacks.examples.{name}_stack" for name in ("wallet", "orders", "ingest", "evidence", "sales")]
    deleted += [f"claim_check_examples.{name}" for name in ("orders", "evidence", "sales")]
    script = f"import sys, pytest; sys.modules.update(dict.fromkeys({deleted})); sys.exit(pytest.main(sys.argv[1:]))"
    command = [sys.executable, "-c", script, "--collect-only", "-qq", "--snapshot-warn-unused"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout


# --- make test-aws ----------------------------------------------------------------------------------------------------
# It runs only against the account that was named, and its table of results can be shared.


AWS = Account("123456789012", "eu-west-1", "https://sts.eu-west-1.amazonaws.com")


def test_the_table_names_no_account_or_person_and_keeps_a_result_on_one_line():
    detail = "arn:aws:sts::123456789012:assumed-role/Admin/alice is denied\non s3://files-123456789012-eu-west-1 | b"
    last_line = report.table(AWS, [Result("a test", FAILED, 1.2, detail)]).splitlines()[-1]
    assert last_line == r"| a test | FAILED | 1 | CALLER is denied on s3://files-ACCOUNT-eu-west-1 \| b |"


@pytest.mark.parametrize(
    "detail",
    [
        'Could not connect to "https://b/k?X-Amz-Credential=ASIASECRET0123456789%2F2026&X-Amz-Signature=SECRET"',
        "https://b/k?X-Amz-Security-Token=a%2FSECRET&X-Amz-Expires=900",
        "The Canonical String for this request should have been 'POST\nx-amz-security-token:a/SECRET+=\n'",
    ],
)
def test_the_table_has_no_credentials(detail):
    assert "SECRET" not in report.table(AWS, [Result("a test", FAILED, 1, detail)])


def test_a_real_account_behind_a_custom_endpoint_is_not_taken_for_the_emulator(monkeypatch):
    meta = SimpleNamespace(region_name=AWS.region, endpoint_url="https://gateway.example.com")
    service = SimpleNamespace(meta=meta, get_caller_identity=lambda: {"Account": AWS.id})
    monkeypatch.setattr("tests.aws.account.client", lambda _: service)
    with pytest.raises(Rejected, match="isn't a known AWS endpoint"):
        confirmed_account(AWS.id)
