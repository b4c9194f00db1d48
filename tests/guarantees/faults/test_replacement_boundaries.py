"""``dlq replace`` stays correct if it crashes, loses a response, or races with another operator at any call."""

from contextlib import suppress

import pytest

from claim_check.errors import ClaimCheckError, Unavailable
from claim_check.testing.faults import Crash
from tests.support.crash_points import UNLIMITED
from tests.support.effort import sampled
from tests.support.replacements import CORRECTED, COUNT, ROWS, ReplacementWorld, csv_file

OTHER = csv_file(row6=2, row9=2)
MEANWHILE = ["nothing", "a redrive", "a duplicate", "a move by SQS"]

pytestmark = pytest.mark.parametrize("fifo", [False, True], ids=["standard", "fifo"])


def failed(folder, fifo):
    world = ReplacementWorld(folder, fifo=fifo)
    sent = world.fail()
    world.faults.clear()
    return world, sent


def calls(folder, fifo):
    world, _ = failed(folder, fifo)
    world.replace(CORRECTED, settle_seconds=0)
    assert {"replace", "put_if_absent", "send_batch", "delete_batch"} <= set(world.faults.calls)
    return list(enumerate(world.faults.calls))


def share_of(numbered, turn, *, turns):
    """All calls, or a sample of them. The samples of so many consecutive turns have every call."""
    first = turn % turns
    return sampled(numbered[first:] + numbered[:first], every=turns)


def finish(world, content):
    """Repeat the command while a message is left. Each row is then loaded once, all from one file."""
    world.faults.clear()
    world.clock.advance(600)
    world.work()
    if world.dead_ids():
        with suppress(ClaimCheckError):  # the other file has won
            world.replace(content)
        world.redriver().run()
    assert world.dead_ids() == []
    world.assert_loaded()
    amounts = {item["id"]: item["amount"] for item in world.table.items(ROWS.name)}
    assert amounts[6] == amounts[COUNT]
    return amounts[6]


@pytest.mark.parametrize("when", ["before", "after"])
@pytest.mark.parametrize("meanwhile", MEANWHILE)
def test_replace_can_be_repeated_after_a_crash(tmp_path, fifo, when, meanwhile):
    turn = MEANWHILE.index(meanwhile) + 2 * (when == "after") + fifo
    for index, _ in share_of(calls(tmp_path, fifo), turn, turns=len(MEANWHILE)):
        world, sent = failed(tmp_path, fifo)
        world.faults.fail(None, Crash(), when=when, skip=index)
        world.faults.fail(None, Crash(), skip=index + 1, times=UNLIMITED)
        with pytest.raises(Crash):
            world.replace(CORRECTED, settle_seconds=0)
        world.faults.clear()
        world.clock.advance(600)
        if meanwhile == "a redrive":
            world.redriver().run()
        elif meanwhile == "a duplicate":
            world.send(sent.envelope)
        elif meanwhile == "a move by SQS":
            world.redrive()
        finish(world, CORRECTED)


@pytest.mark.parametrize("when", ["before", "after"])
def test_replace_can_be_repeated_after_a_lost_response(tmp_path, fifo, when):
    for index, name in calls(tmp_path, fifo):
        if name in {"change_visibility", "delete_batch"}:  # they return what was refused, and never raise
            continue
        world, _ = failed(tmp_path, fifo)
        world.faults.fail(None, Unavailable("no answer"), when=when, skip=index)
        with suppress(ClaimCheckError):
            world.replace(CORRECTED, settle_seconds=0)
        finish(world, CORRECTED)


@pytest.mark.parametrize("content", [CORRECTED, OTHER], ids=["equal", "different"])
@pytest.mark.parametrize("settle_seconds", [0, 5], ids=["slow consumer", "quick consumer"])
def test_only_one_of_two_concurrent_replacements_wins(tmp_path, fifo, content, settle_seconds):
    turn = (content == OTHER) + bool(settle_seconds) + fifo
    for index, _ in share_of(calls(tmp_path, fifo), turn, turns=2):
        world, _ = failed(tmp_path, fifo)
        winners = set()

        def run(content, name, seconds, world=world, winners=winners):
            with suppress(ClaimCheckError):
                if world.replace(content, name, settle_seconds=seconds).outcome == "completed":
                    winners.add(2 if content == OTHER else 1)

        world.faults.on(None, lambda run=run: run(content, "other.csv", settle_seconds), skip=index)
        run(CORRECTED, "new.csv", 5)
        assert winners <= {finish(world, CORRECTED)}
