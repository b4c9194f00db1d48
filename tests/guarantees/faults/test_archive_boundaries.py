"""The archive job loses no message if it crashes, or loses a response, at any call.

The calls are recorded from a successful run. After each fault, every dead letter must be intact in the DLQ, the
archive, or both. Later runs must archive everything that's due, and a redrive must apply each event once.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import cache

import pytest

from claim_check.errors import ClaimCheckError, Unavailable
from claim_check.spec.wire_format import ATTRIBUTE_DEAD_LETTERED
from claim_check.testing.faults import Crash, When
from tests.support.archive_world import AFTER, DAY, REMAINING, ArchiveWorld, broken
from tests.support.harness import Sent, documents

WHENS: tuple[When, ...] = ("before", "after")
UNLIMITED = 1_000_000


class Story:
    """Dead letters that are due for archiving, one of which is already archived, and some that aren't due."""

    def __init__(self, *, fifo: bool) -> None:
        """Dead-letter them through the real consumer."""
        self.world = ArchiveWorld(fifo=fifo)
        self.due = self._dead_letter("due", 4)
        self.world.clock.advance(AFTER)
        self._archive_but_not_delete(self.world.dead()[0])
        self.young = self._dead_letter("young", 3)
        self.ids = self.world.everywhere()
        self.world.faults.clear()

    def _dead_letter(self, name: str, count: int) -> list[Sent]:
        sent = [
            self.world.send(self.world.envelope(identity=f"{name}-{number}"), group=f"g-{number % 2}")
            for number in range(count)
        ]
        self.world.settle(lambda: self.world.consumer(broken))
        return sent

    def _archive_but_not_delete(self, first: str) -> None:
        body = self.world.everywhere()[first].body
        self.world.queue.refuse_deletes[body] = 2
        self.world.faults.fail("archive_put", Unavailable("down"), skip=1, times=UNLIMITED)
        self.world.job(inbox=False).run(remaining_seconds=REMAINING)
        assert (self.world.archived(), len(self.world.dead())) == ([first], len(self.due))

    def run(self) -> None:
        """One run, to its end or its death."""
        with suppress(ClaimCheckError):
            self.world.job(inbox=False).run(remaining_seconds=REMAINING)

    def nothing_is_lost(self) -> None:
        found = self.world.everywhere()
        assert found.keys() == self.ids.keys()
        for identity, before in self.ids.items():
            now = found[identity]
            assert (now.body, now.group_id, now.sent_at) == (before.body, before.group_id, before.sent_at)
            assert now.attributes[ATTRIBUTE_DEAD_LETTERED] == before.attributes[ATTRIBUTE_DEAD_LETTERED]

    def end_well(self) -> None:
        """Later runs finish the work, and a redrive has each effect once."""
        world = self.world
        world.faults.clear()
        world.clock.advance(REMAINING + 10)  # what a dead process hid can be seen again
        world.job(inbox=False).run(remaining_seconds=REMAINING)
        self.nothing_is_lost()
        assert len(world.archived()) == len(self.due)
        assert len(world.receivable()) == len(world.dead()) == len(self.young)
        sent = world.redrive_all()
        assert len(sent) == len(self.ids), "a message in both places is sent back once"
        world.settle(lambda: world.consumer(documents))
        assert [world.effects(one) for one in (*self.due, *self.young)] == [1] * len(self.ids)
        assert world.dead() == []


@cache
def boundaries(*, fifo: bool) -> list[str]:
    """Calls of a run that passes."""
    story = Story(fifo=fifo)
    story.run()
    calls = list(story.world.faults.calls)
    story.end_well()
    assert {"receive_batch", "archive_put", "archive_read", "delete_batch", "change_visibility"} <= set(calls)
    return calls


CASES = [
    pytest.param(kind, index, when, id=f"{kind}-{index}-{name}-{when}")
    for kind in ("standard", "fifo")
    for index, name in enumerate(boundaries(fifo=kind == "fifo"))
    for when in WHENS
]


def _die(story: Story, index: int, when: When) -> None:
    """Dead is dead: from that call on nothing of the process has an effect."""
    story.world.faults.fail(None, Crash(), when=when, skip=index)
    story.world.faults.fail(None, Crash(), when="before", skip=index + 1, times=UNLIMITED)


def _lose_the_answer(story: Story, index: int, when: When) -> None:
    """The call fails, or its answer is lost; the process goes on. What never raises tells what it could not do."""
    name = boundaries(fifo=story.world.fifo)[index]
    if name in {"delete_batch", "change_visibility"}:
        if when == "before":
            story.world.queue.refuse_deletes |= {one.body: 2 for one in story.ids.values()}
        return
    story.world.faults.fail(None, Unavailable("no answer"), when=when, skip=index)


@pytest.mark.parametrize("kind, index, when", CASES)
@pytest.mark.parametrize("harm", [_die, _lose_the_answer], ids=["dies", "loses an answer"])
def test_archiving_loses_no_message_after_a_failure_at_any_call(
    harm: Callable[[Story, int, When], None], kind: str, index: int, when: When
) -> None:
    story = Story(fifo=kind == "fifo")
    harm(story, index, when)
    with suppress(Crash):
        story.run()
    story.nothing_is_lost()
    story.world.queue.refuse_deletes.clear()
    story.end_well()


def test_a_message_is_never_deleted_before_it_is_stored() -> None:
    story = Story(fifo=False)

    def look() -> None:
        stored = set(story.world.archived())
        assert {one for one in story.ids if one not in story.world.dead()} <= stored

    story.world.faults.on(None, look, when="after", times=UNLIMITED)
    story.world.faults.on(None, look, when="before", times=UNLIMITED)
    story.run()
    story.nothing_is_lost()


def test_fixture_has_messages_on_both_sides_of_the_archive_age() -> None:
    # Otherwise nothing would be due, and every test above would pass for nothing.
    story = Story(fifo=False)
    ages = [story.world.clock.now() - one.sent_at for one in story.ids.values()]
    assert sorted(age >= 12 * DAY for age in ages) == [False] * 3 + [True] * 4
