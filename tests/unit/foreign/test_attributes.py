"""A handler can read what a producer sent beside the payload, wherever the message has been in between."""

import json
from dataclasses import replace

import pytest

from claim_check import InvalidSetting
from claim_check.dead_letters.archive import decode_archived, encode_archived
from claim_check.foreign import Decoded, RawMessage
from claim_check.messages.delivery import MessageAttribute
from claim_check.testing import run, run_exported
from claim_check_ops.operations.dlq.export import export_message
from claim_check_ops.operations.inbox.rerun import KeptMessages
from tests.support.dlq_world import DlqWorld, broken
from tests.support.foreign_world import CONTENT, FOREIGN, FOREIGN_BUCKET, notification, pointer, size, text
from tests.support.harness import Sent
from tests.support.other_producers import (
    BUS_EVENT,
    CLAIM,
    CLOUD_EVENT,
    FORMS,
    SENDER,
    SHOP_MESSAGE,
    decode_shop,
)

MORE = {"customerId": "secret-7", "period": {"month": 3, "final": True}}
SUBJECT = CLOUD_EVENT | {"subject": "secret-7"}
NAMED = {"eventId": "e-1", "type": "Export Ready"}

CASES = {
    "CloudEvent": (SUBJECT | {"data": {"total": 1}}, SUBJECT),
    "CloudEvent without data": (SUBJECT, SUBJECT),
    "CloudEvent with a claim": (CLOUD_EVENT | {"data": CLAIM | MORE}, CLOUD_EVENT | {"data": MORE}),
    "claim in a string": (CLOUD_EVENT | {"data": json.dumps(CLAIM | MORE)}, CLOUD_EVENT | {"data": MORE}),
    "EventBridge": (BUS_EVENT | MORE | {"detail": {"total": 1}}, BUS_EVENT | MORE),
    "EventBridge with a claim": (BUS_EVENT | {"detail": MORE | {"claim": CLAIM}}, BUS_EVENT | {"detail": MORE}),
    "EventBridge with a CloudEvent": (BUS_EVENT | {"detail": SUBJECT | {"data": 1}}, BUS_EVENT | {"detail": SUBJECT}),
    "EventBridge with an envelope": (BUS_EVENT | {"detail": FORMS["own key"] | MORE}, BUS_EVENT | {"detail": MORE}),
    "beside a claim": (NAMED | MORE | {"claim": CLAIM}, NAMED | MORE),
    "within a claim": (NAMED | {"Claim": CLAIM | MORE}, NAMED | {"Claim": MORE}),
    "flat claim": (NAMED | CLAIM | MORE, NAMED | MORE),
    "envelope": (FORMS["own key"] | MORE, MORE),
    "references that are no ids": (FORMS["own key"] | {"domainRef": {"a": 1, "b": [2]}}, {"domainRef": {"b": [2]}}),
    "decoded": (SHOP_MESSAGE | MORE, SHOP_MESSAGE | MORE),
}


class Consumer(DlqWorld):
    """A consumer that records the attributes of its messages."""

    def __init__(self, foreign=SENDER):
        super().__init__()
        self.foreign = replace(foreign, decode="shop:decode")
        self.seen = []
        self.objects._write(FOREIGN_BUCKET, "in/1", CONTENT, "binary/octet-stream", {})

    def consumer(self, handler=None, **options):
        """It has a decoder."""
        return super().consumer(handler or self.handle, foreign=self.foreign, decoder=decode_shop, **options)

    def handle(self, message, _tx):
        self.seen.append(dict(message.attributes))

    def rerun(self, handler=None):
        """Send the message of the one row as the command does."""
        (row,) = self.table.rows.values()
        (delivery,) = KeptMessages(self.dlq(), [row]).take(1)
        self.inbox().rerun(row)
        self.send_body(delivery.body, attributes={**delivery.attributes, "redrive": text('{"rerun":true}')})
        self.settle(lambda: self.consumer(handler))


@pytest.mark.parametrize("name", CASES)
def test_the_handler_gets_the_same_fields_and_attributes_after_export_redrive_and_rerun(name, tmp_path):
    document, fields = CASES[name]
    world = Consumer()
    raw = MessageAttribute(data_type="Binary", value=b"\xff\x00")
    world.send_body(json.dumps(document), attributes={"region": text("secret-north"), "raw": raw})
    world.die(handler=lambda message, tx: (world.handle(message, tx), broken(message, tx)))

    (dead,) = world.dlq().sample().messages
    export_message(world.dlq(), dead, tmp_path / "export")
    run_exported(world.handle, tmp_path / "export")
    assert world.redrive_with(world.handle).outcomes() == {"completed": 1}
    world.rerun()
    world.rerun()

    assert world.seen == [fields | {"region": "secret-north", "raw": b"\xff\x00"}] * 5
    assert world.telemetry.lines
    assert "secret" not in str(world.telemetry.lines)
    (row,) = world.table.rows.values()
    world.inbox().erase(row)
    assert [row.message for row in world.table.rows.values()] == [None]


def test_an_sns_notifications_attributes_and_subject_reach_the_handler():
    world = Consumer()
    world.send_body(notification(json.dumps(CLOUD_EVENT), {"region": text("north")}, Subject="March"))
    world.settle()
    assert world.seen == [CLOUD_EVENT | {"region": "north", "Subject": "March"}]


def test_extended_client_and_plain_messages_expose_only_their_sqs_attributes():
    world = Consumer(FOREIGN)
    world.send_body(pointer("in/1"), attributes={"ExtendedPayloadSize": size(len(CONTENT)), "customerId": text("c-7")})
    world.send_body(json.dumps(SUBJECT), attributes={"customerId": text("c-7")})
    world.settle()
    assert world.seen == [{"customerId": "c-7"}] * 2


def test_a_handler_sees_both_values_when_a_body_field_and_an_sqs_attribute_share_a_name():
    world = Consumer()
    world.send_body(json.dumps(CLOUD_EVENT), attributes={"source": text("importer"), "id": text("e-1")})
    world.settle()
    assert world.seen == [CLOUD_EVENT | {"attribute:source": "importer"}]


def test_a_message_with_the_maximum_of_ten_attributes_keeps_them_all_after_two_redrives():
    world = Consumer()
    values = {f"a{number}": str(number) for number in range(10)}
    world.send_body(json.dumps(CLOUD_EVENT), attributes={name: text(value) for name, value in values.items()})
    world.die()
    world.redrive_with(broken, max_attempts=1)
    world.redrive_with(world.handle)
    assert world.seen == [CLOUD_EVENT | values]


def test_a_duplicate_message_is_dropped_even_when_its_attribute_values_differ():
    world = Consumer()
    for subject in ("first", "second"):
        world.send_body(json.dumps(CLOUD_EVENT | {"subject": subject}))
        world.settle()
        world.clock.advance(3600)
    assert (len(world.seen), world.dead_lettered()) == (1, [])
    world.rerun()
    assert world.seen[1].keys() == {*CLOUD_EVENT, "subject"}


@pytest.mark.parametrize("value", ["x" * 2048, float("nan"), "completed by 0.3"], ids=["long", "NaN", "0.3"])
def test_reading_attributes_in_a_rerun_raises_if_they_were_not_stored(value):
    world = Consumer()
    world.send_body(json.dumps(CLOUD_EVENT | {"note": value, "data": 7}))
    world.settle()
    ((key, row),) = world.table.rows.items()
    if value == "completed by 0.3":
        former = {name: value for name, value in json.loads(row.message).items() if name != "attr"}
        world.table.rows[key] = replace(row, message=json.dumps(former))
    payloads = []

    def handle(message, _tx):
        with pytest.raises(InvalidSetting, match="not available in this rerun"):
            _ = message.attributes
        payloads.append(message.read())

    world.rerun(handle)
    world.rerun(handle)
    assert payloads == [b"7"] * 2


def test_a_rerun_is_not_part_of_the_original_trace():
    world = Consumer()
    world.send_body(json.dumps(CLOUD_EVENT), attributes={"traceparent": text("00-1")})
    world.settle()
    (row,) = world.table.rows.values()
    assert world.seen[0]["traceparent"] == "00-1"
    assert "traceparent" not in row.kept_message.rebuilt_body


@pytest.mark.parametrize("attributes", [{}, {"region": "north"}, MORE | CLOUD_EVENT | {"raw": b"\xff"}])
def test_the_testing_kit_passes_any_attributes_to_the_handler(attributes):
    seen = []
    run(lambda message, _tx: seen.append(message.attributes), attributes=attributes)
    assert seen == [attributes]


# --- The message's ID -------------------------------------------------------------------------------------------------
# ``RawMessage.id`` tells a resend from a redelivery.


JOB = '{"jobId": 7}'


class Jobs(DlqWorld):
    def __init__(self, id_of=lambda message: message.id, *, fifo=False):
        super().__init__(fifo=fifo)
        self.foreign = replace(SENDER, decode="not_installed:decode")
        self.id_of = id_of
        self.done = []

    def consumer(self, handler=None, **options):
        return super().consumer(handler or self.handle, foreign=self.foreign, decoder=self.decode, **options)

    def decode(self, message):
        return Decoded(message_id=self.id_of(message), event_type="Job", payload=message.body)

    def handle(self, message, _tx):
        self.done.append(message.message_id)


@pytest.mark.parametrize("id_of, runs", [(lambda message: message.json()["jobId"], 1), (lambda message: message.id, 3)])
def test_three_requests_for_one_job_that_are_each_delivered_twice(id_of, runs):
    world = Jobs(id_of)
    for _ in range(3):
        world.send_body(JOB)
    world.consumer().handle_lambda(world.queue.lambda_event(world.queue_url), remaining_seconds=60)
    world.settle()
    assert (len(world.done), world.dead_ids()) == (runs, [])


def test_two_copies_of_an_sns_notification_have_its_id():
    world = Jobs()
    topic = "arn:aws:sns:us-east-1:000000000000:jobs"
    for _ in range(2):
        world.send_body(json.dumps({"Type": "Notification", "TopicArn": topic, "MessageId": "n-1", "Message": JOB}))
    world.settle()
    assert world.done == ["n-1"]


@pytest.mark.parametrize("fifo", [False, True])
@pytest.mark.parametrize("by_sqs", [False, True])
@pytest.mark.parametrize("archived", [False, True])
def test_the_id_survives_repeated_redrives(archived, by_sqs, fifo):
    world = Jobs(fifo=fifo)
    first_id = world.send_body(JOB)
    for _ in range(2):
        if by_sqs:
            world.moved_by_sqs(Sent(None, world.queued()[0].sqs_message_id))
        else:
            world.die()
        if archived:
            (stored,) = world.archive_all().messages("documents-dlq.fifo" if fifo else "documents-dlq")
            assert decode_archived(encode_archived(stored)).delivery.first_message_id == first_id
            world.queue._queue(world.dlq_url).messages.clear()
        world.redriver(canary_seconds=0).run()
    world.settle()
    assert world.done == [first_id]


def test_the_id_is_optional_and_does_not_affect_equality():
    assert RawMessage(JOB, {}) == RawMessage(JOB, id="m-1")
