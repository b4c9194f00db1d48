"""``dlq list`` agrees with ``dlq show`` about a message whose event has since been completed."""

import pytest

from tests.support.dlq_command import Command
from tests.support.dlq_world import DlqWorld


@pytest.fixture
def command(tmp_path, monkeypatch):
    return Command(DlqWorld(), tmp_path, monkeypatch)


def complete(world, events):
    for sent in events:
        world.send(sent.envelope)
    world.settle(world.consumer)


@pytest.mark.parametrize("count", [1, 12])
def test_messages_of_completed_events_are_listed_as_obsolete(command, count):
    complete(command.world, command.world.dead(count))
    assert "It is obsolete" in command.run("show", command.world.dead_ids()[0])
    listed = command.run("list")
    assert "obsolete messages (AlreadyCompleted)" in listed
    assert "Can be redriven" not in listed
    (group,) = command.run("list", "--json")["groups"]
    assert group["obsolete"]
    command.run(*group["next"].split()[2:], "--go")
    assert (command.world.dead_ids(), command.world.queued()) == ([], [])


@pytest.mark.parametrize(
    "is_lost, verdict",
    [
        (False, "Some can be redriven (AlreadyCompleted)"),
        (True, "Cannot be redriven (AlreadyCompleted, MissingPayload)"),
    ],
)
def test_completed_events_do_not_hide_an_unfinished_one_with_the_same_cause(command, is_lost, verdict):
    *completed, unfinished = command.world.dead(12)
    command.world.table.rows.clear()  # a recorded error would give the unfinished event another cause
    complete(command.world, completed)
    if is_lost:
        command.world.lose_payload(unfinished)
    assert verdict in command.run("list")
    assert command.run("list", "--json")["groups"][0]["canBeSentBack"] == ("no" if is_lost else "yes")
