"""Handlers that load numbers into the in-memory store, and their expected results."""

from collections import Counter

import pytest

from claim_check import Table
from claim_check.testing.faults import Crash

ROWS = Table("rows", partition_key="id")
TOTALS = Table("totals", partition_key="id")


def save(numbers, tx):
    for number in numbers:
        tx.put(ROWS, {"id": number})
    tx.update(TOTALS, {"id": "all"}, "ADD n :n", values={":n": sum(numbers)})


def loader(count, apply=save, size=None):
    return lambda _, tx: tx.load(range(1, count + 1), apply, size)


def slow(world, seconds):
    def apply(numbers, tx):
        world.clock.advance(seconds * len(numbers))
        save(numbers, tx)

    return apply


def failing_at(bad, error):
    def apply(numbers, tx):
        save(numbers, tx)
        if bad in numbers:
            raise error

    return apply


def assert_loaded(writes, count, *, times=1):
    assert Counter(one.key["id"] for one in writes if one.table == "rows") == dict.fromkeys(range(1, count + 1), times)
    assert sum(one.values.get(":n", 0) for one in writes if one.table == "totals") == times * sum(range(count + 1))


def interrupt(world, handler, *, commits):
    """Deliver once, to a process that crashes after the given number of commits."""
    world.faults.fail("complete", Crash(), when="after", skip=commits - 1)
    with pytest.raises(Crash):
        world.deliver(world.consumer(handler))
    world.pass_time()
