"""What an operator sees of a message whose handler waits."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from claim_check import RetryLater
from claim_check.errors import ReadRefused
from claim_check.foreign import Decoded
from tests.support.dlq_command import Command
from tests.support.dlq_world import DlqWorld
from tests.support.fakes.inbox_reader import FakeInboxReader
from tests.support.other_producers import SENDER


def wait(_message, _tx):
    raise RetryLater("not yet", seconds=1, waiting=True)


def decode(message):
    return Decoded(message_id=message.body, event_type="Job", payload=message.body)


def after_too_many_waits(*, decoded=False, fifo=False):
    world = DlqWorld(fifo=fifo)
    world.queue.create(world.queue_url, dlq=world.dlq_url, max_receive_count=8)
    if decoded:
        world.foreign = replace(SENDER, decode="not_installed:decode")
        world.send_body("job-7")
    else:
        world.send()
    world.settle(lambda: world.consumer(wait, foreign=world.foreign, decoder=decode))
    return world


@pytest.mark.parametrize("fifo", [False, True])
@pytest.mark.parametrize("decoded", [False, True])
def test_show_says_that_the_message_was_waiting(decoded, fifo, tmp_path, monkeypatch):
    world = after_too_many_waits(decoded=decoded, fifo=fifo)
    output = Command(world, tmp_path, monkeypatch).run("show", *world.dead_ids())
    assert "Waiting: the handler was still waiting" in output


def test_a_role_that_cannot_search_the_inbox_still_sees_the_message(monkeypatch):
    world = after_too_many_waits(decoded=True)
    monkeypatch.setattr(FakeInboxReader, "open_rows", Mock(side_effect=ReadRefused))
    assert [message.reason for message in world.dlq().sample().messages] == ["Untraced"]


def test_a_canary_that_waits_has_not_failed():
    world = after_too_many_waits()
    check = Mock(side_effect=[RetryLater("not yet", seconds=1, waiting=True)] * 2 + [None])
    report = world.redrive_with(lambda *_: check())
    assert (report.outcomes(), report.stopped) == ({"completed": 1}, None)
