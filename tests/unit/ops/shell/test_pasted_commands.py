"""A printed command reaches its program with the intended arguments when it's pasted into Bash."""

import html
import json
import re
import shlex
import subprocess
import sys
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from claim_check.errors import Unavailable
from claim_check_ops.operations.status.checks import read_log, receive_from, revive_worker
from claim_check_ops.shell import terminal
from claim_check_ops.shell.suggestions import RunningCommand, running, suggest
from claim_check_ops.ui.formats import with_code
from tests.support import status_world
from tests.support.dlq_command import Command
from tests.support.dlq_world import DlqWorld

STAND_INS = r"""
PATH=
exec 3>&1
aws() { printf '%s\0' aws "$@" $'\n' >&3; }
claim-check() { printf '%s\0' claim-check "$@" $'\n' >&3; }
"""
AWKWARD = ["inv-1", "two  spaces and a few more words " * 3, 'it\'s `aws x` $(aws y) "z";\\']
UNPRINTABLE = "Scan\t9.41\u202fAM"


def pasted(text):
    """Return the words of each call that the text makes. Bash can find no real program."""
    done = subprocess.run(["bash", "-c", STAND_INS + text], capture_output=True, encoding="utf-8", check=False)  # noqa: S607 - only prints
    assert (done.returncode, done.stderr) == (0, "")
    return [call.split("\0") for call in done.stdout.split("\0\n\0")[:-1]]


@pytest.fixture(autouse=True)
def _narrow_terminal(monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")


@pytest.mark.parametrize("fifo", [False, True])
@pytest.mark.parametrize("logged_id", ["'$(claim-check)'", "';claim-check;'", "'`claim-check`'", 'a"b\\'])
def test_dlq_show_passes_a_senders_attribute_as_one_search_term(logged_id, fifo, tmp_path, monkeypatch):
    world = DlqWorld(fifo=fifo)
    dlq = replace(world.dlq(), log_group="Shop-orders")
    monkeypatch.setattr("claim_check_ops.cli.dlq.queue.find_dlq", lambda *_, **__: dlq)
    identity = world.put_dead("{}", deadLettered=json.dumps({"originalMessageId": logged_id}))
    printed = Command(world, tmp_path, monkeypatch).run("show", identity)
    (words,) = pasted(re.search("aws logs.*?text\n", printed, re.DOTALL)[0])
    assert json.loads(words[words.index("--filter-pattern") + 1]) == logged_id


@pytest.mark.parametrize("value", AWKWARD)
@pytest.mark.parametrize("build, count", [(read_log, 2), (receive_from, 1), (lambda name: revive_worker(name, ""), 1)])
def test_an_aws_command_keeps_its_values_and_its_profile(build, count, value):
    with running(RunningCommand(profile="my work")):
        calls = pasted("\n".join(terminal.wrapped_command(build(value), indent=4)))
    assert [words[:3] for words in calls] == [["aws", "--profile", "my work"]] * count
    assert value in calls[0]


PRINTERS = {
    "result": terminal.show_text,
    "wrapped twice": lambda text: terminal.show_text(*terminal.wrapped(text)),
    "table": lambda text: terminal.show_text(terminal.fields({"reason": text})),
    "line": terminal.echo,
    "error": lambda text: terminal.echo(text, err=True),
}


@pytest.mark.parametrize("value", [*AWKWARD, UNPRINTABLE])
@pytest.mark.parametrize("printer", PRINTERS)
def test_a_command_in_a_sentence_stays_whole(printer, value, capsys, monkeypatch):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    command = suggest("dlq delete", tenant="acme", id=value, consumer="Shop/orders")
    PRINTERS[printer](f"It's already dead-lettered. Fix: run `{command}`, and don't send it again.")
    copied = "".join(capsys.readouterr()).partition("`")[2].rpartition("`")[0]
    assert pasted(copied) == [shlex.split(command)]


@pytest.mark.parametrize("start", range(50, 80, 5))
def test_a_command_that_the_library_names_without_backticks_stays_whole(start, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    assert terminal.wrapped(f"{'x' * start} run claim-check db migrate")[-1].endswith("claim-check db migrate")


def test_the_words_around_commands_are_still_wrapped(monkeypatch):
    monkeypatch.setenv("COLUMNS", "20")
    lines = terminal.wrapped("Run `aws s3api restore-object` if it's archived, and then `claim-check dlq list`.")
    expected = ["Run", "`aws s3api restore-object`", "if it's", "archived, and", "then", "`claim-check dlq list`."]
    assert list(map(str.strip, lines)) == expected


@pytest.mark.parametrize("value", [*AWKWARD, UNPRINTABLE])
def test_a_command_on_its_own_line_of_standard_error_stays_whole(value, monkeypatch):
    command = status_world.Command(monkeypatch)
    monkeypatch.setenv("COLUMNS", "40")
    monkeypatch.setattr(terminal, "sys", SimpleNamespace(stdout=sys.stdout, stderr=Mock(isatty=lambda: True)))
    _, _, error = command.run("inbox", "show", value, "--tenant", "acme")
    assert pasted(error.partition("queues:")[2]) == [["claim-check", "find", "--tenant", "acme", "--id", value]]


@pytest.mark.parametrize("value", [*AWKWARD, UNPRINTABLE])
def test_the_console_shows_a_command_in_a_sentence_as_one_piece_of_code(value):
    markup = with_code(f"It's <b>`Stale`. Run `{suggest('find', id=value)}`.")
    (code,) = re.fullmatch(r"It&#39;s &lt;b&gt;`Stale`. Run <code>([^<]*)</code>\.", markup).groups()
    assert pasted(html.unescape(code)) == [["claim-check", "find", "--id", value]]


@pytest.mark.parametrize(
    "aws_code, selection, exit_code, expected",
    [
        ("AccessDeniedException", "--tenant {0}", 0, "erase --id ID --tenant {0}"),
        ("AccessDeniedException", "--tenant {0} --tenant other", 0, "erase --id ID --tenant TENANT"),
        ("AccessDeniedException", "--reason HandlerFailed", 0, "erase --id ID --tenant TENANT"),
        ("ThrottlingException", "--tenant {0}", 1, "dlq delete --id ID --tenant {0}"),
    ],
)
def test_the_advice_about_a_copy_selects_one_event(tmp_path, monkeypatch, *, aws_code, selection, exit_code, expected):
    monkeypatch.chdir(tmp_path)
    command = Command(DlqWorld(), tmp_path, monkeypatch)
    tenant = command.world.dead()[0].envelope.tenant_id
    command.world.faults.fail("replace", Unavailable(aws_code)._with_aws_code(aws_code))
    command.run("delete", *selection.format(tenant).split(), "--go", code=exit_code)
    assert pasted(command.stderr.split("`")[1]) == [["claim-check", *expected.format(tenant).split()]]
