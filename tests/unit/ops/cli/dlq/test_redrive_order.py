"""Previews and reports warn if a redrive or a rerun changes the order of a FIFO group."""

from unittest.mock import Mock

import pytest

from tests.support.blocking_pipeline import BlockingPipeline
from tests.support.dlq_command import Command
from tests.support.dlq_world import DlqWorld, broken
from tests.support.harness import documents


@pytest.mark.parametrize("selected, ahead", [([2], [2]), ([0, 2], [2]), ([1, 2], [1, 2]), ([0, 1], [])])
def test_the_preview_and_the_report_list_messages_that_overtake_an_earlier_one(tmp_path, monkeypatch, selected, ahead):
    world = DlqWorld(fifo=True)
    world.dead(3)
    ids = world.dead_ids()
    command = Command(world, tmp_path, monkeypatch)
    arguments = ["redrive", *(f"--id={ids[index]}" for index in selected)]
    assert command.run(*arguments, "--json")["outOfOrder"] == [ids[index] for index in ahead]
    assert ("out of order" in " ".join(command.run(*arguments).split())) == bool(ahead)
    world.work_with()
    assert command.run(*arguments, "--go", "--json")["outOfOrder"] == [ids[index] for index in ahead]


def test_redrive_gives_no_order_warning_when_the_earlier_message_has_already_completed(tmp_path, monkeypatch):
    world = DlqWorld(fifo=True)
    first, _ = world.dead(2)
    world.clock.sleep(301)  # beyond the deduplication interval of SQS
    world.send(first.envelope, group="g-0")
    world.settle(lambda: world.consumer(documents))
    plan = Command(world, tmp_path, monkeypatch).run("redrive", "--id", world.dead_ids()[1], "--json")
    assert (plan["messages"], plan["outOfOrder"]) == (1, [])


@pytest.mark.parametrize("fifo", [True, False])
@pytest.mark.parametrize("go", [[], ["--go"]], ids=["preview", "go"])
def test_a_redrive_says_once_that_a_fifo_message_can_overwrite_later_events(tmp_path, monkeypatch, fifo, go):
    monkeypatch.setattr("claim_check_ops.operations.dlq.sending.WINDOW", 1)
    world = DlqWorld(fifo=fifo)
    world.dead(4, groups=4)
    world.work_with()
    command = Command(world, tmp_path, monkeypatch)
    assert command.run("redrive", "--limit=2", *go).count("overwrite") == fifo
    assert ["overwrite" in warning for warning in command.run("redrive", "--json", *go)["warnings"]] == [True] * fifo


def test_a_standard_queue_gets_no_order_warning(tmp_path, monkeypatch):
    world = DlqWorld()
    world.dead(2)
    plan = Command(world, tmp_path, monkeypatch).run("redrive", "--id", world.dead_ids()[1], "--json")
    assert (plan["messages"], plan["outOfOrder"]) == (1, [])


@pytest.mark.parametrize("name", ["redrive", "rerun"])
def test_a_report_names_the_group_in_which_an_event_failed_again(monkeypatch, name):
    pipeline = BlockingPipeline(monkeypatch)
    world = pipeline.world
    pipeline.settings = world.dlq().settings
    names = []
    for _ in range(3):
        names += [sent.envelope.message_id for sent in world.dead(2, groups=2)]
        world.clock.advance(1)

    def handle(message, _tx):
        if message.message_id == names[2]:
            raise RuntimeError

    world.work_with(handle, max_attempts=1)
    words = ["dlq", "redrive"] if name == "redrive" else ["inbox", "rerun", *(f"--id={one}" for one in names)]
    printed = pipeline.run(*words, "--go", code=1)
    assert "1 message may be out of order" in printed
    assert "Check 1 FIFO group: g-0." in printed


@pytest.mark.parametrize("name, overtakes", [("first", False), ("second", True)])
def test_a_rerun_reports_that_it_overtook_an_earlier_dead_letter(monkeypatch, name, overtakes):
    pipeline = BlockingPipeline(monkeypatch)
    world = pipeline.world
    pipeline.settings = world.dlq().settings
    for identity in ("first", "second"):
        world.die(world.send(world.envelope(identity=identity), group="g-0"))
        world.clock.advance(1)
    world.work_with()
    assert ("Check 1 FIFO group: g-0." in pipeline.run("inbox", "rerun", "--id", name, "--go")) == overtakes


def test_a_preview_warns_of_a_canary_that_has_moved_to_the_end(tmp_path, monkeypatch):
    world = DlqWorld(fifo=True)
    for _ in range(4):
        world.dead()
        world.clock.advance(1)
    assert "inbox rerun --id event-1 --tenant t-1" in world.redrive_with(broken, max_attempts=1).stopped
    assert Command(world, tmp_path, monkeypatch).run("redrive", "--json")["outOfOrder"] == world.dead_ids()[:3]


@pytest.mark.parametrize("fifo", [False, True])
def test_the_last_line_after_a_failed_canary_does_not_advise_losing_the_order(tmp_path, monkeypatch, fifo):
    world = DlqWorld(fifo=fifo)
    world.dead(2)
    world.work_with(broken, max_attempts=1)
    printed = " ".join(Command(world, tmp_path, monkeypatch).run("redrive", "--go", code=1).split())
    assert printed.endswith("or its group loses its order." if fifo else "run the same command again.")


def test_an_interrupted_wait_for_the_canary_does_not_advise_losing_the_order(tmp_path, monkeypatch):
    world = DlqWorld(fifo=True)
    world.dead(2)
    world.busy.meanwhile = Mock(side_effect=KeyboardInterrupt)
    printed = Command(world, tmp_path, monkeypatch).run("redrive", "--go", code=130)
    assert "only once the canary is completed" in " ".join(printed.split())
