"""How a relay sends an outbox's rows."""

import json
import random
import threading
from dataclasses import replace

import pytest

from claim_check.errors import (
    PublishError,
    Unavailable,
)
from claim_check.messages.delivery import MessageAttribute, OutgoingMessage, SendResult
from claim_check.messages.payload_kinds import Claim
from claim_check.metrics import Metric
from claim_check.outbox.relay import MAX_CHARACTERS, REFUSED, TOO_OLD, UNKNOWN_DESTINATION, Relay, describe
from claim_check.outbox.rows import WRITE_RETRY
from claim_check.settings import OnPoison
from claim_check.spec.limits import OUTBOX_MAX_INLINE_BYTES
from claim_check.testing.faults import Crash
from tests.support.effort import boundaries_of
from tests.support.outbox_world import (
    BEFORE_SEND_SECONDS,
    DESTINATION,
    REMAINING_SECONDS,
    TTL_SECONDS,
    OutboxWorld,
    relay_settings,
)

GROUP = "order-1"


def test_a_committed_row_is_published_and_marked_as_sent(world: OutboxWorld) -> None:
    world.stage("o-1", content=b"x", content_type="text/plain")
    world.clock.advance(3)
    world.deliver()
    (envelope,) = world.envelopes()
    assert isinstance(envelope.payload, Claim)
    row = world.row("o-1")
    assert (row.state, row.body, row.attributes, row.owner) == ("SENT", None, {}, None)
    assert row.ttl == int(world.clock.now()) + TTL_SECONDS
    assert row.sqs_message_id == world.queue.messages(world.queue_url)[0].sqs_message_id
    assert world.telemetry.counts[Metric.OUTBOX_LAG] == 3
    assert world.telemetry.counts[Metric.PUBLISHED] == world.telemetry.counts[Metric.PUBLISHED_CLAIMS] == 1


def test_a_relayed_message_equals_the_one_a_producer_would_send(world: OutboxWorld) -> None:
    world.stage("o-1", attributes={"kind": "b2b"}, domain_ref={"orderId": "o-1"}, correlation_id="c-1")
    world.clock.advance(1000)
    world.sweep()
    (stored,) = world.queue.messages(world.queue_url)
    assert set(stored.message.attributes) == {"eventType", "tenantId", "kind"}
    (envelope,) = world.envelopes()
    assert (envelope.correlation_id, dict(envelope.domain_ref)) == ("c-1", {"orderId": "o-1"})
    assert envelope.published_at is not None
    assert envelope.published_at.timestamp() == world.row("o-1").staged_at  # the body is the same at every attempt


def test_rows_are_sent_in_batches_of_ten(world: OutboxWorld) -> None:
    for number in range(25):
        world.stage(f"o-{number}")
    world.deliver()
    assert [len(batch) for batch in world.queue.batches] == [10, 10, 5]
    assert len(world.sent()) == 25


def test_a_batch_stays_within_the_sqs_size_limit(world: OutboxWorld) -> None:
    big = json.dumps("x" * 200_000).encode()
    outbox = world.outbox(inline_limit_bytes=OUTBOX_MAX_INLINE_BYTES)
    for number in range(8):
        world.stage(f"o-{number}", outbox=outbox, content=big)
    world.deliver()
    assert [len(batch) for batch in world.queue.batches] == [5, 3]


def test_a_batch_has_at_most_one_row_per_fifo_group(fifo: OutboxWorld) -> None:
    for number in range(9):
        fifo.stage(f"o-{number}", group=f"g-{number % 3}")
    fifo.deliver()
    assert [len(batch) for batch in fifo.queue.batches] == [3, 3, 3]
    for group in range(3):
        assert [one for one in fifo.sent() if int(one[2:]) % 3 == group] == [
            f"o-{group}",
            f"o-{group + 3}",
            f"o-{group + 6}",
        ]


def test_a_long_fifo_group_is_sent_in_one_run(fifo: OutboxWorld) -> None:
    for number in range(25):
        fifo.stage(f"o-{number}", group=GROUP)
    fifo.faults.clear()
    fifo.deliver(count=1)
    fifo.deliver(count=1)  # the first record is the group's own item
    assert fifo.sent() == [f"o-{number}" for number in range(25)]
    assert fifo.faults.count("rows") < 10


def test_the_relay_skips_a_row_that_was_already_sent(world: OutboxWorld) -> None:
    key = world.stage("o-1")
    for _ in range(2):  # a stream shows a record twice now and then
        world.relay().run([key, key], remaining_seconds=REMAINING_SECONDS)
    assert world.sent() == ["o-1"]


def test_the_relay_skips_a_row_that_no_longer_exists(world: OutboxWorld) -> None:
    assert world.relay().run(["invoices#t-1#gone"], remaining_seconds=60).failed == frozenset()


def test_two_relays_do_not_send_one_row_twice(world: OutboxWorld) -> None:
    key = world.stage("o-1")
    world.faults.on("send_batch", lambda: world.relay().run([key], remaining_seconds=60))
    world.relay().run([key], remaining_seconds=60)
    assert world.sent() == ["o-1"]


def test_two_relays_never_send_from_the_same_group_at_once(fifo: OutboxWorld) -> None:
    keys = [fifo.stage(f"o-{number}", group=GROUP) for number in range(3)]
    fifo.faults.on("send_batch", lambda: fifo.relay().run(keys, remaining_seconds=60), times=5)
    fifo.relay().run(keys[2:], remaining_seconds=60)
    assert fifo.sent() == ["o-0", "o-1", "o-2"]


def test_a_stalled_relay_does_not_advance_a_group_that_was_taken_over(fifo: OutboxWorld) -> None:
    """Relay without row claim, lost lease overwrites (xavierjohn/Trellis#644)."""
    keys = [fifo.stage(f"o-{number}", group=GROUP) for number in range(3)]

    def stall() -> None:
        fifo.clock.advance(REMAINING_SECONDS + 10)
        assert fifo.relay().run(keys, remaining_seconds=60).sent == 3

    fifo.faults.on("send_batch", stall)
    assert fifo.relay().run(keys, remaining_seconds=REMAINING_SECONDS).sent <= 1
    assert fifo.sent() == ["o-0", "o-1", "o-2"]  # the late send of o-0 was a duplicate by its deduplication id
    assert fifo.states() == ["SENT"] * 3


def test_a_relay_whose_row_was_taken_over_writes_nothing(world: OutboxWorld) -> None:
    key = world.stage("o-1")

    def stall() -> None:
        world.clock.advance(REMAINING_SECONDS + 10)
        world.relay().run([key], remaining_seconds=60)

    world.faults.on("send_batch", stall)
    world.relay().run([key], remaining_seconds=REMAINING_SECONDS)
    first, second = world.envelopes()
    assert first == second  # on a standard queue both arrive: the inbox knows them by their identity
    assert world.row("o-1").sqs_message_id == world.queue.messages(world.queue_url)[0].sqs_message_id


def test_a_row_staged_while_its_group_is_being_released_is_still_sent(fifo: OutboxWorld) -> None:
    """The stream's relay for it finds the group taken: nobody else would come before the sweep."""
    key = fifo.stage("o-0", group=GROUP)
    fifo.faults.on("release_group", lambda: fifo.stage("o-1", group=GROUP))
    fifo.relay().run([key], remaining_seconds=60)
    assert fifo.sent() == ["o-0", "o-1"]


def test_the_relay_sends_a_whole_fifo_group_in_order_when_triggered_by_the_last_row(fifo: OutboxWorld) -> None:
    for number in range(3):
        fifo.stage(f"o-{number}", group=GROUP)
    fifo.relay().run([fifo.key("o-2")], remaining_seconds=60)  # records of one group come from several shards
    assert fifo.sent() == ["o-0", "o-1", "o-2"]


def test_the_relay_starts_no_send_when_time_is_short(world: OutboxWorld) -> None:
    key = world.stage("o-1")
    assert world.relay().run([key], remaining_seconds=2).sent == 0
    assert world.sent() == []
    world.clock.advance(60)
    assert world.sweep().sent == 1


# --- Failures -------------------------------------------------------------------------------------------------------


def test_a_queue_outage_does_not_count_as_an_attempt(world: OutboxWorld) -> None:
    world.stage("o-1")
    world.faults.fail("send_batch", Unavailable("down"), times=30)
    world.deliver()
    row = world.row("o-1")
    assert (row.state, row.attempts, row.last_code) == ("PENDING", 0, "Unavailable")
    assert row.due_at > world.clock.now()
    for _ in range(40):
        world.clock.advance(60)
        world.sweep()
    assert world.sent() == ["o-1"]


def test_a_rejected_row_backs_off_and_fails_after_max_attempts(world: OutboxWorld) -> None:
    """A poison row is capped and failed, and blocks no other (watt-mind/factory#1496)."""
    world.stage("poison")
    world.queue.refuse_entries[world.row("poison").body or ""] = (99, True)
    world.stage("good")
    world.deliver()
    assert world.sent() == ["good"]
    waits = []
    while world.row("poison").state == "PENDING":
        waits.append(round(world.row("poison").due_at - world.clock.now()))
        world.clock.advance(waits[-1] + 20)
        world.sweep()
    row = world.row("poison")
    assert (row.state, row.attempts, row.last_code, row.ttl) == ("FAILED", 10, REFUSED, 0)
    assert row.body  # it can be sent yet
    assert waits == sorted(waits)
    assert waits[0] < 10
    assert waits[-1] > 300
    assert world.telemetry.counts[Metric.DEAD_LETTERED] == 1


def test_the_stored_error_warns_that_a_row_may_have_been_sent_when_an_sqs_response_was_lost(world: OutboxWorld) -> None:
    world.stage("o-1")
    world.faults.fail("send_batch", Unavailable("the answer was lost"), when="after")
    world.deliver()
    world.faults.fail("send_batch", PublishError("AccessDenied"), times=10)
    while world.row("o-1").state == "PENDING":
        world.clock.advance(900)
        world.sweep()
    assert world.sent() == ["o-1"]
    assert "10 times: AccessDenied; it may have been sent" in str(world.row("o-1").last_message)


def test_a_rejected_batch_is_resent_one_message_at_a_time(world: OutboxWorld) -> None:
    for number in range(3):
        world.stage(f"o-{number}")
    world.faults.fail("send_batch", PublishError("BatchRequestTooLong"))
    world.deliver()
    assert sorted(world.sent()) == ["o-0", "o-1", "o-2"]


def test_a_rejected_row_holds_back_later_rows_of_its_group_only(fifo: OutboxWorld) -> None:
    for number in range(3):
        fifo.stage(f"o-{number}", group=GROUP)
    fifo.stage("other", group="other")
    fifo.queue.refuse_entries[fifo.row("o-1").body or ""] = (2, True)
    fifo.deliver()
    assert fifo.sent() == ["o-0", "other"]  # only that group waits
    for _ in range(5):
        fifo.clock.advance(60)
        fifo.sweep()
    assert [one for one in fifo.sent() if one != "other"] == ["o-0", "o-1", "o-2"]


@pytest.mark.parametrize(
    "on_poison, sent, states",
    [("block", ["o-0"], ["SENT", "FAILED", "PENDING"]), ("continue", ["o-0", "o-2"], ["SENT", "FAILED", "SENT"])],
)
def test_the_poison_setting_decides_whether_a_failed_row_blocks_its_fifo_group(
    on_poison: OnPoison, sent: list[str], states: list[str]
) -> None:
    fifo = OutboxWorld(fifo=True, on_poison=on_poison)
    for number in range(3):
        fifo.stage(f"o-{number}", group=GROUP)
    fifo.queue.refuse_entries[fifo.row("o-1").body or ""] = (99, True)
    fifo.deliver()
    for _ in range(40):
        fifo.clock.advance(300)
        fifo.sweep()
    assert fifo.sent() == sent
    assert fifo.states() == states


def test_a_row_past_the_send_deadline_fails_at_once_and_newer_rows_are_still_sent(world: OutboxWorld) -> None:
    world.stage("old")
    world.clock.advance(BEFORE_SEND_SECONDS + 1)
    world.stage("new")
    world.sweep()
    world.deliver()
    assert world.sent() == ["new"]  # its payload may be gone before its message
    assert (world.row("old").state, world.row("old").last_code) == ("FAILED", TOO_OLD)


def test_a_row_exactly_at_the_send_deadline_is_still_sent(world: OutboxWorld) -> None:
    world.stage("o-1")
    world.clock.advance(BEFORE_SEND_SECONDS)
    world.sweep()
    assert world.sent() == ["o-1"]


@pytest.mark.parametrize("on_poison, sent", [("block", []), ("continue", ["young"])])
def test_an_overdue_row_blocks_its_fifo_group_unless_the_poison_policy_is_continue(
    on_poison: OnPoison, sent: list[str]
) -> None:
    fifo = OutboxWorld(fifo=True, on_poison=on_poison)
    fifo.stage("old", group=GROUP)
    fifo.clock.advance(BEFORE_SEND_SECONDS + 1)
    fifo.stage("young", group=GROUP)
    fifo.sweep()
    fifo.deliver()
    assert fifo.row("old").state == "FAILED"
    assert fifo.sent() == sent


def test_a_row_for_a_removed_destination_fails(world: OutboxWorld) -> None:
    world.stage("o-1")
    world.deliver(world.relay(destinations=("audit",)))
    assert (world.row("o-1").state, world.row("o-1").last_code) == ("FAILED", UNKNOWN_DESTINATION)


def test_the_relay_retries_conflicts_with_staging_transactions(fifo: OutboxWorld) -> None:
    fifo.stage("o-1", group=GROUP)
    fifo.faults.fail("settle_head", Unavailable("TransactionConflict"), times=3)
    fifo.deliver()
    assert (fifo.sent(), fifo.states()) == (["o-1"], ["SENT"])


def test_a_sent_row_that_cannot_be_marked_is_reported_and_sent_again(world: OutboxWorld) -> None:
    keys = [world.stage(f"o-{number}") for number in range(3)]
    world.faults.fail("settle_row", Unavailable("down"), times=6)
    relayed = world.relay().run(keys, remaining_seconds=60)
    assert relayed.failed == {keys[0]}
    world.clock.advance(100)
    world.sweep()
    assert world.states() == ["SENT"] * 3
    assert sorted(world.sent()) == ["o-0", "o-0", "o-1", "o-2"]


# --- Parallel calls ---------------------------------------------------------------------------------------------------
# A relay makes the calls of a round at the same time, and keeps order and leases when it crashes among them.


GROUPS = 12


def staged(*, fifo: bool, rows: int, groups: int = GROUPS) -> OutboxWorld:
    world = OutboxWorld(fifo=fifo, parallel=16)
    outbox = world.outbox()
    for number in range(rows):
        world.stage(f"o-{number}", group=f"g-{number % groups}" if fifo else None, outbox=outbox)
    world.faults.clear()
    return world


def meet(world: OutboxWorld, call: str, count: int) -> None:
    """Let calls wait for each other: one that is made alone fails."""
    world.faults.on(call, threading.Barrier(count, timeout=30).wait, times=count)


@pytest.mark.parametrize("fifo", [False, True], ids=["standard", "fifo"])
def test_the_relay_makes_its_database_calls_and_sqs_calls_in_parallel(fifo) -> None:
    world = staged(fifo=fifo, rows=40, groups=40)
    meet(world, "lease_group" if fifo else "lease_row", 16)
    meet(world, "send_batch", 4)
    meet(world, "settle_head" if fifo else "settle_row", 16)
    world.deliver()
    assert world.states() == ["SENT"] * 40
    assert world.faults.count("send_batch") == 4


@pytest.mark.parametrize("service", ["sns:us-east-1:000000000000:t", "events:us-east-1:000000000000:event-bus/b"])
def test_sends_to_topics_and_event_buses_run_in_parallel(service: str) -> None:
    world = staged(fifo=False, rows=40)
    arn = f"arn:aws:{service}"
    world.queue.create(arn, visibility_timeout=360)
    settings = relay_settings({DESTINATION: world.queue_url})
    destination = settings.destinations[DESTINATION]
    destination = replace(destination, producer=replace(destination.producer, queue_url=arn))
    settings = replace(settings, destinations={DESTINATION: destination})
    meet(world, "send_batch", 4)
    world.deliver(Relay(world.table, world.queue, settings, runtime=world.runtime()))
    assert len(world.queue.messages(arn)) == 40


@pytest.mark.slow
@pytest.mark.parametrize("when", ["before", "after"])
@pytest.mark.parametrize("fifo", [False, True], ids=["standard", "fifo"])
def test_a_crash_at_any_call_loses_nothing_and_keeps_each_group_in_order(fifo, when) -> None:
    whole = staged(fifo=fifo, rows=2 * GROUPS)
    whole.deliver()
    for index, _ in boundaries_of(whole.faults.calls, every=10):
        world = staged(fifo=fifo, rows=2 * GROUPS)
        world.faults.crash_at(index, when)
        with pytest.raises(Crash):
            world.deliver()
        world.faults.clear()
        world.clock.advance(2 * REMAINING_SECONDS)
        world.sweep()
        assert set(world.states()) == {"SENT"}
        first_deliveries = list(dict.fromkeys(world.sent()))
        assert sorted(first_deliveries) == sorted(world.ordered())
        for group in range(GROUPS if fifo else 0):
            assert first_deliveries.index(f"o-{group}") < first_deliveries.index(f"o-{group + GROUPS}")


# --- Group release ----------------------------------------------------------------------------------------------------
# A DynamoDB relay releases a FIFO group that it can't continue, so that the group doesn't wait for its lease.


CONFLICT = Unavailable("TransactionConflict")


@pytest.fixture
def grouped():
    grouped = OutboxWorld(fifo=True)
    for name in "abc":
        grouped.stage(name, group="g")
    grouped.faults.clear()
    return grouped


def owner(grouped):
    (group,) = grouped.table.groups.values()
    return group.owner


def hide_from_reads(grouped, monkeypatch, is_hidden):
    read = grouped.table.rows
    monkeypatch.setattr(grouped.table, "rows", lambda keys, *_: read([key for key in keys if not is_hidden(key)]))


@pytest.mark.parametrize("call", ["settle_head", "release_group"])
def test_a_group_is_released_after_repeated_conflicts(grouped, call):
    grouped.faults.fail(call, CONFLICT, times=WRITE_RETRY.attempts)
    grouped.deliver()
    assert owner(grouped) is None
    grouped.deliver()
    assert grouped.sent() == ["a", "b", "c"]


def test_the_relay_does_not_wait_for_a_table_that_timed_out(grouped):
    grouped.faults.on("settle_head", lambda: grouped.clock.advance(20))
    grouped.faults.fail("settle_head", Unavailable("timed out"))
    grouped.deliver()
    assert grouped.faults.calls[-1] == "settle_head"


def test_a_failed_release_does_not_stop_other_groups(grouped):
    grouped.stage("other", group="h")
    for call in ("settle_head", "release_group"):
        grouped.faults.fail(call, CONFLICT, times=WRITE_RETRY.attempts)
    grouped.deliver()
    assert grouped.row("other").state == "SENT"


def test_each_row_that_a_read_missed_is_read_again(grouped, monkeypatch):
    visible_after_drops = {grouped.key("b"): 1, grouped.key("c"): 2}
    hide_from_reads(
        grouped, monkeypatch, lambda key: grouped.faults.count("drop_head") < visible_after_drops.get(key, 0)
    )
    grouped.deliver()
    assert (grouped.sent(), owner(grouped)) == (["a", "b", "c"], None)


def test_a_group_is_released_if_a_row_is_missed_twice(grouped, monkeypatch):
    hide_from_reads(grouped, monkeypatch, lambda key: key == grouped.key("b"))
    grouped.deliver()
    assert (grouped.sent(), owner(grouped), grouped.faults.count("drop_head")) == (["a"], None, 2)


def test_a_group_is_released_if_its_row_is_erased_during_the_send(grouped):
    grouped.faults.on("send_batch", lambda: grouped.table.delete(grouped.key("a")))
    grouped.deliver()
    assert owner(grouped) is None


def test_a_group_keeps_up_with_an_application_that_conflicts_with_the_relay(grouped):
    chance = random.Random(1)

    def conflict_often():
        if chance.random() < 0.6:
            raise CONFLICT

    grouped.faults.on("settle_head", conflict_often, times=10_000)
    for number in range(200):
        grouped.stage(str(number), group="g")
        grouped.clock.advance(0.1)
        grouped.deliver()
        assert grouped.states().count("PENDING") <= 4
    grouped.deliver()
    assert grouped.sent() == grouped.ordered()


# --- Explanations -----------------------------------------------------------------------------------------------------
# An outbox row records why its destination rejected it, without quoting the message.


BODY = '{"messageId":"o-1","payload":{"card":"4111 1111 1111 1111","pin":"9137"}}'
MESSAGE = OutgoingMessage(body=BODY, attributes={"customer": MessageAttribute(data_type="String", value="ann")})
DENIAL = "User: arn:aws:sts::1:assumed-role/relay/f is not authorized to perform: sqs:sendmessage on resource: orders"


def described(explanation):
    return describe(SendResult(error_code="Code", explanation=explanation), MESSAGE)


@pytest.mark.parametrize(
    "explanation, kept",
    [
        (DENIAL, DENIAL),
        ("Invalid binary character '#x1F' in the message body", "Invalid binary character '#x1F' in the message body"),
        (f"Value {BODY} is invalid", "Value ... is invalid"),
        ("Malformed near 4111 1111 1111 1111.", "Malformed near ...."),
        ("Can't read '9137' or \"9137\"", "Can't read '...' or \"...\""),
        ("Value ann cannot be cast", "Value ... cannot be cast"),
        ("a\0b\ud800c\nd", "a b c d"),
    ],
    ids=["denial", "character", "body", "part of the body", "quoted value", "attribute", "cannot be stored"],
)
def test_message_content_is_redacted_from_the_error_text_of_a_failed_send(explanation, kept):
    assert described(explanation) == f"Code ({kept})"


def test_a_long_explanation_is_truncated():
    assert len(described("x" * 100_000)) == len("Code ()") + MAX_CHARACTERS


@pytest.mark.parametrize("explanation", [None, ""])
def test_only_the_error_code_is_stored_when_the_destination_returns_no_error_text(explanation):
    assert described(explanation) == "Code"
