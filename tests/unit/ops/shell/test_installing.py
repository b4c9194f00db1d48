"""The CLI names a missing extra, and finds the CDK CLI."""

from __future__ import annotations

import shutil
import sys
from importlib.metadata import version
from pathlib import Path

import pytest
from typer.testing import CliRunner

from claim_check_ops.__main__ import main
from claim_check_ops.cli import app
from claim_check_ops.local import CdkCliError, cdk_cli


def test_cli_says_to_install_the_cli_extra_if_it_is_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "claim_check_ops.cli", raising=False)
    monkeypatch.setitem(sys.modules, "typer", None)
    with pytest.raises(SystemExit, match=r"typer.* Fix: .*clone.*pip install '\.\[cli\]'"):
        main()


def test_version_option_prints_a_version_that_is_in_the_changelog() -> None:
    changelog = (Path(__file__).parents[4] / "CHANGELOG.md").read_text(encoding="utf-8")
    assert f"## {version('claim-check-sqs')}\n" in changelog
    assert CliRunner().invoke(app, ["--version"]).stdout == f"claim-check-sqs {version('claim-check-sqs')}\n"


def test_cdk_cli_falls_back_to_npx_if_it_is_not_installed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cdk_cli, "__file__", str(tmp_path / "a" / "b" / "c" / "cdk_cli.py"))
    monkeypatch.setattr(shutil, "which", lambda name: "/bin/npx" if name == "npx" else None)
    assert cdk_cli._find_cdk(tmp_path) == ["/bin/npx", "--yes", "aws-cdk@2"]
    monkeypatch.setattr(shutil, "which", lambda _: None)
    with pytest.raises(CdkCliError, match=r"Fix: install Node\.js"):
        cdk_cli._find_cdk(tmp_path)
