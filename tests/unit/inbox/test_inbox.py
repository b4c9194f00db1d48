"""The gate's decision for a delivery, for each state of its inbox row."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import pytest

from claim_check.dynamodb.transaction import Transaction
from claim_check.dynamodb.writes import TableWrite
from claim_check.errors import (
    ErrorCode,
)
from claim_check.handler.message import Message
from claim_check.inbox import Guard, InboxRow, Refused, Taken, Verdict, WriteRefused, judge
from claim_check.metrics import Metric
from claim_check.spec import tables
from claim_check.spec.backoff import Backoff
from claim_check.spec.limits import SQS_MAX_VISIBILITY_SECONDS
from claim_check.spec.tables import InboxState
from claim_check.testing.inbox import InMemoryInbox
from tests.support.harness import (
    TTL_SECONDS,
    Fakes,
    Sent,
    documents,
    reason_of,
)
from tests.support.outage_check import expect_outage
from tests.support.protocol_handlers import (
    OUTAGE,
)


def other_rows(world: Fakes, sent: Sent) -> list[InboxRow]:
    """Rows that are not the identity's own."""
    own = world.key(sent.envelope)
    return [row for key, row in world.table.rows.items() if key != own]


# --- gate: taken ------------------------------------------------------------------------------------------------------


def test_a_first_delivery_creates_and_completes_an_inbox_row(world: Fakes) -> None:
    sent = world.send()
    assert world.deliver() == []
    row = world.row(sent)
    assert (row.state, row.attempts, row.lease_until) == ("COMPLETED", 1, 0)
    assert (row.fingerprint, row.sqs_message_id) == (sent.envelope.fingerprint, sent.sqs_message_id)
    assert row.ttl == int(world.clock.now()) + TTL_SECONDS


def seen_attempt(world: Fakes, sent: Sent) -> int:
    """Deliver the one message; the attempt number that its handler saw, 0 if it did not run."""
    seen: list[int] = []

    def handler(message: Message, tx: Transaction) -> None:
        seen.append(message.attempt)
        documents(message, tx)

    assert world.deliver(world.consumer(handler)) == []
    assert world.row(sent).state == "COMPLETED"
    assert world.effects(sent) == 1
    return sum(seen)


@pytest.mark.parametrize(
    "state, fields, attempt",
    [
        pytest.param("FAILED", {"attempts": 2}, 3, id="failed"),
        pytest.param("FAILED", {"attempts": 2, "sqs_message_id": "another"}, 3, id="failed under another message id"),
        pytest.param("IN_PROGRESS", {"attempts": 2, "lease_until": -1.0}, 3, id="lease ended"),
        pytest.param("IN_PROGRESS", {"attempts": 2, "lease_until": 0.0}, 3, id="lease ends now"),
        pytest.param(
            "DEAD_LETTERED",
            {"attempts": 0, "attempts_spent": 5, "sqs_message_id": "another"},
            1,
            id="dead_lettered, redriven",
        ),
        pytest.param(
            "DEAD_LETTERING",
            {"attempts": 0, "attempts_spent": 5, "sqs_message_id": "another", "lease_until": 0.0},
            1,
            id="dead-lettering of another life, abandoned",
        ),
    ],
)
def test_a_delivery_takes_the_lease_on_an_available_existing_row(
    world: Fakes, state: InboxState, fields: dict[str, Any], attempt: int
) -> None:
    """The last one is an extension of ours: native moves and redrives may outlive a dead-lettering nobody finishes."""
    sent = world.send()
    if "lease_until" in fields:
        fields = {**fields, "lease_until": world.clock.now() + fields["lease_until"]}
    before = world.seed_row(sent, state, **fields)
    assert seen_attempt(world, sent) == attempt
    after = world.row(sent)
    assert after.sqs_message_id == sent.sqs_message_id
    assert after.first_seen_at == before.first_seen_at
    assert after.attempts_spent == before.attempts_spent


# --- gate: refused ----------------------------------------------------------------------------------------------------


class LostAnswers(InMemoryInbox):
    """A table that loses its first responses, so that the SDK repeats the request."""

    def take(self, wanted: InboxRow, *, now: float, max_attempts: int) -> Taken | Refused:
        super().take(wanted, now=now, max_attempts=max_attempts)
        return super().take(wanted, now=now, max_attempts=max_attempts)

    def replace(self, row: InboxRow, *, guard: Guard | None) -> Refused | None:
        super().replace(row, guard=guard)
        return super().replace(row, guard=guard)

    def complete(
        self, row: InboxRow, *, guard: Guard, writes: Sequence[TableWrite], token: str
    ) -> Refused | WriteRefused | None:
        super().complete(row, guard=guard, writes=writes, token=token)
        return super().complete(row, guard=guard, writes=writes, token=token)


def with_lost_answers(world: Fakes) -> LostAnswers:
    """The world's table, each of whose requests is sent twice."""
    return LostAnswers(faults=world.faults, rows=world.table.rows, applied=world.table.applied)


def test_lost_responses_to_the_lease_write_and_commit_use_only_one_attempt(world: Fakes) -> None:
    """The answers to gate and commit are lost: one attempt, one effect, one acknowledgement."""
    sent = world.send()
    assert world.deliver(world.consumer(table=with_lost_answers(world))) == []
    assert (world.row(sent).state, world.row(sent).attempts) == ("COMPLETED", 1)
    assert world.effects(sent) == 1


def test_a_delivery_is_not_a_duplicate_if_it_completed_the_inbox_row_itself(world: Fakes) -> None:
    sent = world.send()
    row = world.seed_row(sent, "COMPLETED", owner="mine")
    wanted = replace(row, state="IN_PROGRESS")
    assert judge(row, wanted, now=0, max_attempts=5) is Verdict.DONE
    assert judge(row, replace(wanted, owner="another"), now=0, max_attempts=5) is Verdict.DUPLICATE


def test_a_failure_uses_only_one_attempt_even_if_inbox_responses_are_lost(world: Fakes) -> None:
    sent = world.send()
    table = with_lost_answers(world)

    def handler(_message: Message, _tx: Transaction) -> None:
        raise RuntimeError

    assert world.deliver(world.consumer(handler, table=table)) == [sent.sqs_message_id]
    assert (world.row(sent).state, world.row(sent).attempts) == ("FAILED", 1)
    world.settle(lambda: world.consumer(handler, table=table))
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.HANDLER_FAILED)]
    assert world.row(sent).attempts_spent == 5


def test_a_duplicate_is_acknowledged_after_one_inbox_call_and_commits_nothing(world: Fakes) -> None:
    sent = world.send()
    world.deliver()
    world.faults.clear()
    world.send(sent.envelope)
    assert world.deliver() == []
    assert world.calls() == ["take"]
    assert world.effects(sent) == 1
    assert world.telemetry.counts[Metric.DUPLICATE] == 1
    assert world.telemetry.counts[Metric.PROCESSED] == 1


def test_a_repeat_with_another_domain_ref_is_a_duplicate(world: Fakes) -> None:
    sent = world.send()
    world.deliver()
    world.send(replace(sent.envelope, domain_ref={"orderId": "corrected"}))
    assert world.deliver() == []
    assert (world.effects(sent), world.telemetry.counts[Metric.DUPLICATE]) == (1, 1)


STATES: list[tuple[InboxState, float]] = [
    ("IN_PROGRESS", 30.0),
    ("IN_PROGRESS", -1.0),
    ("COMPLETED", 0.0),
    ("FAILED", 0.0),
    ("DEAD_LETTERING", 30.0),
    ("DEAD_LETTERING", -1.0),
    ("DEAD_LETTERED", 0.0),
]


@pytest.mark.parametrize("attempts", [1, 5])
@pytest.mark.parametrize("change", ["content", "event version"])
@pytest.mark.parametrize("state, lease", STATES)
def test_reusing_an_id_with_different_content_is_a_conflict_and_leaves_the_row_unchanged(
    world: Fakes, state: InboxState, lease: float, change: str, attempts: int
) -> None:
    """The fingerprint is checked in every state, that of a forged message under a real identity too."""
    real = world.envelope(identity="event-x")
    other = {
        "content": world.envelope(b"other content", identity="event-x"),
        "event version": world.envelope(identity="event-x", event_version=2),
    }[change]
    sent = world.send(other)
    before = world.seed_row(Sent(real, "another"), state, lease_until=world.clock.now() + lease, attempts=attempts)
    assert world.deliver() == []
    assert world.row(sent) == before
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.CONFLICT)]
    assert [row.key for row in other_rows(world, sent)] == [tables.dead_letter_key(sent.sqs_message_id)]
    assert "Fix: publish an unrelated event under a new ID" in str(world.telemetry.lines)
    assert world.calls("open") == []


def test_a_message_leased_by_another_worker_is_deferred_until_the_lease_ends(world: Fakes) -> None:
    """Without an attempt, and hidden for so long that its receive count is not burned."""
    sent = world.send()
    before = world.seed_row(sent, "IN_PROGRESS", lease_until=world.clock.now() + 200, attempts=5)
    assert world.deliver() == [sent.sqs_message_id]
    assert world.row(sent) == before
    assert world.hidden(sent.sqs_message_id) == 201
    assert world.calls() == ["take", "change_visibility"]
    assert world.telemetry.counts[Metric.DEFERRED] == 1


def test_a_deferral_is_capped_at_the_sqs_maximum_visibility_timeout(world: Fakes) -> None:
    sent = world.send()
    world.seed_row(sent, "IN_PROGRESS", lease_until=world.clock.now() + 10**6)
    world.deliver()
    assert world.hidden(sent.sqs_message_id) == SQS_MAX_VISIBILITY_SECONDS


def test_a_redelivery_of_a_dead_lettered_message_is_acknowledged(world: Fakes) -> None:
    sent = world.send()
    before = world.seed_row(sent, "DEAD_LETTERED", attempts=0, attempts_spent=5)
    assert world.deliver() == []
    assert world.row(sent) == before
    assert world.calls() == ["take"]
    assert world.dead_lettered() == []
    assert world.telemetry.counts == {Metric.NEW: 1, Metric.MESSAGE_AGE: 0}


@pytest.mark.parametrize("lease", [30.0, -1.0])
def test_interrupted_dead_lettering_is_finished_when_the_same_message_is_redelivered(
    world: Fakes, lease: float
) -> None:
    sent = world.send()
    world.seed_row(
        sent,
        "DEAD_LETTERING",
        attempts=0,
        attempts_spent=4,
        last_code="Unreadable",
        last_message="a text",
        lease_until=world.clock.now() + lease,
    )
    assert world.deliver() == []
    row = world.row(sent)
    assert (row.state, row.attempts_spent, row.last_code, row.last_message) == (
        "DEAD_LETTERED",
        4,
        "Unreadable",
        "a text",
    )
    assert world.dead_lettered() == [(sent.sqs_message_id, "Unreadable")]
    assert reason_of(world.queue.messages(world.dlq_url)[0])["attempts"] == 4


def test_a_message_is_deferred_while_a_duplicate_is_being_dead_lettered(world: Fakes) -> None:
    sent = world.send()
    before = world.seed_row(
        sent, "DEAD_LETTERING", attempts=0, sqs_message_id="another", lease_until=world.clock.now() + 40
    )
    assert world.deliver() == [sent.sqs_message_id]
    assert world.row(sent) == before
    assert world.hidden(sent.sqs_message_id) == 41
    assert world.dead_lettered() == []


@pytest.mark.parametrize(
    "state, code, reason",
    [
        pytest.param("FAILED", "MissingPayload", "MissingPayload", id="failed"),
        pytest.param("IN_PROGRESS", "MissingPayload", ErrorCode.HANDLER_CRASHED, id="never closed"),
        pytest.param("IN_PROGRESS", None, ErrorCode.HANDLER_CRASHED, id="never closed, first life"),
    ],
)
def test_a_message_with_no_attempts_left_is_dead_lettered_with_its_last_error(
    world: Fakes, state: InboxState, code: str | None, reason: str
) -> None:
    sent = world.send()
    world.seed_row(sent, state, attempts=5, last_code=code, last_message="a text", lease_until=world.clock.now())
    assert world.deliver() == []
    assert world.dead_lettered() == [(sent.sqs_message_id, reason)]
    row = world.row(sent)
    assert (row.state, row.attempts, row.attempts_spent, row.last_code) == ("DEAD_LETTERED", 0, 5, reason)
    assert (row.last_message == "a text") == (state == "FAILED")
    assert world.calls("open") == []


def test_an_inbox_outage_while_taking_the_lease_uses_no_attempt(world: Fakes) -> None:
    sent, healthy = world.send(), world.send()
    world.faults.fail("take", OUTAGE)
    assert world.deliver() == [sent.sqs_message_id]
    assert list(world.table.rows) == [world.key(healthy.envelope)]
    assert world.hidden(sent.sqs_message_id) == Backoff().delay(1, 0.5)
    assert world.telemetry.counts[ErrorCode.UNAVAILABLE] == 1
    assert world.settle() == 1
    assert world.row(sent).attempts == 1


def test_a_row_that_vanishes_while_taking_the_lease_is_treated_as_an_outage(world: Fakes) -> None:
    class Vanishing(InMemoryInbox):
        def take(self, wanted: InboxRow, *, now: float, max_attempts: int) -> Taken | Refused:
            super().take(wanted, now=now, max_attempts=max_attempts)
            return Refused(None)

    world.send()
    with expect_outage():
        world.deliver(world.consumer(table=Vanishing()))
