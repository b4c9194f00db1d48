"""No command ends in silence after Ctrl-C, and one that changes something says what to do."""

import pytest
import typer
from botocore.client import BaseClient
from typer.testing import CliRunner

from claim_check_ops.cli import app
from claim_check_ops.cli.global_options import ADVICE
from tests.support.scripted_aws import scripted_aws

CHANGES = {
    "catch-up": "--go",
    "db migrate": "",
    "erase": "--tenant t --go",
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
        done = CliRunner().invoke(app, words.split(), prog_name="python -m claim_check_ops")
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


def test_all_advice_is_for_commands_that_exist():
    root = typer.main.get_group(app)
    for name in ADVICE:
        command = root
        for word in name.split():
            assert word in command.commands
            command = command.commands[word]
