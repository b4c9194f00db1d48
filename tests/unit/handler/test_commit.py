"""A commit that has to be repeated is reported, and a conflict or a lost race uses no attempt at first."""

import pytest

from claim_check.errors import CommitFailed, ErrorCode, Unavailable
from claim_check.handler.commit import ItemChanged, LostRace, TransactionConflict
from claim_check.metrics import Metric
from claim_check.spec.backoff import DEFAULT_BACKOFF, receive_count_for
from claim_check.spec.object_keys import key_hash
from tests.support.harness import DOCUMENTS, Fakes, documents
from tests.support.ingest_world import IngestWorld
from tests.support.outages import LONGEST, SHORTEST
from tests.support.worker_world import make_worker

THROTTLED = Unavailable("DynamoDB throttles the table")


def deliver_with_throttles(times):
    world = Fakes()
    sent = world.send()
    world.faults.fail("complete", THROTTLED, times=times)
    assert world.deliver(remaining=900) == []
    assert world.effects(sent) == 1
    return world.telemetry


def test_a_throttled_commit_keeps_logging_warnings_at_growing_intervals():
    lines = [line for line in deliver_with_throttles(200).lines if line.level == "warning"]
    assert [line.fields["attempts"] for line in lines] == [1, 2, 4, 8, 16, 32, 64, 128, 192]
    assert {line.event for line in lines} == {f"the commit is repeated: {THROTTLED}"}
    assert {line.fields["errorCode"] for line in lines} == {ErrorCode.UNAVAILABLE}


@pytest.mark.parametrize("error", [THROTTLED, TransactionConflict("deadlock")], ids=["commit", "handler"])
def test_the_commit_retry_warning_identifies_the_message(error):
    world = Fakes()
    sent = world.send()
    world.faults.fail("complete", error)
    assert world.deliver(remaining=900) == []
    (line,) = (line for line in world.telemetry.lines if line.level == "warning")
    named = [line.fields.get(name) for name in ("sqsMessageId", "messageId", "tenantId")]
    assert named == [sent.sqs_message_id, sent.envelope.message_id, sent.envelope.tenant_id]


def test_the_commit_retry_warning_of_an_ingester_includes_the_object_key_hash():
    world = IngestWorld()
    record = world.bucket.put("report.csv", b"content")
    world.faults.fail("write_row", THROTTLED)
    assert world.handle(record).acknowledged
    (line,) = (line for line in world.telemetry.lines if line.level == "warning")
    assert line.fields.get("payloadKeyHash") == key_hash("report.csv")


@pytest.mark.parametrize("times, counted", [(3, 0), (4, 1), (20, 17)])
def test_commit_failures_count_toward_the_metric_only_if_they_persist(times, counted):
    """Conflicts that pass at once are normal, and must not cause an alarm."""
    assert deliver_with_throttles(times).counts.get(ErrorCode.UNAVAILABLE, 0) == counted


def conflicting(world, *, seconds, conflicts):
    """A handler whose calls take this long, and whose first commits conflict."""

    def handle(message, tx):
        world.clock.advance(seconds)
        documents(message, tx)

    world.faults.fail("complete", TransactionConflict("a serialization failure"), times=conflicts)
    return world.consumer(handle, max_attempts=1)


def test_a_long_transaction_is_repeated_without_a_long_delay():
    world = Fakes()
    sent = world.send()
    assert world.deliver(conflicting(world, seconds=200, conflicts=3), remaining=810) == []
    assert world.effects(sent) == 1


def test_running_out_of_time_after_a_conflict_spends_no_attempt():
    world = Fakes()
    sent = world.send()
    consumer = conflicting(world, seconds=200, conflicts=1)
    world.deliver(consumer, remaining=300)
    world.pass_time()
    world.deliver(consumer, remaining=300)
    assert (world.effects(sent), world.dead_lettered()) == (1, [])


# --- Lost races -------------------------------------------------------------------------------------------------------
# Losing to other writers uses no attempt for at least 15 minutes. After that, a handler that can't win fails.


MINUTES = 60


def losing_for(world, seconds, error=ItemChanged):
    ends_at = world.clock.now() + seconds

    def handle(message, tx):
        if world.clock.now() < ends_at:
            raise LostRace(error("an item changed"))
        documents(message, tx)

    return handle


@pytest.mark.slow
@pytest.mark.parametrize("one_message", [True, False])
@pytest.mark.parametrize("fifo, dead_letter", [(False, True), (True, True), (True, False)])
def test_a_message_outlasts_fifteen_minutes_of_rivals_even_after_a_day_in_a_backlog(one_message, fifo, dead_letter):
    world = Fakes(fifo=fifo)
    sent = [world.send(), world.send()]
    world.clock.advance(86_400)
    handle = losing_for(world, 15 * MINUTES)
    options = {"one_message": one_message, "dead_letter": dead_letter, "random": lambda: SHORTEST}
    outcomes = []

    def consumer():
        made = world.consumer(handle, max_attempts=1, **options)
        handle_batch = made.handle

        def record(deliveries, **how):
            outcomes.extend(handled := handle_batch(deliveries, **how))
            return handled

        made.handle = record
        return made

    world.settle(consumer)
    assert {outcome.infrastructure for outcome in outcomes} == {False}, "a lost race is no outage"
    assert [(world.effects(one), world.row(one).attempts) for one in sent] == [(1, 1)] * 2
    assert Metric.GROUP_BLOCKED not in world.telemetry.counts


@pytest.mark.parametrize("jitter", [SHORTEST, LONGEST])
@pytest.mark.parametrize("retry_for", [0, 60])
def test_a_handler_that_never_wins_is_dead_lettered_within_an_hour(jitter, retry_for):
    world = Fakes()
    sent = world.send()
    handle = losing_for(world, 60 * MINUTES)
    world.settle(lambda: world.consumer(handle, random=lambda: jitter, retry_for_seconds=retry_for))
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.COMMIT_FAILED)]


@pytest.mark.slow
def test_a_fifo_batch_that_never_wins_does_not_use_up_its_last_messages_receives():
    world = Fakes(fifo=True)
    sent = [world.send() for _ in range(10)]
    receives = receive_count_for(DEFAULT_BACKOFF, attempts_ahead=5)
    handle = losing_for(world, 10**9)
    world.settle(lambda: world.consumer(handle, max_receive_count=receives), rounds=receives + 1)
    assert world.dead_lettered() == [(one.sqs_message_id, ErrorCode.COMMIT_FAILED) for one in sent]


def test_a_blocking_group_is_reported_once_the_refunds_end():
    world = Fakes(fifo=True)
    world.send()
    handle = losing_for(world, 60 * MINUTES)
    world.settle(lambda: world.consumer(handle, dead_letter=False))
    assert world.telemetry.counts[Metric.GROUP_BLOCKED] > 0


def test_a_worker_without_a_redrive_policy_refunds_too():
    world = Fakes()
    sent = world.send()
    handle = losing_for(world, 15 * MINUTES)
    make_worker(world, handle, consumer={"dead_letter": False, "one_message": True}).worker.run()
    assert (world.effects(sent), world.row(sent).attempts) == (1, 1)


def test_torn_reads_get_no_refund():
    world = Fakes()
    world.send()
    world.deliver(world.consumer(losing_for(world, 15 * MINUTES, CommitFailed), max_attempts=1))
    assert len(world.dead_lettered()) == 1


def test_a_loads_pauses_do_not_use_up_its_refunds():
    world = Fakes()
    sent = world.send()
    rivals_from = []

    def save(batch, tx):
        if batch == [15]:
            rivals_from.append(world.clock.now())
            if world.clock.now() < rivals_from[0] + 5 * MINUTES:
                raise LostRace(ItemChanged("an item changed"))
        world.clock.advance(40)  # so that each delivery commits one item
        tx.put(DOCUMENTS, {"pk": str(batch)})

    world.settle(lambda: world.consumer(lambda _, tx: tx.load(range(17), save, size=1), max_attempts=1))
    assert (world.row(sent).state, len(world.table.items(DOCUMENTS.name))) == ("COMPLETED", 17)
