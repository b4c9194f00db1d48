"""The preview of ``dlq delete`` tells causes apart, and an interrupted change says what is left."""

import re
from dataclasses import replace
from unittest.mock import Mock

import pytest

from claim_check import Unavailable
from tests.support.dlq_command import FAST, Command
from tests.support.dlq_world import DlqWorld
from tests.support.replacements import CORRECTED, ReplacementWorld


@pytest.fixture
def command(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    world = DlqWorld()
    world.dead(2)
    return Command(world, tmp_path, monkeypatch)


def add_another_cause(world):
    def handle(_message, _tx):
        raise KeyError

    world.die(world.send(), handler=handle)


def test_a_listed_cause_deletes_only_its_messages(command):
    others = command.world.dead_ids()
    add_another_cause(command.world)
    preview = command.run("delete", "--reason", "HandlerFailed")
    causes = re.findall(r"--cause (\w+)  (\d) message.*\b(\w+Error)", preview)
    assert [cause[1:] for cause in causes] == [("2", "RuntimeError"), ("1", "KeyError")]
    command.run("delete", "--reason", "HandlerFailed", "--cause", causes[1][0], "--go")
    assert command.world.dead_ids() == others


@pytest.mark.parametrize(
    "texts, causes",
    [
        (["can't find the customer, so it isn't billed", "can't parse the total, so it isn't billed"], 2),
        (["can't find 'Ann Lee', so it isn't billed", "can't find 'Bo', so it isn't billed"], 1),
        (["no column b'net total'", "no column b'tax'"], 1),
        (["找不到客户'Ann'", "找不到客户'Bo'"], 1),
    ],
)
def test_an_apostrophe_does_not_hide_what_tells_causes_apart(command, texts, causes):
    message = command.world.dlq().sample().messages[0]
    failed = [replace(message, dead_lettered=None, row=replace(message.row, last_message=text)) for text in texts]
    assert ([one.error for one in failed], len({one.cause for one in failed})) == (texts, causes)


def test_causes_are_not_listed_if_each_reason_has_one(command):
    command.world.put_dead("not an envelope")
    assert "--cause" not in command.run("delete", "--since=1d")


def test_causes_beyond_the_limit_are_counted(command, monkeypatch):
    monkeypatch.setattr("claim_check_ops.cli.dlq._MAX_CAUSES", 1)
    add_another_cause(command.world)
    assert "and 1 more" in command.run("delete", "--since=1d")


@pytest.mark.parametrize("call, text", [("receive_batch", "Nothing was deleted"), ("delete_batch", "may remain")])
def test_an_interrupted_deletion_says_what_is_left(command, call, text):
    command.world.faults.fail(call, KeyboardInterrupt())
    assert text in command.run("delete", "--since=1d", "--go", code=130)


def test_an_interrupted_redrive_says_so_even_if_its_report_goes_to_a_pipe(command):
    command.world.faults.fail("send_batch", KeyboardInterrupt())
    command.run("redrive", "--go", *FAST, code=130)
    assert "interrupted. To continue" in command.stderr


def test_an_interrupted_stop_says_that_redrives_may_go_on(command, monkeypatch):
    monkeypatch.setattr(command.world.described, "list_queue_tags", Mock(side_effect=KeyboardInterrupt))
    assert "may still be running" in command.run("stop", code=130)


def test_an_interrupted_replacement_is_finished_by_repeating_it(tmp_path, monkeypatch):
    world = ReplacementWorld(tmp_path)
    world.fail()
    command = Command(world, tmp_path, monkeypatch)
    words = ("replace", "file", str(world.file(CORRECTED)), "--go")
    world.faults.fail("send_batch", KeyboardInterrupt())
    assert "run the same command again" in command.run(*words, code=130)
    command.run(*words)
    world.assert_loaded()


def test_a_deletion_that_fails_partway_names_its_backup(command):
    command.world.dead(15)
    command.world.faults.fail("receive_batch", Unavailable("no response"), skip=1, times=100)
    assert "Copies of the deleted messages are in" in command.run("delete", "--since=1d", "--go", code=1)
