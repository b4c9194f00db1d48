"""The key paths of the JSON documents that the CLI prints, such as ``findings[].causes[].code``."""

import json
import os
import re
import shlex
from collections import defaultdict
from contextlib import chdir
from tempfile import TemporaryDirectory
from unittest.mock import patch

import pytest

from claim_check.aws.session import Clients
from tests.releases.json_scenarios import SCENARIOS
from tests.support.caller import neutral
from tests.support.cli import run_cli

KEYED_BY_DATA = {
    "dlq list": ("groups[].examples", "otherQueues"),
    "dlq redrive": ("otherQueues",),
    "dlq show": ("messages[].envelope.domainRef",),
    "erase": ("deleted",),
    "find": ("events[].domainRef",),
    "outbox discard": ("rows",),
    "outbox retry": ("rows",),
}
"""The objects whose keys are IDs, names, or error codes. A path has ``*`` in place of such a key."""

_ALWAYS_JSON = {"ingest show"}


class Cli:
    """Runs commands in this process, and collects what they print.

    Attributes:
        patch: Puts fakes in place until the scenario ends.
        clients: The fake client for each AWS service. Asking for any other raises, so no command can reach an account.
        printed: The documents so far, by name. A path is recorded if any document of that name has it.
    """

    def __init__(self, monkeypatch, printed):
        self.patch = monkeypatch
        self.clients = {}
        self.printed = printed
        monkeypatch.setattr(Clients, "client", lambda _, service, *__, **___: self.clients[service])

    def run(self, form, arguments="", *, case="", code=0):
        """Run a form of a command, such as ``dlq redrive --go``. Name a ``case`` if it prints other keys than usual.

        The form and the case are the document's name in the records, so they can never change.
        """
        words = shlex.split(f"{form} {arguments}")
        if form not in _ALWAYS_JSON:
            words.append("--json")
        result = run_cli(*words)
        assert result.exit_code == code, f"{shlex.join(words)} exited with {result.exit_code}:\n{result.output}"
        self.printed[f"{form} ({case})" if case else form].append(json.loads(result.stdout))


def printed_documents() -> dict[str, list[dict]]:
    """Run every scenario, each in an empty folder and without the caller's settings."""
    printed = defaultdict(list)
    for scenario in SCENARIOS:
        with (
            TemporaryDirectory() as folder,
            chdir(folder),
            patch.dict(os.environ, neutral(os.environ), clear=True),
            pytest.MonkeyPatch.context() as monkeypatch,
        ):
            scenario(Cli(monkeypatch, printed))
    return dict(sorted(printed.items()))


def command_of(name: str) -> str:
    """Return a document's name without its options and its case."""
    return re.split(r" --| \(", name)[0]


def values_by_path(name: str, documents: list[dict]) -> dict[str, list]:
    """All values that each key path has in these documents."""
    keyed_by_data = KEYED_BY_DATA.get(command_of(name), ())
    found = defaultdict(list)

    def visit(value, path):
        if isinstance(value, list):
            for item in value:
                visit(item, f"{path}[]")
        elif isinstance(value, dict):
            for key, child in value.items():
                step = "*" if path in keyed_by_data else key
                child_path = f"{path}.{step}" if path else step
                found[child_path].append(child)
                visit(child, child_path)

    for document in documents:
        visit(document, "")
    return found


def record(printed: dict[str, list[dict]], shown: set[str]) -> dict:
    """For each document, the key paths whose last key is among the words that the docs show."""
    return {
        "documents": {
            name: sorted(path for path in values_by_path(name, documents) if path.rpartition(".")[2] in shown)
            for name, documents in printed.items()
        }
    }


def commands_with_json(commands: dict[str, list[str]]) -> set[str]:
    """Take the options of each command, as a public surface lists them, and return the commands that print JSON."""
    with_option = {name.removeprefix("claim-check ") for name, options in commands.items() if "--json" in options}
    return with_option | _ALWAYS_JSON
