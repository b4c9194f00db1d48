"""A PostgreSQL relay shares its rounds among groups and destinations. Time passes only when a test advances it."""

import time
from collections import Counter, defaultdict
from unittest import mock

import pytest

from claim_check.errors import Unavailable
from claim_check.messages.delivery import SendResult
from claim_check.outbox.relay import PARALLEL, Relay
from claim_check.outbox.rows import BATCH
from claim_check.sql import PostgresOutbox, outbox
from claim_check.testing.clock import ManualClock
from tests.support.benchmark_code import empty, fill_outbox
from tests.support.fakes.telemetry import RecordedTelemetry
from tests.support.outbox_world import relay_settings


class World:
    """Runs a relay, and stands in for its queues. Calls to the one named ``down`` time out."""

    def __init__(self, database):
        empty(database)
        self.database = database
        self.clock = ManualClock(time.time())
        self.rounds = []
        self.sent = defaultdict(list)

    def stage(self, destination, rows, **options):
        fill_outbox(self.database, rows, destination=destination, **options)

    def staged(self, destination):
        statement = b"SELECT message_id FROM claim_check.outbox WHERE destination = %s ORDER BY staged_at"
        return [message_id for (message_id,) in self.database.execute(statement, [destination])]

    def send_batch(self, queue_url, messages):
        destination = queue_url.rpartition("/")[2]
        if destination == "down":
            self.clock.advance(60)
            raise Unavailable("timed out")
        self.sent[destination] += [message.deduplication_id for message in messages]
        return [SendResult(sqs_message_id="sent")] * len(messages)

    def run(self, *, parallel=PARALLEL, after_leasing=lambda: None):
        lease = outbox.PostgresLeases.next

        def record_round(leases):
            if rows := lease(leases):
                self.rounds.append(rows)
                after_leasing()
            return rows

        settings = relay_settings({name: f"https://sqs/0/{name}" for name in ("busy", "down", "other")})
        runtime = self.clock.runtime(telemetry=RecordedTelemetry())
        relay = Relay(PostgresOutbox(self.database), self, settings, runtime=runtime, parallel=parallel)
        with mock.patch.object(outbox.PostgresLeases, "next", record_round):
            relay.run(remaining_seconds=60)

    def rounds_with(self, destination):
        return [number for number, rows in enumerate(self.rounds, 1) if destination in {r.destination for r in rows}]


@pytest.fixture
def world(database):
    return World(database)


@pytest.mark.parametrize("indexed", [True, False], ids=["indexed", "fallback"])
@pytest.mark.parametrize("groups", [0, 3 * BATCH], ids=["standard", "a group for each row"])
def test_a_backlog_is_in_every_round_beside_a_busy_group(world, monkeypatch, groups, indexed):
    monkeypatch.setattr(outbox, "has_indexes", lambda _: indexed)
    world.stage("busy", 10, groups=1)
    world.stage("other", 3 * BATCH, groups=groups)
    world.run()
    assert world.rounds_with("other") == [1, 2, 3, 4]
    assert world.sent["busy"] == world.staged("busy")


def test_a_standard_backlog_is_in_every_round_beside_a_full_round_of_groups(world):
    def stage_backlog():
        if len(world.rounds) == 1:
            world.stage("other", 3 * BATCH)
            world.clock.advance(1)

    world.stage("busy", 5 * BATCH, groups=BATCH)
    world.run(after_leasing=stage_backlog)
    assert world.rounds_with("other") == [2, 3, 4]


def test_a_busy_relay_finds_new_rows_within_a_quarter_of_a_second(world):
    def take_a_tenth_of_a_second():
        if len(world.rounds) == 1:
            world.stage("other", 1)
        world.clock.advance(0.1)

    world.stage("busy", 10, groups=1)
    world.run(after_leasing=take_a_tenth_of_a_second)
    assert world.rounds_with("other") == [4]


@pytest.mark.parametrize("backlog, searches", [(0, 2), (2 * BATCH, 4)])
def test_a_group_needs_no_searches_once_it_is_alone(world, backlog, searches):
    world.stage("busy", 20, groups=1)
    world.stage("other", backlog)
    with mock.patch.object(outbox, "due_keys", wraps=outbox.due_keys) as search:
        world.run()
    assert (len(world.rounds), search.call_count) == (20, searches)


def test_a_backlog_of_groups_does_not_enlarge_every_round(world):
    world.stage("busy", 4 * BATCH, groups=2 * BATCH)
    world.run()
    assert [len(rows) for rows in world.rounds] == [BATCH] * 4


@pytest.mark.parametrize("groups", [0, 500], ids=["standard", "fifo"])
def test_a_destination_that_times_out_does_not_keep_another_from_its_turn(world, groups):
    world.stage("down", 500, groups=groups)
    world.stage("other", 1, groups=groups)
    world.run()
    assert [Counter(row.destination for row in rows) for rows in world.rounds] == [{"down": BATCH - 1, "other": 1}]


def test_the_first_calls_of_a_round_include_every_destination(world):
    world.stage("busy", 50)
    world.stage("other", 50)
    with mock.patch.object(world, "send_batch", wraps=world.send_batch) as send:
        world.run(parallel=1)
    assert len({call.args[0] for call in send.call_args_list[:2]}) == 2


def test_each_destination_offers_its_oldest_rows_whether_or_not_they_are_retries(world):
    for destination, due_in in (("busy", -3600), ("busy", None), ("other", None), ("other", -3600)):
        world.stage(destination, BATCH, due_in=due_in)
    world.run()
    oldest = world.staged("busy")[: BATCH // 2] + world.staged("other")[: BATCH // 2]
    assert {row.message_id for row in world.rounds[0]} == set(oldest)
