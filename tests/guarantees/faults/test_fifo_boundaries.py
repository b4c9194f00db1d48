"""No FIFO group loses its order if a consumer or producer crashes at any call, even during recovery.

The method is that of ``test_crash_boundaries.py``. In the end, each group's events must have taken effect once and in
the order sent, except for those that were dead-lettered.
"""

import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache
from itertools import product
from typing import Any, get_args

import pytest

from claim_check.dynamodb.transaction import Transaction
from claim_check.errors import (
    ErrorCode,
    InvalidEnvelope,
    PublishError,
    Unavailable,
)
from claim_check.handler.message import Message
from claim_check.messages.envelope_codec import decode
from claim_check.messages.event import Event
from claim_check.publish.producer import Producer
from claim_check.publish.sender import Unpublished
from claim_check.testing.faults import Crash, When
from tests.support.effort import boundaries_of, effort, sampled
from tests.support.fifo_producer import QUEUE_SECONDS, producer
from tests.support.handler_errors import Unreadable
from tests.support.harness import EVENT_TYPE, TENANT, Fakes, documents

UNLIMITED = 1_000_000
MAX_ATTEMPTS = 5
"""More than a message can lose to two deaths, and to failing once."""
ROUNDS = 80
BLOCKED_ROUNDS = effort(20, sample=MAX_ATTEMPTS)
"""Poison that blocks is mended after the round with this number, counted from 0."""
SILENT = {"change_visibility"}
"""Calls that answer with what was refused, and never fail."""


@dataclass
class Path:
    """A scenario's setup and expected result.

    Attributes:
        groups: Names of the messages of each group, in the order sent; those that name no identity are dead-lettered.
        dead_lettered: Reasons that each dead-lettered message may have, by its SQS message id.
        blocks: Whether poison blocks; its cause is fixed once the rest is done.
        publish: What the producer does first; repeated until it succeeds.
    """

    groups: dict[str, list[str]]
    dead_lettered: dict[str, set[str]] = field(default_factory=dict)
    blocks: bool = False
    publish: Callable[[Producer], object] = lambda _: None


# --- Paths of the consumer --------------------------------------------------------------------------------------------


def sent(world: Fakes, group: str, *names: str) -> dict[str, str]:
    """Send messages to a group, every other one with its payload inside; SQS's id of each by its name."""
    return {
        name: world.send(
            world.envelope(f'{{"of":"{name}"}}'.encode(), identity=name, inline=number % 2 == 0), group=group
        ).sqs_message_id
        for number, name in enumerate(names)
    }


def two_groups(world: Fakes) -> Path:
    sent(world, "g-1", "a", "b", "c")
    sent(world, "g-2", "x", "y")
    return Path({"g-1": ["a", "b", "c"], "g-2": ["x", "y"]})


def head_fails_once(world: Fakes) -> Path:
    """The group comes back as one."""
    sent(world, "g-1", "once", "b", "c")
    sent(world, "g-2", "x")
    return Path({"g-1": ["once", "b", "c"], "g-2": ["x"]})


def head_fails_always(world: Fakes) -> Path:
    """It is dead-lettered after its attempts; its followers have lost none."""
    ids = sent(world, "g-1", "fails", "b", "c")
    return Path(
        {"g-1": ["b", "c"]}, dead_lettered={ids["fails"]: {ErrorCode.HANDLER_FAILED, ErrorCode.HANDLER_CRASHED}}
    )


def poison_in_the_middle(world: Fakes) -> Path:
    ids = sent(world, "g-1", "a", "poison", "c")
    sent(world, "g-2", "x")
    return Path(
        {"g-1": ["a", "c"], "g-2": ["x"]}, dead_lettered={ids["poison"]: {"Unreadable", ErrorCode.HANDLER_CRASHED}}
    )


def no_envelope_at_the_head(world: Fakes) -> Path:
    """It is dead-lettered under a row of its own."""
    bad = world.send_body("{", group="g-1")
    sent(world, "g-1", "b")
    return Path({"g-1": ["b"]}, dead_lettered={bad: {ErrorCode.INVALID_ENVELOPE}})


def duplicate_in_the_group(world: Fakes) -> Path:
    """The same event again, minutes later, behind another one."""
    first = world.send(world.envelope(identity="a"), group="g-1")
    sent(world, "g-1", "b")
    world.send(first.envelope, group="g-1")
    sent(world, "g-1", "c")
    return Path({"g-1": ["a", "b", "c"]})


def crashing_in_the_middle(world: Fakes) -> Path:
    """It runs at the end, alone, and what follows it behind it."""
    sent(world, "g-1", "a")
    crashing = world.send(world.envelope(identity="b"), group="g-1")
    sent(world, "g-1", "c")
    sent(world, "g-2", "x")
    world.seed_row(crashing, "IN_PROGRESS", lease_until=world.clock.now())
    return Path({"g-1": ["a", "b", "c"], "g-2": ["x"]})


def poison_that_blocks(world: Fakes) -> Path:
    """Its group waits until the cause is fixed; the other one does not."""
    sent(world, "g-1", "a", "poison", "c")
    sent(world, "g-2", "x", "y")
    return Path({"g-1": ["a", "poison", "c"], "g-2": ["x", "y"]}, blocks=True)


def dead_lettering_left_where_poison_blocks(world: Fakes) -> Path:
    """A deployment turned dead-letter into block."""
    left = world.send(world.envelope(identity="a"), group="g-1")
    sent(world, "g-1", "b")
    world.seed_row(left, "DEAD_LETTERING", attempts=0, attempts_spent=3, last_code="Unreadable")
    return Path({"g-1": ["a", "b"]}, blocks=True)


# --- Paths of the producer --------------------------------------------------------------------------------------------


def event(name: str, group: str) -> Event:
    """An event; every other one travels as a claim."""
    inline = int(name[-1]) % 2 == 0
    return Event(
        tenant_id=TENANT,
        event_type=EVENT_TYPE,
        payload=f'{{"of":"{name}"}}'.encode(),
        content_type="application/json" if inline else "application/octet-stream",
        message_id=name,
        group_id=group,
    )


def published(groups: dict[str, list[str]], publish: Callable[[Producer, Sequence[Event]], None]) -> Path:
    """Publish events, taking turns between the groups."""
    longest = max(map(len, groups.values()))
    events = [
        event(names[place], group) for place in range(longest) for group, names in groups.items() if place < len(names)
    ]
    return Path(groups, publish=lambda publisher: publish(publisher, events))


def one_by_one(publisher: Producer, events: Sequence[Event]) -> None:
    """Publish each with a call of its own."""
    for one in events:
        publisher.publish(one)


def in_one_batch(publisher: Producer, events: Sequence[Event]) -> None:
    """Publish them together; what was not published is told."""
    assert not [one for one in publisher.publish_batch(events) if isinstance(one, Unpublished)]


def publish_one_by_one(_: Fakes) -> Path:
    return published({"g-1": ["a0", "a1", "a2"], "g-2": ["x0"]}, one_by_one)


def publish_a_batch(_: Fakes) -> Path:
    """Two groups in calls that hold each of them once."""
    return published({"g-1": ["a0", "a1", "a2"], "g-2": ["x0", "x1"]}, in_one_batch)


def publish_through_a_refusal(world: Fakes) -> Path:
    """The queue takes a call only when it is repeated."""
    world.faults.fail("send_batch", Unavailable("throttled"), skip=1)
    return published({"g-1": ["a0", "a1"], "g-2": ["x0", "x1"]}, in_one_batch)


def publish_twice(_: Fakes) -> Path:
    """A producer that never saw its own success."""

    def twice(publisher: Producer, events: Sequence[Event]) -> None:
        one_by_one(publisher, events)
        one_by_one(publisher, events)

    return published({"g-1": ["a0", "a1"], "g-2": ["x0"]}, twice)


PATHS: dict[str, Callable[[Fakes], Path]] = {
    path.__name__: path
    for path in (
        two_groups,
        head_fails_once,
        head_fails_always,
        poison_in_the_middle,
        no_envelope_at_the_head,
        duplicate_in_the_group,
        crashing_in_the_middle,
        poison_that_blocks,
        dead_lettering_left_where_poison_blocks,
        publish_one_by_one,
        publish_a_batch,
        publish_through_a_refusal,
        publish_twice,
    )
}


# --- Running a path, and what must hold -------------------------------------------------------------------------------


@dataclass
class Run:
    """One run of a scenario.

    Attributes:
        world: Its world.
        path: The path.
        deaths: Processes that died.
        dies_again: Calls after which the process dies that takes the place of the first dead one.
        mended: Whether the cause of all poison was mended.
    """

    world: Fakes
    path: Path
    deaths: int = 0
    dies_again: int | None = None
    mended: bool = False

    def until_quiet(self) -> None:
        """Publish until it succeeds, then deliver until the source queue is empty: a new process each time."""
        while not self._survives(lambda: self.path.publish(producer(self.world))):
            pass
        for number in range(ROUNDS):
            if not self.world.queued():
                return
            self.mended = self.path.blocks and number > BLOCKED_ROUNDS
            self._pass_time()
            self._survives(self._deliver)
        assert not self.world.queued(), "never quiet"

    def _pass_time(self) -> None:
        """Until the next hidden message comes back: one that a dead process had done may hold up its group."""
        now = self.world.clock.now()
        waits = [one.visible_at - now for one in self.world.queued()]
        self.world.clock.advance(min((wait for wait in waits if wait > 0), default=0.0))

    def _deliver(self) -> None:
        blocks = self.path.blocks
        consumer = self.world.consumer(
            self.handle,
            dead_letter=not blocks,
            max_attempts=UNLIMITED if blocks else MAX_ATTEMPTS,
            visibility_seconds=QUEUE_SECONDS,
        )
        shorten_before_the_gates(consumer)
        self.world.deliver(consumer)

    def handle(self, message: Message, tx: Transaction) -> None:
        if message.message_id == "poison" and not self.mended:
            raise Unreadable
        if message.message_id == "fails" or (message.message_id == "once" and message.attempt == 1):
            raise RuntimeError
        documents(message, tx)

    def _survives(self, process: Callable[[], object]) -> bool:
        try:
            process()
        except Crash:
            self.deaths += 1
            self.world.faults._plans.clear()
            if self.dies_again is not None:
                self.die_at(self.dies_again, "after")
                self.dies_again = None
            return False
        except PublishError:  # publishing the same event again is safe
            return False
        return True

    def die_at(self, index: int, when: When) -> None:
        """Dead is dead: from that call on nothing of the process has an effect."""
        self.world.faults.fail(None, Crash(), when=when, skip=index)
        self.world.faults.fail(None, Crash(), when="before", skip=index + 1, times=UNLIMITED)

    def check(self) -> None:
        world, path = self.world, self.path
        applied = [write.key["pk"].partition("#")[2] for write in world.table.applied]
        for names in path.groups.values():
            assert [name for name in applied if name in names] == names, "in the order sent, each exactly once"
        assert len(applied) == sum(map(len, path.groups.values())), "and nothing else"
        copies = [sqs_message_id for sqs_message_id, _ in world.dead_lettered()]
        assert set(copies) == set(path.dead_lettered), "dead-lettered is what should be, nothing else"
        assert len(copies) <= len(path.dead_lettered) + self.deaths, "one more copy for each death at most"
        assert all(code in path.dead_lettered[sqs_message_id] for sqs_message_id, code in world.dead_lettered())
        for copy in world.queue.messages(world.dlq_url):
            assert copy.message.group_id == "g-1", "a copy keeps its group"
            with suppress(InvalidEnvelope):
                assert decode(copy.message.body).message_id not in applied
        assert {row.state for row in world.table.rows.values()} <= {"COMPLETED", "DEAD_LETTERED"}, (
            "nothing is left open"
        )


def shorten_before_the_gates(consumer: Any) -> None:
    """Boundaries are found by their indexes, so the call that runs beside the handlers needs a fixed place."""
    shorten, run_group = consumer._visibility.shorten, consumer._runner._work_through
    returned = threading.Event()

    def shorten_first(*arguments: object) -> None:
        try:
            shorten(*arguments)
        finally:
            returned.set()

    def run_afterwards(*arguments: object, **options: object) -> object:
        assert returned.wait(10)
        return run_group(*arguments, **options)

    consumer._visibility.shorten, consumer._runner._work_through = shorten_first, run_afterwards


def start(path: str) -> Run:
    """A path in a world without a past."""
    world = Fakes(fifo=True)
    world.queue.create(world.queue_url, visibility_timeout=QUEUE_SECONDS)
    return Run(world, PATHS[path](world))


@cache
def boundaries(path: str) -> tuple[str, ...]:
    """The calls of a passing run, in order."""
    run = start(path)
    run.until_quiet()
    run.check()
    assert run.deaths == 0
    return tuple(run.world.faults.calls)


def checked(run: Run, note: str) -> None:
    try:
        run.until_quiet()
        run.check()
    except AssertionError as error:
        error.add_note(note)
        raise


@pytest.mark.parametrize("when", get_args(When))
@pytest.mark.parametrize("path", PATHS)
def test_fifo_processing_recovers_from_a_crash_at_any_call(path: str, when: When) -> None:
    for index, name in boundaries_of(boundaries(path)):
        run = start(path)
        run.die_at(index, when)
        checked(run, f"died {when} call {index}, {name}, of {path}: {boundaries(path)}")
        assert run.deaths == 1, "a boundary that was not reached was not tested"


@pytest.mark.parametrize("path", PATHS)
def test_fifo_processing_recovers_from_a_second_crash_during_recovery(path: str) -> None:
    deaths = list(product(boundaries_of(boundaries(path), every=8), range(3)))
    for (index, name), again in sampled(deaths, every=2):
        run = start(path)
        run.dies_again = again
        run.die_at(index, "after")
        checked(run, f"died after call {index}, {name}, of {path}, and again {again} calls later")


@pytest.mark.parametrize("when", get_args(When))
@pytest.mark.parametrize("path", PATHS)
def test_fifo_processing_recovers_from_an_outage_at_any_call(path: str, when: When) -> None:
    """The process lives on, and does not know whether the call took effect."""
    for index, name in boundaries_of(boundaries(path)):
        if name in SILENT:
            continue
        run = start(path)
        run.world.faults.fail(None, Unavailable("no answer"), when=when, skip=index)
        checked(run, f"no answer {when} call {index}, {name}, of {path}: {boundaries(path)}")


def test_crash_scenarios_cover_every_external_call() -> None:
    recorded = {path: boundaries(path) for path in PATHS}
    every = {"put_if_absent", "head", "send_batch", "change_visibility", "take", "open", "read", "replace", "complete"}
    assert {name for calls in recorded.values() for name in calls} == every
