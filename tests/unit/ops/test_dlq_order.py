"""The dry run of ``claim-check dlq redrive`` warns if it would change the order of a FIFO group."""

import pytest

from tests.support.dlq_command import Command
from tests.support.dlq_world import DlqWorld
from tests.support.harness import documents


@pytest.mark.parametrize("selected, ahead", [([2], [2]), ([0, 2], [2]), ([1, 2], [1, 2]), ([0, 1], [])])
def test_a_dry_run_lists_messages_that_would_overtake_an_earlier_one(tmp_path, monkeypatch, selected, ahead):
    world = DlqWorld(fifo=True)
    world.dead(3)
    ids = world.dead_ids()
    command = Command(world, tmp_path, monkeypatch)
    arguments = ["redrive", *(f"--id={ids[index]}" for index in selected)]
    assert command.run(*arguments, "--json")["outOfOrder"] == [ids[index] for index in ahead]
    assert ("out of order" in " ".join(command.run(*arguments).split())) == bool(ahead)


def test_redrive_gives_no_order_warning_when_the_earlier_message_has_already_completed(tmp_path, monkeypatch):
    world = DlqWorld(fifo=True)
    first, _ = world.dead(2)
    world.clock.sleep(301)  # beyond the deduplication interval of SQS
    world.send(first.envelope, group="g-0")
    world.settle(lambda: world.consumer(documents))
    plan = Command(world, tmp_path, monkeypatch).run("redrive", "--id", world.dead_ids()[1], "--json")
    assert (plan["messages"], plan["outOfOrder"]) == (1, [])


def test_a_standard_queue_gets_no_order_warning(tmp_path, monkeypatch):
    world = DlqWorld()
    world.dead(2)
    plan = Command(world, tmp_path, monkeypatch).run("redrive", "--id", world.dead_ids()[1], "--json")
    assert (plan["messages"], plan["outOfOrder"]) == (1, [])
