"""A DynamoDB relay releases a FIFO group that it can't continue, so that the group doesn't wait for its lease."""

import random

import pytest

from claim_check.errors import Unavailable
from claim_check.outbox.rows import WRITE_RETRY
from tests.support.outbox_world import OutboxWorld

CONFLICT = Unavailable("TransactionConflict")


@pytest.fixture
def world():
    world = OutboxWorld(fifo=True)
    for name in "abc":
        world.stage(name, group="g")
    world.faults.clear()
    return world


def owner(world):
    (group,) = world.table.groups.values()
    return group.owner


def hide_from_reads(world, monkeypatch, is_hidden):
    read = world.table.rows
    monkeypatch.setattr(world.table, "rows", lambda keys, *_: read([key for key in keys if not is_hidden(key)]))


@pytest.mark.parametrize("call", ["settle_head", "release_group"])
def test_a_group_is_released_after_repeated_conflicts(world, call):
    world.faults.fail(call, CONFLICT, times=WRITE_RETRY.attempts)
    world.deliver()
    assert owner(world) is None
    world.deliver()
    assert world.sent() == ["a", "b", "c"]


def test_the_relay_does_not_wait_for_a_table_that_timed_out(world):
    world.faults.on("settle_head", lambda: world.clock.advance(20))
    world.faults.fail("settle_head", Unavailable("timed out"))
    world.deliver()
    assert world.faults.calls[-1] == "settle_head"


def test_a_failed_release_does_not_stop_other_groups(world):
    world.stage("other", group="h")
    for call in ("settle_head", "release_group"):
        world.faults.fail(call, CONFLICT, times=WRITE_RETRY.attempts)
    world.deliver()
    assert world.row("other").state == "SENT"


def test_each_row_that_a_read_missed_is_read_again(world, monkeypatch):
    visible_after_drops = {world.key("b"): 1, world.key("c"): 2}
    hide_from_reads(world, monkeypatch, lambda key: world.faults.count("drop_head") < visible_after_drops.get(key, 0))
    world.deliver()
    assert (world.sent(), owner(world)) == (["a", "b", "c"], None)


def test_a_group_is_released_if_a_row_is_missed_twice(world, monkeypatch):
    hide_from_reads(world, monkeypatch, lambda key: key == world.key("b"))
    world.deliver()
    assert (world.sent(), owner(world), world.faults.count("drop_head")) == (["a"], None, 2)


def test_a_group_is_released_if_its_row_is_erased_during_the_send(world):
    world.faults.on("send_batch", lambda: world.table.delete(world.key("a")))
    world.deliver()
    assert owner(world) is None


def test_a_group_keeps_up_with_an_application_that_conflicts_with_the_relay(world):
    chance = random.Random(1)

    def conflict_often():
        if chance.random() < 0.6:
            raise CONFLICT

    world.faults.on("settle_head", conflict_often, times=10_000)
    for number in range(200):
        world.stage(str(number), group="g")
        world.clock.advance(0.1)
        world.deliver()
        assert world.states().count("PENDING") <= 4
    world.deliver()
    assert world.sent() == world.ordered()
