"""What the manual promises about the commands that people run in a clone."""

import os
import re
import shutil
import subprocess
import sys
import tomllib
from types import SimpleNamespace

import boto3
import pytest
import typer
from rich.console import Console

from claim_check_ops.local import EmbeddedAwsError
from claim_check_ops.local.isolation import isolated
from tests.aws import report
from tests.aws.account import Account, Rejected, confirmed_account
from tests.aws.runner import FAILED, Result
from tests.support.demo_code import demo_main as command
from tests.support.pages import ROOT

# --- make setup -------------------------------------------------------------------------------------------------------
# `make setup` accepts one version of Python and a recent Node.js, and says what to do about any other.


PYTHON = (ROOT / ".python-version").read_text().strip()
MINOR = int(PYTHON.removeprefix("3."))


def run_make(folder, *arguments):
    """Run it as in a new clone, with the folder's programs and `sitecustomize`."""
    variables = {"PATH": f"{folder}:{os.environ['PATH']}", "PYTHONPATH": str(folder)}
    command = ["make", f"VENV={folder / 'venv'}", f"PYTHON={os.path.relpath(sys.executable, ROOT)}", *arguments]
    return subprocess.run(command, cwd=ROOT, env=variables, capture_output=True, text=True, check=False)


def write_program(path, script):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)


def test_the_package_and_every_workflow_name_the_same_python():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert project["requires-python"] == f">={PYTHON}"
    workflows = [*ROOT.glob(".github/workflows/*"), *ROOT.glob("ops/claim_check_ops/project/.github/workflows/*")]
    named = {version for file in workflows for version in re.findall(r"python-version: (.*)", file.read_text())}
    assert named == {f'"{PYTHON}"'}


@pytest.mark.slow
def test_the_supported_python_is_accepted(tmp_path):
    done = run_make(tmp_path, "check-tools")
    assert done.returncode == 0, done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("python, found", [("missing", "not installed"), ("broken", "no library")])
def test_a_missing_python_is_told_apart_from_a_broken_one(tmp_path, python, found):
    write_program(tmp_path / "broken", "echo no library >&2; exit 1")
    done = run_make(tmp_path, "check-tools", f"PYTHON={python}")
    assert done.returncode != 0
    assert f"'{python}' is {found}." in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("minor, target", [(MINOR - 1, "run"), (MINOR + 1, "test"), (MINOR - 1, "fork")])
def test_another_python_is_rejected_once_with_the_fix(tmp_path, minor, target):
    (tmp_path / "sitecustomize.py").write_text(f"import sys\nsys.version_info = (3, {minor}, 1)\n")
    done = run_make(tmp_path, target)
    assert done.returncode != 0
    assert done.stdout == ""
    assert done.stderr.count(f"Python {PYTHON} is needed") == 1
    assert f"make PYTHON=python{PYTHON} setup" in done.stderr


@pytest.mark.slow
def test_an_environment_with_another_python_is_rejected_until_it_is_deleted(tmp_path):
    write_program(tmp_path / "venv/bin/python", '[ "$1" = --version ] && echo Python 3.14.8')
    (tmp_path / "venv/.created").touch()
    assert f"is Python 3.14.8. Delete {tmp_path / 'venv'}," in run_make(tmp_path, "check-tools").stderr
    shutil.rmtree(tmp_path / "venv")
    assert run_make(tmp_path, "check-tools").returncode == 0


@pytest.mark.slow
def test_an_older_node_is_rejected_once(tmp_path):
    write_program(tmp_path / "node", '[ "$1" = --version ] && echo v24.1.0')
    done = run_make(tmp_path, "run")
    assert done.returncode != 0
    assert done.stdout == ""
    assert done.stderr.count("Node.js 26 or newer is needed; 'node' is v24.1.0.") == 1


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
