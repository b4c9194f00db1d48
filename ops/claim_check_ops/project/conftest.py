"""Sets the handler's environment variables before the tests import it, and keeps the tests independent."""

import os
from pathlib import Path

import pytest

os.environ["INVOICES_TABLE"] = "invoices"
os.environ.setdefault("CDK_VALIDATION", "false")  # saves seconds; `cdk synth` still validates the template

collect_ignore = ["cdk.out"]  # it has the tests of the handler's dependencies


@pytest.fixture(autouse=True)
def restore_working_directory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(Path.cwd())
