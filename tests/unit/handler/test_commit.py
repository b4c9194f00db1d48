"""A commit that has to be repeated is reported."""

import pytest

from claim_check.errors import ErrorCode, Unavailable
from claim_check.handler.commit import TransactionConflict
from claim_check.spec.object_keys import key_hash
from tests.support.harness import Fakes, documents
from tests.support.ingest_world import IngestWorld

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
