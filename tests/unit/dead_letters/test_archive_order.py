"""The archive keeps a FIFO group's order, whatever SQS's own move does to a message's number and retention."""

import random
from dataclasses import replace

import pytest

from claim_check.errors import Unavailable
from claim_check.messages.delivery import OutgoingMessage, queue_name
from tests.support.archive_world import AFTER, DAY, REMAINING, ArchiveWorld

pytestmark = pytest.mark.partly_slow(keep_every=7)

RETENTION = 14 * DAY


class Dlq:
    """A FIFO DLQ whose messages expire. A message that SQS moves here keeps the time that it was first sent."""

    def __init__(self, *, renews_number, renews_retention):
        self.world = ArchiveWorld(fifo=True)
        self.messages = self.world.queue._queue(self.world.dlq_url).messages
        self.renews_number = renews_number
        self.renews_retention = renews_retention
        self.expires_at = {}
        self.failing = set()
        self.keep = 30 * DAY
        self._put_at_once = self.world.archive.put
        self.world.archive.put = self._put

    def _put(self, message):
        self.world.clock.advance(0.01)
        if message.delivery.body in self.failing:
            raise Unavailable("S3 is down")
        return self._put_at_once(message)

    def dead_letter(self, body, group="g"):
        self.world.bury(body, group=group)
        self._stamp(numbered_at=self.world.clock.now(), retained_from=self.world.clock.now())

    def move(self, body, group="g", *, age):
        queues = self.world.queue
        now = self.world.clock.now()
        source = queues._queue(self.world.queue_url)
        queues._send(source, OutgoingMessage(body=body, attributes={}, group_id=group, deduplication_id=body))
        source.messages[0].sent_at = now - age
        queues._move(source, source.messages[0], self.world.dlq_url)
        self._stamp(
            numbered_at=now if self.renews_number else now - age,
            retained_from=now if self.renews_retention else now - age,
        )

    def _stamp(self, *, numbered_at, retained_from):
        """Number the newest message by the clock, so that a kept number agrees with its kept time."""
        newest = self.messages[-1]
        newest.sequence_number = str(round(numbered_at * 1000))
        self.expires_at[newest.sqs_message_id] = retained_from + RETENTION
        self.world.clock.advance(1)

    def pass_days(self, days):
        for _ in range(days):
            self.world.clock.advance(DAY)
            now = self.world.clock.now()
            self.messages[:] = [one for one in self.messages if self.expires_at[one.sqs_message_id] > now]
            job = self.world.job()
            job._retentions = replace(job._retentions, dlq=RETENTION, archive=self.keep)
            self.report = job.run(remaining_seconds=REMAINING)

    def archived(self):
        return [one.delivery.body for one in self.world.archive.messages(queue_name(self.world.dlq_url))]

    def redrive_order(self):
        return self.archived() + [one.message.body for one in self.messages]


@pytest.fixture(params=["nothing", "number", "retention", "number and retention"], ids="a move renews {}".format)
def dlq(request):
    return Dlq(renews_number="number" in request.param, renews_retention="retention" in request.param)


def test_a_moved_message_takes_the_earlier_ones_of_its_group_along(dlq):
    dlq.dead_letter("other", group="another")
    dlq.dead_letter("a")
    dlq.move("b", age=3 * DAY)
    dlq.dead_letter("c")

    dlq.pass_days(8)
    assert dlq.archived() == []
    dlq.pass_days(1)
    assert dlq.archived() == ["a", "b"]
    dlq.pass_days(10)
    assert dlq.archived() == ["a", "b", "other", "c"]


def test_a_group_that_needs_several_receives_keeps_its_order(dlq):
    bodies = [str(number) for number in range(30)]
    for copied, moved in zip(bodies[::2], bodies[1::2], strict=True):
        dlq.dead_letter(copied)
        dlq.move(moved, age=3 * DAY)
    dlq.pass_days(9)
    assert dlq.archived() == bodies


def test_a_due_message_does_not_wait_for_an_earlier_one_that_fails_before_it_is_due(dlq):
    dlq.dead_letter("a")
    dlq.dead_letter("b")
    dlq.move("c", age=3 * DAY)
    dlq.failing.add("a")
    dlq.pass_days(9)
    assert dlq.archived() == ["c"]
    assert dlq.redrive_order() == ["c", "a", "b"]


def test_a_due_message_is_found_although_a_receive_cuts_its_group_off(dlq):
    for number in range(9):
        dlq.dead_letter(str(number), group="another")
    dlq.dead_letter("a")
    dlq.move("b", age=3 * DAY)
    dlq.pass_days(9)
    assert dlq.archived() == ["a", "b"]
    assert (dlq.report.seen, len(dlq.world.receivable())) == (11, 9)


def test_a_cut_off_group_still_counts_if_another_reader_takes_it(dlq, monkeypatch):
    def release_to_another_reader(*arguments):
        refused = release(*arguments)
        dlq.messages[-1].visible_at = dlq.world.clock.now() + 300
        return refused

    for number in range(10):
        dlq.dead_letter(str(number), group=str(number))
    release = dlq.world.queue.change_visibility
    monkeypatch.setattr(dlq.world.queue, "change_visibility", release_to_another_reader)
    counts = {}
    monkeypatch.setattr(dlq.world.telemetry, "count", counts.__setitem__)
    dlq.pass_days(1)
    assert (dlq.report.seen, counts["DeadLetters"]) == (10, 10)


def test_a_message_is_not_taken_along_if_the_archive_would_delete_it_before_the_queue_does(dlq):
    dlq.keep = 7 * DAY
    dlq.dead_letter("a")
    dlq.move("b", age=10 * DAY)
    dlq.pass_days(2)
    assert dlq.archived() == ["b"]


@pytest.mark.parametrize("seed", range(5))
def test_every_message_is_archived_when_it_is_due_and_keeps_its_place(dlq, seed):
    chance = random.Random(seed)
    groups = {"g": [], "h": []}
    for day in range(25):
        arriving = groups if day < 10 else {}  # SQS shows only a group's first ten
        for group, bodies in arriving.items():
            bodies.append(f"{group}{day}")
            if chance.random() < 0.5:
                dlq.dead_letter(bodies[-1], group)
            else:
                dlq.move(bodies[-1], group, age=chance.uniform(0, 10 * DAY))
        due_before = dlq.world.clock.now() + DAY - AFTER
        dlq.pass_days(1)

        assert [one.message.body for one in dlq.messages if one.sent_at <= due_before] == []
        order = dlq.redrive_order()
        assert {group: [body for body in order if body.startswith(group)] for group in groups} == groups
