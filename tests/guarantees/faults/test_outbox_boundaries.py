"""An outbox publishes exactly the committed events if staging, relaying, sweeping, or releasing crashes at any call.

The calls are recorded from a successful run, and a crash is tried before and after each one.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass

import pytest

from claim_check.errors import AlreadyStaged, Unavailable
from claim_check.outbox.failed import FailedRows
from claim_check.testing.faults import Crash, When
from tests.support.outbox_chain import LONG_ENOUGH, Chain, settle
from tests.support.outbox_world import (
    BUCKET,
    DESTINATION,
    EVENT_TYPE,
    OutboxWorld,
    relay_settings,
)

CONTENT = b"x" * 1000
COMMON = {"content": CONTENT, "content_type": "text/plain"}
DELAY = 2 * LONG_ENOUGH


@dataclass(frozen=True)
class Step:
    """The operation that crashes, and the kind of outbox that it runs on.

    Attributes:
        name: For the test's id.
        fifo: Kind of queue.
        prepare: What happened before.
        act: What the process does.
    """

    name: str
    fifo: bool
    prepare: Callable[[OutboxWorld], object]
    act: Callable[[OutboxWorld], object]


def stage_two(world: OutboxWorld) -> None:
    """Two orders, the later one of the same group."""
    for identity in ("o-1", "o-2"):
        world.stage(identity, group="g" if world.fifo else None, **COMMON)  # type: ignore[arg-type]  # fields of Event


def delay_two(world: OutboxWorld) -> None:
    """The same orders, both due at the same later time."""
    for identity in ("o-1", "o-2"):
        world.stage(identity, group="g" if world.fifo else None, deliver_at=world.after(DELAY), **COMMON)


def due(world: OutboxWorld) -> None:
    """Two delayed orders whose time has come."""
    delay_two(world)
    world.clock.advance(DELAY)


def nothing(_: OutboxWorld) -> None:
    """Nothing happened before."""


def late(world: OutboxWorld) -> None:
    """Two orders that the stream has missed."""
    stage_two(world)
    world.clock.advance(30)


def sweep(world: OutboxWorld) -> object:
    return world.sweep()


def deliver(world: OutboxWorld) -> object:
    return world.deliver()


STEPS = [
    Step(f"{name}-{'fifo' if fifo else 'standard'}", fifo, prepare, act)
    for fifo in (False, True)
    for name, prepare, act in (
        ("stage", nothing, stage_two),
        ("relay", stage_two, deliver),
        ("sweep", late, sweep),
        ("delay", nothing, delay_two),
        ("release", due, sweep),
    )
]


def boundaries() -> Iterator[object]:
    """Every call of every step, before and after it took effect."""
    for step in STEPS:
        world = OutboxWorld(fifo=step.fifo)
        step.prepare(world)
        world.faults.clear()
        step.act(world)
        for index, call in enumerate(world.faults.calls):
            for when in ("before", "after"):
                yield pytest.param(step, index, when, id=f"{step.name}-{when}-{index}-{call}")


@pytest.mark.parametrize("step, index, when", list(boundaries()))
def test_crash_at_any_call_neither_loses_events_nor_sends_uncommitted_ones(step: Step, index: int, when: When) -> None:
    world = OutboxWorld(fifo=step.fifo)
    step.prepare(world)
    world.faults.clear()
    world.faults.crash_at(index, when)
    with pytest.raises(Crash):
        step.act(world)
    world.faults.clear()

    settle(world)
    committed = world.ordered()
    assert len(committed) == len(set(committed))
    assert sorted(set(world.sent())) == sorted(committed)  # all that was committed, and nothing else
    assert list(dict.fromkeys(world.sent())) == committed or not step.fifo  # first deliveries in the order of commits
    assert set(world.states()) <= {"SENT"}

    again(world)
    settle(world)
    assert world.ordered() == ["o-1", "o-2"]
    assert sorted(set(world.sent())) == ["o-1", "o-2"]


def again(world: OutboxWorld) -> None:
    """The application repeats what it does not know to be done: that is safe, and says what was done."""
    for identity in ("o-1", "o-2"):
        try:
            world.stage(identity, group="g" if world.fifo else None, **COMMON)  # type: ignore[arg-type]  # fields of Event
        except AlreadyStaged:
            assert identity in world.ordered()


def test_crash_scenarios_cover_every_kind_of_outbox_call() -> None:
    calls = {str(one.id).rpartition("-")[2] for one in boundaries()}  # type: ignore[attr-defined]
    wanted = {"put_if_absent", "commit", "rows", "lease_row", "lease_group", "send_batch", "settle_row", "settle_head"}
    assert wanted | {"release_group", "open_rows", "due_rows", "replace_scheduled"} <= calls


# --- Releasing delayed events ---------------------------------------------------------------------------------------

DELAYED = [f"o-{number}" for number in range(11)]
"""More than one transaction releases."""


def with_due_events(fifo: bool) -> OutboxWorld:
    """An outbox whose `DELAYED` events are due, and which has another that isn't."""
    world = OutboxWorld(fifo=fifo)
    group = "g" if fifo else None
    world.stage("later", group=group, deliver_at=world.after(86_400))
    for identity in DELAYED:
        world.stage(identity, group=group, deliver_at=world.after(DELAY))
    world.clock.advance(DELAY)
    world.faults.clear()
    return world


def release_boundaries() -> Iterator[object]:
    """The calls of a sweep, except for the repetitions that later rows add."""
    for fifo in (False, True):
        world = with_due_events(fifo)
        world.sweep()
        for call in dict.fromkeys(world.faults.calls):
            for skip in range(min(2, world.faults.count(call))):
                for when in ("before", "after"):
                    yield pytest.param(
                        fifo, call, skip, when, id=f"{'fifo' if fifo else 'standard'}-{when}-{call}-{skip}"
                    )


each_release_boundary = pytest.mark.parametrize("fifo, call, skip, when", list(release_boundaries()))


def finish(world: OutboxWorld) -> list[str]:
    """Sweep until every lease has expired, and return the events in the order in which they first arrived."""
    world.faults.clear()
    for _ in range(3):
        world.clock.advance(LONG_ENOUGH)
        world.sweep()
    assert world.row("later").state == "SCHEDULED"
    arrived = list(dict.fromkeys(world.sent()))
    return arrived if world.fifo else sorted(arrived, key=DELAYED.index)


@each_release_boundary
def test_a_second_sweep_at_any_call_sends_each_delayed_event_once_and_in_order(fifo, call, skip, when) -> None:
    world = with_due_events(fifo)
    world.faults.on(call, world.sweep, when=when, skip=skip)
    world.sweep()
    assert finish(world) == DELAYED
    assert len(world.sent()) == len(DELAYED)


@each_release_boundary
@pytest.mark.parametrize("times", [1, 6], ids=["retried", "given up"])
def test_an_outage_at_any_call_neither_loses_nor_reorders_delayed_events(fifo, call, skip, when, times) -> None:
    world = with_due_events(fifo)
    world.faults.fail(call, Unavailable("no answer"), when=when, skip=skip, times=times)
    with suppress(Unavailable):
        world.sweep()
    assert finish(world) == DELAYED


@each_release_boundary
def test_a_delayed_event_that_is_discarded_at_any_call_is_sent_only_if_that_failed(fifo, call, skip, when) -> None:
    world = with_due_events(fifo)
    operator = FailedRows(world.table, world.objects, relay_settings({}), runtime=world.runtime())
    decided = []
    world.faults.on(call, lambda: decided.append(operator.discard(world.key("o-1"))), when=when, skip=skip)
    world.sweep()
    (outcome,) = decided
    assert finish(world) == [name for name in DELAYED if (name, outcome) != ("o-1", "discarded")]


# --- In a consumer's transaction ------------------------------------------------------------------------------------


def chain_boundaries() -> Iterator[object]:
    chain = Chain()
    chain.source.send(chain.source.envelope(b"an order", identity="o-1"))
    chain.source.faults.clear()
    chain.deliver()
    for index, call in enumerate(chain.source.faults.calls):
        for when in ("before", "after"):
            yield pytest.param(index, when, id=f"{when}-{index}-{call}")


@pytest.mark.parametrize("index, when", list(chain_boundaries()))
def test_crashed_consumer_commits_its_writes_and_outbox_event_once(index: int, when: When) -> None:
    chain = Chain()
    chain.source.send(chain.source.envelope(b"an order", identity="o-1"))
    chain.source.faults.clear()
    chain.source.faults.crash_at(index, when)
    with pytest.raises(Crash):
        chain.deliver()
    chain.source.faults.clear()
    chain.source.settle(lambda: chain.source.consumer(chain.handle))
    settle(chain.target)
    assert chain.target.ordered() == ["o-1"]
    assert chain.target.sent() == ["o-1"]
    assert (chain.target.row("o-1").destination, chain.target.row("o-1").event_type) == (DESTINATION, EVENT_TYPE)
    assert chain.target.row("o-1").payload_bucket == BUCKET
