"""A bare `pytest` runs the template tests and says so."""

import re
import subprocess
import sys

import pytest

from tests.support.pages import ROOT


@pytest.mark.slow
@pytest.mark.parametrize("paths", [[], ["tests/unit/messages/test_event.py"]])
def test_pytest_collects_only_the_infrastructure_tests_when_no_path_is_given(paths):
    command = [sys.executable, "-m", "pytest", "--collect-only", "-q", "-o", "python_files=test_event*.py", *paths]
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
