"""``claim-check dlq stop`` ends a redrive that another operator is running."""

from unittest.mock import Mock

import pytest

from claim_check.dead_letters.bucket import S3DeadLetterArchive
from claim_check_ops.operations.dlq.announcement import Running, stop_all
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from claim_check_ops.shell.text import operator
from tests.support.dlq_command import Command
from tests.support.dlq_world import DlqWorld


def test_another_operator_sees_and_stops_a_redrive(command: Command) -> None:
    world, seen = command.world, list[Running]()
    world.dead(30)
    world.described.tags = {"team": "shop", "claim-check:redrive:killed": "ann@host sent=3 at=1"}
    assert command.run("stop") == "No redrive is running.\n"
    world.busy.meanwhile = lambda: seen.extend(stop_all(world.dlq()))
    report = command.run("redrive", "--go", "--no-canary", "--rate", "1", "--json", code=1)
    assert {(one.run, one.operator) for one in seen} == {(report["run"], operator())}
    assert report["stopped"] == f"requested by {operator()}"
    assert len(world.dead_ids()) == 30 - len(report["moved"]) > 25
    assert world.described.tags == {"team": "shop"}


@pytest.mark.parametrize("by_id", [False, True])
def test_a_redrive_is_stopped_during_a_long_read_of_a_fifo_archive(tmp_path, monkeypatch, by_id):
    world = DlqWorld(fifo=True)
    for number in range(20):
        world.moved_by_sqs(sent := world.send(group=f"g-{number}"))
    stored = world.archive_all()
    world.archive = DeadLetterQueue.of(world.dlq().settings, archive_bucket="archive", clients=Mock()).archive
    read = []

    def read_slowly(_archive, listed):
        for message in stored._read_all(listed):
            world.clock.sleep(60)
            read.append(message)
            if len(read) == 10:
                assert stop_all(world.dlq())
            yield message

    monkeypatch.setattr(S3DeadLetterArchive, "_listed", lambda *_: ([key] for key in sorted(stored.objects)))
    monkeypatch.setattr(S3DeadLetterArchive, "_read_all", read_slowly)
    options = ["--id", sent.envelope.message_id] if by_id else []
    report = Command(world, tmp_path, monkeypatch).run("redrive", "--go", "--json", *options, code=1)
    assert (report["stopped"], report["moved"], len(read)) == (f"requested by {operator()}", [], 10)


def test_a_redrive_is_stopped_while_it_searches_a_standard_queue_for_an_id(command, monkeypatch):
    world = command.world
    for _ in range(3):
        world.moved_by_sqs(sent := world.send())
    decode = DeadLetterQueue._decode

    def decode_slowly(*arguments):
        world.clock.sleep(10)
        stop_all(world.dlq())
        return decode(*arguments)

    monkeypatch.setattr("claim_check_ops.operations.dlq.queue.WINDOW", 1)
    monkeypatch.setattr(DeadLetterQueue, "_decode", decode_slowly)
    report = command.run("redrive", "--go", "--json", "--id", sent.envelope.message_id, code=1)
    assert (report["stopped"], report["moved"], world.described.tags) == (f"requested by {operator()}", [], {})
