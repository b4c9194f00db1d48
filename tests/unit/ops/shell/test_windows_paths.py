"""On Windows, the CLI expands patterns and variables in paths, and leaves all other arguments as they were typed."""

import os
import re
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import get_type_hints

import pytest
import typer

from claim_check_ops.cli import app
from claim_check_ops.shell import windows_paths


@pytest.fixture
def parse(tmp_path, monkeypatch):
    """Return a function that returns the arguments that a command gets on Windows, without running the command."""
    monkeypatch.chdir(tmp_path)
    for name in ("report1.csv", "report[1].csv", "$NAME.txt", "report1.txt"):
        Path(name).touch()
    monkeypatch.setenv("NAME", "report1")
    for variable in ("HOME", "USERPROFILE"):
        monkeypatch.setenv(variable, str(tmp_path))
    for module in (typer.core, windows_paths):
        monkeypatch.setattr(module, "os", SimpleNamespace(**vars(os) | {"name": "nt"}))

    def arguments_of(words, *typed):
        root = command = typer.main.get_command(app)
        for word in words.split():
            command = command.commands[word]
        command.invoke = lambda context: context.params
        monkeypatch.setattr(sys, "argv", ["claim-check", *words.split(), *typed])
        return root.main(standalone_mode=False)

    return arguments_of


@pytest.mark.parametrize("typed", ["report[1].csv", "*.csv", "$NAME", "~"])
def test_an_id_stays_as_typed(parse, typed):
    assert list(parse("dlq delete", "--id", typed)["identity"]) == [typed]


@pytest.mark.parametrize(
    "typed, files",
    [
        ("*.csv", ["report1.csv", "report[1].csv"]),
        ("$NAME.csv", ["report1.csv"]),
        ("report[1].csv", ["report[1].csv"]),
        ("$NAME.txt", ["$NAME.txt"]),
        ("*.pdf", ["*.pdf"]),
        ("-", ["-"]),
    ],
)
def test_a_path_is_expanded_unless_a_file_has_that_name(parse, typed, files):
    assert sorted(parse("send", typed, "--tenant", "t-1", "--type", "Filed")["files"]) == files


def test_a_path_is_expanded_before_it_has_to_exist(parse, tmp_path):
    assert Path(parse("dlq replace", "event-1", "~/report[1].csv")["file"]) == tmp_path / "report[1].csv"


def test_a_pattern_for_one_file_must_not_match_several(parse):
    with pytest.raises(typer.BadParameter, match="matches 2 paths"):
        parse("dlq replace", "event-1", "*.csv")


def parameters_of(command):
    """Yield each parameter's name, and whether its type, metavar, or name suggests a path."""
    for name, subcommand in getattr(command, "commands", {}).items():
        if name != "local":  # the emulator doesn't run on Windows
            yield from parameters_of(subcommand)
    hints = get_type_hints(command.callback) if command.callback else {}
    for parameter in command.params:
        words = re.findall("[a-z]+", f"{hints.get(parameter.name)} {parameter.metavar} {parameter.name}".lower())
        if "bool" not in words:
            yield parameter.name, any(word.startswith(("path", "file", "folder", "dir")) for word in words)


def test_all_path_parameters_are_expanded_and_no_others():
    parameters = set(parameters_of(typer.main.get_command(app)))
    assert {name for name, is_path in parameters if is_path} == windows_paths._PATHS
    assert windows_paths._PATHS.isdisjoint(name for name, is_path in parameters if not is_path)
