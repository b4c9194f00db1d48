"""`EventStates`: what a publisher learns while a consumer works on its events."""

import uuid
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from claim_check import Event, EventState, EventStates, PermanentError, Unpublished
from claim_check.errors import InvalidEvent, InvalidSetting, ReadRefused, Unavailable, UnsupportedVersion
from claim_check.outbox import Staged
from claim_check.payloads.writer import PayloadWriter
from claim_check.testing.faults import Crash
from tests.support.harness import BUCKET, CONSUMER, EVENT_TYPE, TENANT, Fakes
from tests.support.producers import make_producer

NOT_SEEN = EventState(status="not-seen")


class EmptyFile(PermanentError):
    code = "EmptyFile"


def refuse(_message, _tx):
    raise EmptyFile("the file has no lines")


def fail(_message, _tx):
    raise KeyError("total")


class Pipeline(Fakes):
    """A consumer, with a producer and a reader of states."""

    def __post_init__(self):
        super().__post_init__()
        self.runtime = self.clock.runtime()
        writer = PayloadWriter(self.objects, bucket=BUCKET, before_send_seconds=3600, runtime=self.runtime)
        self.producer = make_producer(writer, self.queue, queue_url=self.queue_url, runtime=self.runtime)
        self.states = EventStates(self.read_row, consumer=CONSUMER, runtime=self.runtime)

    def read_row(self, key):
        """A read that can fail."""
        with self.faults.around("state_row"):
            return self.table.rows.get(key)

    def publish(self, payload=b"tea,2", event_type=EVENT_TYPE, **fields):
        """Publish an event, a moment later."""
        self.clock.advance(1)
        fields = {"tenant_id": TENANT, "message_id": "doc-1"} | fields
        return self.producer.publish(Event(event_type, payload=payload, **fields))

    def state(self, event, **arguments):
        """Status, code and attempts."""
        state = self.states.get(event, **arguments)
        return state.status, state.code, state.attempts

    def only_row(self):
        (row,) = self.table.rows.values()
        return row


@pytest.fixture
def pipeline():
    return Pipeline()


def test_get_reports_each_state_from_publishing_to_completion(pipeline):
    published = pipeline.publish()
    seen = []

    def look(*_):
        assert pipeline.states.get("doc-1", tenant_id=TENANT) == pipeline.states.get(published)
        seen.append((*pipeline.state(published), pipeline.states.get(published).done))

    look()
    pipeline.deliver(pipeline.consumer(fail))
    look()
    pipeline.settle(lambda: pipeline.consumer(look))
    look()
    assert seen == [
        ("not-seen", None, 0, False),
        ("retrying", "HandlerFailed", 1, False),
        ("processing", None, 2, False),
        ("completed", None, 2, True),
    ]
    assert pipeline.states.get(published).updated_at == datetime.fromtimestamp(pipeline.clock.now(), UTC)


def test_the_state_of_a_dead_lettered_event_includes_the_latest_error_code(pipeline):
    published = pipeline.publish()
    pipeline.settle(lambda: pipeline.consumer(fail, max_attempts=2))
    assert pipeline.state(published) == ("dead-lettered", "HandlerFailed", 2)
    pipeline.redrive()
    pipeline.settle(lambda: pipeline.consumer(refuse))
    assert pipeline.state(published) == ("dead-lettered", "EmptyFile", 1)
    pipeline.redrive()
    pipeline.settle()
    assert pipeline.state(published) == ("completed", None, 1)


def test_republished_event_does_not_inherit_the_dead_lettered_state_of_its_first_message(pipeline):
    first = pipeline.publish()
    pipeline.settle(lambda: pipeline.consumer(refuse))
    second = pipeline.publish()
    assert pipeline.states.get(second) == NOT_SEEN
    assert pipeline.state(first) == ("dead-lettered", "EmptyFile", 1)
    pipeline.settle()
    assert pipeline.state(second) == ("completed", None, 1)


def test_producer_clock_skew_does_not_hide_that_a_message_was_dead_lettered(pipeline):
    published = pipeline.publish()
    pipeline.clock.advance(-0.5)
    pipeline.deliver(pipeline.consumer(refuse))
    assert pipeline.state(published) == ("dead-lettered", "EmptyFile", 1)


def test_an_event_is_retrying_once_the_lease_of_a_crashed_attempt_has_expired(pipeline):
    def crash(_message, _tx):
        raise Crash("the process ends")

    published = pipeline.publish()
    with pytest.raises(Crash):
        pipeline.deliver(pipeline.consumer(crash))
    assert pipeline.state(published) == ("processing", None, 1)
    pipeline.clock.advance(3600)
    assert pipeline.state(published) == ("retrying", "HandlerCrashed", 1)


@pytest.mark.parametrize(
    "handler, change, expected",
    [
        (lambda *_: None, lambda inbox, row: inbox.rerun(row), ("retrying", "Rerun")),
        (lambda *_: None, lambda inbox, row: inbox.erase(row), ("completed", "Erased")),
        (fail, lambda inbox, row: inbox.skip(row, note="private"), ("completed", "Skipped")),
        (refuse, lambda inbox, row: inbox.mark_deleted(row, note="private"), ("dead-lettered", "Deleted")),
    ],
    ids=["rerun", "erase", "skip", "delete"],
)
def test_event_state_shows_that_an_operator_reran_erased_skipped_or_deleted_the_event(
    pipeline, handler, change, expected
):
    published = pipeline.publish()
    pipeline.deliver(pipeline.consumer(handler))
    change(pipeline.inbox(), pipeline.only_row())
    assert pipeline.state(published)[:2] == expected
    assert pipeline.state("doc-1", tenant_id=TENANT)[:2] == expected


@pytest.mark.parametrize(
    "accepted, code",
    [({"event_types": {"Other": (1,)}}, "UnsupportedVersion"), ({"tenants": ("other",)}, "UntrustedReference")],
)
def test_a_rejected_message_is_reported_as_dead_lettered_until_it_is_redriven(pipeline, accepted, code):
    published = pipeline.publish()
    stored = {"tenant_id": TENANT, "sqs_message_id": published.sqs_message_id}
    pipeline.settle(lambda: pipeline.consumer(**accepted))
    assert pipeline.state(published) == pipeline.state("doc-1", **stored) == ("dead-lettered", code, 0)
    assert EventStates(pipeline.read_row, consumer="other").get(published) == NOT_SEEN
    pipeline.redrive()
    pipeline.settle()
    assert pipeline.state(published) == pipeline.state("doc-1", **stored) == ("completed", None, 1)


def test_a_rejected_message_does_not_inherit_the_state_of_an_earlier_one_with_its_id(pipeline):
    pipeline.publish()
    pipeline.settle()
    second = pipeline.publish(event_version=2)
    pipeline.settle(lambda: pipeline.consumer(event_types={EVENT_TYPE: (1,)}))
    state = pipeline.state("doc-1", tenant_id=TENANT, sqs_message_id=second.sqs_message_id)
    assert state == ("dead-lettered", "UnsupportedVersion", 0)


def test_the_state_of_an_outbox_event_can_be_looked_up_when_the_tenant_id_is_given(pipeline):
    published = pipeline.publish(idempotency_key="order-7")
    pipeline.settle()
    staged = Staged(message_id="doc-1", idempotency_key="order-7", destination="a", payload=published.envelope.payload)
    assert pipeline.state(staged, tenant_id=TENANT) == ("completed", None, 1)


@pytest.mark.parametrize("other", [{"payload": b"milk,1"}, {"event_type": "Other"}, {"event_version": 2}], ids=str)
def test_reusing_a_completed_event_id_for_different_content_is_reported_as_a_conflict(pipeline, other):
    first = pipeline.publish()
    pipeline.settle()
    second = pipeline.publish(**other)
    conflict = ("dead-lettered", "Conflict", 0)
    assert pipeline.state(second) == conflict
    pipeline.settle()
    assert pipeline.dead_lettered() == [(second.sqs_message_id, "Conflict")]
    assert pipeline.state(second) == conflict
    assert pipeline.state("doc-1", tenant_id=TENANT, sqs_message_id=second.sqs_message_id) == conflict
    assert pipeline.state(first) == pipeline.state("doc-1", tenant_id=TENANT) == ("completed", None, 1)


def test_duplicate_of_a_completed_event_is_immediately_reported_as_completed(pipeline):
    pipeline.publish()
    pipeline.settle()
    assert pipeline.state(pipeline.publish()) == ("completed", None, 1)


def test_an_event_is_found_by_its_idempotency_key(pipeline):
    published = pipeline.publish(idempotency_key="doc-1-v3")
    pipeline.settle()
    assert pipeline.states.get(published).done
    assert pipeline.states.get("doc-1-v3", tenant_id=TENANT).done
    assert pipeline.states.get(replace(published, envelope=None), tenant_id=TENANT).done


def test_state_lookup_prefers_a_published_event_to_a_direct_upload_with_the_same_id(pipeline):
    pipeline.publish(idempotency_key="upload:doc-1")
    pipeline.settle()
    assert pipeline.state("doc-1", tenant_id=TENANT)[0] == "completed"
    published = pipeline.publish()
    assert pipeline.states.get(published) == NOT_SEEN
    pipeline.settle(lambda: pipeline.consumer(refuse))
    assert pipeline.state("doc-1", tenant_id=TENANT)[0] == "dead-lettered"
    assert pipeline.state("upload:doc-1", tenant_id=TENANT)[0] == "completed"


def test_uuid_and_integer_ids_are_accepted_and_scoped_to_the_tenant(pipeline):
    message_id = uuid.UUID(int=7)
    pipeline.publish(tenant_id=42, message_id=message_id)
    pipeline.settle()
    assert pipeline.states.get(message_id, tenant_id=42).done
    assert pipeline.states.get(message_id, tenant_id=43) == NOT_SEEN


def test_an_unknown_state_raises_unsupported_version(pipeline):
    published = pipeline.publish()
    pipeline.settle()
    row = pipeline.only_row()
    pipeline.table.rows[row.key] = replace(row, state="PAUSED")
    with pytest.raises(UnsupportedVersion, match="PAUSED"):
        pipeline.states.get(published, wait_seconds=60)


# --- Waiting --------------------------------------------------------------------------------------------------------


def test_waiting_returns_as_soon_as_the_event_is_done(pipeline):
    published = pipeline.publish()

    def sleep(seconds):
        pipeline.clock.sleep(seconds)
        if len(pipeline.clock.sleeps) == 3:
            pipeline.deliver()

    states = EventStates(pipeline.read_row, consumer=CONSUMER, runtime=replace(pipeline.runtime, sleep=sleep))
    assert states.get(published, wait_seconds=60).status == "completed"
    assert len(pipeline.clock.sleeps) == 3


def test_waiting_backs_off_and_returns_the_last_state_on_timeout(pipeline):
    assert pipeline.states.get(pipeline.publish(), wait_seconds=60) == NOT_SEEN
    pauses = pipeline.clock.sleeps
    assert sum(pauses) == pytest.approx(60)
    assert pauses[0] <= 0.1
    assert 1 <= max(pauses) <= 2


def test_a_state_lookup_raises_immediately_on_an_outage_when_no_wait_is_requested(pipeline):
    published = pipeline.publish()
    assert pipeline.states.get(published) == NOT_SEEN
    pipeline.faults.fail("state_row", Unavailable("throttled"))
    with pytest.raises(Unavailable):
        pipeline.states.get(published)
    assert pipeline.clock.sleeps == []


def test_waiting_continues_through_an_outage(pipeline):
    published = pipeline.publish()
    pipeline.settle()
    pipeline.faults.fail("state_row", Unavailable("throttled"), times=5)
    assert pipeline.states.get(published, wait_seconds=60).status == "completed"


def test_waiting_during_an_outage_returns_the_last_known_state_or_raises_if_there_is_none(pipeline):
    published = pipeline.publish()
    pipeline.deliver(pipeline.consumer(fail))
    pipeline.faults.fail("state_row", Unavailable("throttled"), skip=1, times=1000)
    assert pipeline.states.get(published, wait_seconds=10).status == "retrying"
    with pytest.raises(Unavailable):
        pipeline.states.get(published, wait_seconds=10)


def test_a_missing_permission_ends_a_wait_at_once(pipeline):
    pipeline.faults.fail("state_row", ReadRefused("denied"))
    with pytest.raises(ReadRefused):
        pipeline.states.get(pipeline.publish(), wait_seconds=60)
    assert pipeline.clock.sleeps == []


# --- Bad input ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "event, arguments, field",
    [
        ("doc-1", {}, "tenant_id"),
        ("doc-1", {"tenant_id": "t#1"}, "tenant_id"),
        ("", {"tenant_id": TENANT}, "event"),
        ("\ud800", {"tenant_id": TENANT}, "event"),
        (None, {"tenant_id": TENANT}, "event"),
        (Unpublished(message_id="doc-1", error=Unavailable()), {}, "event"),
        ("doc-1", {"tenant_id": TENANT, "sqs_message_id": "\0"}, "sqs_message_id"),
    ],
    ids=ascii,
)
def test_a_malformed_id_raises_an_error_that_names_the_argument(pipeline, event, arguments, field):
    with pytest.raises(InvalidEvent) as raised:
        pipeline.states.get(event, **arguments)
    assert raised.value.field == field
    assert pipeline.calls("state_row") == []


def test_a_tenant_id_that_differs_from_the_published_event_is_rejected(pipeline):
    with pytest.raises(InvalidEvent, match="tenant_id: 'other' has not published"):
        pipeline.states.get(pipeline.publish(), tenant_id="other")


@pytest.mark.parametrize("seconds", [-1, float("nan"), "30", None, True])
def test_wait_seconds_must_be_a_nonnegative_number(pipeline, seconds):
    with pytest.raises(InvalidSetting, match="wait_seconds"):
        pipeline.states.get("doc-1", tenant_id=TENANT, wait_seconds=seconds)


def test_missing_environment_variable_error_names_the_variable_and_how_to_set_it():
    with pytest.raises(InvalidSetting, match=r"CLAIM_CHECK_STATE_CONSUMER is not set.*state_environment\(\)"):
        EventStates.from_environment({})
