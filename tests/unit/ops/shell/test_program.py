"""The ``claim-check`` program as a whole: its installation, its help, and Ctrl-C."""

import re
import shutil
import sys
from importlib.metadata import version
from pathlib import Path

import pytest
import typer
from botocore.client import BaseClient
from botocore.exceptions import ClientError

from claim_check_ops.__main__ import main
from claim_check_ops.cli import app
from claim_check_ops.cli.interruptions import ADVICE
from claim_check_ops.local import CdkCliError, cdk_cli
from tests.support.cli import run_cli
from tests.support.scripted_aws import scripted_aws

# --- Installation -----------------------------------------------------------------------------------------------------


def test_cli_says_to_install_the_cli_extra_if_it_is_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "claim_check_ops.cli", raising=False)
    monkeypatch.setitem(sys.modules, "typer", None)
    with pytest.raises(SystemExit, match=r"typer.* Fix: .*clone.*pip install '\.\[cli\]'"):
        main()


def test_version_option_prints_a_version_that_is_in_the_changelog() -> None:
    changelog = (Path(__file__).parents[4] / "CHANGELOG.md").read_text(encoding="utf-8")
    assert f"## {version('claim-check-sqs')}\n" in changelog
    assert run_cli("--version").stdout == f"claim-check-sqs {version('claim-check-sqs')}\n"


def test_cdk_cli_falls_back_to_npx_if_it_is_not_installed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cdk_cli, "__file__", str(tmp_path / "a" / "b" / "c" / "cdk_cli.py"))
    monkeypatch.setattr(shutil, "which", lambda name: "/bin/npx" if name == "npx" else None)
    assert cdk_cli._find_cdk(tmp_path) == ["/bin/npx", "--yes", "aws-cdk@2"]
    monkeypatch.setattr(shutil, "which", lambda _: None)
    with pytest.raises(CdkCliError, match=r"Fix: install Node\.js"):
        cdk_cli._find_cdk(tmp_path)


# --- Help in a narrow terminal ----------------------------------------------------------------------------------------


def help_of(words):
    return run_cli(*words.split(), "--help", env={"COLUMNS": "200"}).output


def commands_of(command, words=()):
    yield words, command
    for name, subcommand in getattr(command, "commands", {}).items():
        yield from commands_of(subcommand, (*words, name))


def test_every_option_and_choice_is_whole_at_80_columns(monkeypatch, capsys):
    monkeypatch.setenv("COLUMNS", "80")
    root = typer.main.get_group(app)
    for words, command in commands_of(root):
        root.main([*words, "--help"], "claim-check", standalone_mode=False)
        table = capsys.readouterr().out.partition("\nOptions:\n")[2]
        options = [option for option in command.params if option.param_type_name == "option" and not option.hidden]
        names = {name for option in options for name in (*option.opts, *option.secondary_opts)}
        assert names <= set(re.findall(r"[\w-]+", table)), words
        assert not re.findall(r"\w(?:…|\.\.\.)$", table, re.MULTILINE), words
    assert "extended-client-legacy" in help_of("send")


def test_each_item_of_a_list_starts_a_line():
    assert len(re.findall(r"^ +- ", help_of("find"), re.MULTILINE)) > 1


# --- No command ends in silence after Ctrl-C --------------------------------------------------------------------------

CHANGES = {
    "catch-up": "--go",
    "db migrate": "",
    "erase": "--tenant t --whole-tenant --go",
    "inbox rerun": "--id 1 --go",
    "inbox skip": "1 --go",
    "ingest reconcile": "--queue",
    "init": "project",
    "outbox discard": "key --go",
    "outbox retry": "--all",
    "verify": "Shop",
    "webhooks add": "t https://localhost/hook",
    "webhooks remove": "t 1 --go",
}


@pytest.fixture
def interrupted(monkeypatch, tmp_path):
    def interrupt(*_):
        raise KeyboardInterrupt

    def run(words):
        done = run_cli(*words.split(), prog_name="python -m claim_check_ops")
        assert (done.exit_code, done.stdout) == (130, "")
        return done.stderr.strip()

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(BaseClient, "_make_api_call", interrupt)
    monkeypatch.setattr("claim_check_ops.cli.init.create_project", interrupt)
    with scripted_aws(monkeypatch):
        yield run


@pytest.mark.parametrize("command", CHANGES)
def test_an_interrupted_change_says_what_to_do(interrupted, command):
    assert interrupted(f"{command} {CHANGES[command]}") == f"Interrupted. {ADVICE[command]}"


@pytest.mark.parametrize("words", ["catch-up", "erase --tenant t", "ingest reconcile", "outbox discard key"])
def test_an_interrupted_preview_says_that_nothing_changed(interrupted, words):
    assert "nothing was changed" in interrupted(words)


def test_an_interrupted_search_does_not_look_like_an_empty_result(interrupted):
    assert interrupted("find") == "Interrupted."


def test_an_interruption_is_reported_while_an_error_looks_up_its_account(interrupted, monkeypatch):
    def not_found(*_, **__):
        raise ClientError({"Error": {"Code": "NoSuchBucket"}}, "HeadBucket")

    monkeypatch.setattr("claim_check_ops.cli.verify.plan_for", not_found)
    assert interrupted("verify Shop") == f"Interrupted. {ADVICE['verify']}"


def test_all_advice_is_for_commands_that_exist():
    root = typer.main.get_group(app)
    for name in ADVICE:
        command = root
        for word in name.split():
            assert word in command.commands
            command = command.commands[word]
