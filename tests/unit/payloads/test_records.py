"""`PayloadStore.open_record` opens whatever a producer sends, in each form that a function can receive it."""

import json
import os
from dataclasses import replace

import pytest
from aws_lambda_powertools.utilities.data_classes.sqs_event import SQSRecord

from claim_check import Claim, Event, PayloadStore, Producer
from claim_check.errors import ChecksumMismatch, InvalidEnvelope, InvalidSetting, UntrustedReference
from claim_check.foreign.extended_client import POINTER_CLASS
from claim_check.messages.delivery import MessageAttribute, OutgoingMessage
from claim_check.payloads.writer import PayloadWriter
from claim_check.testing import InMemoryObjects
from tests.support.producers import make_producer

BUCKET = "reports"
SMALL = b'{"total": 12}'
LARGE = b"tea,milk\n" * 300_000


@pytest.fixture
def objects():
    return InMemoryObjects()


@pytest.fixture
def payloads(objects):
    return PayloadStore(BUCKET, objects=objects)


def sent(objects, content, *, bucket=BUCKET, compression=None, wire_format="claim-check"):
    writer = PayloadWriter(objects, bucket=bucket, before_send_seconds=3600, compression=compression)
    producer = make_producer(writer, None, queue_url="https://queue.example/1/reports", wire_format=wire_format)
    event = Event("Report", tenant_id="acme", message_id="july", payload=content, content_type="application/json")
    return producer.prepare(event).message


def attributes(message, kind, value):
    return {name: {kind: one.data_type, value: one.value} for name, one in message.attributes.items()}


def in_lambda(message):
    return {"body": message.body, "messageAttributes": attributes(message, "dataType", "stringValue")}


def in_powertools(message):
    return SQSRecord(in_lambda(message))


def in_boto3(message):
    return {"Body": message.body, "MessageAttributes": attributes(message, "DataType", "StringValue")}


def through_topic(message):
    notification = {"Type": "Notification", "TopicArn": "arn:aws:sns:us-east-1:1:t", "MessageId": "m-1"}
    notification |= {"Message": message.body, "MessageAttributes": attributes(message, "Type", "Value")}
    return {"body": json.dumps(notification)}


def open_it(payloads, record, **options):
    with payloads.open_record(record, **options):
        pytest.fail("the block must not start")


@pytest.mark.parametrize("form", [in_lambda, in_powertools, in_boto3, through_topic])
@pytest.mark.parametrize("wire_format", ["claim-check", "extended-client", "extended-client-legacy"])
@pytest.mark.parametrize(
    "content, compression", [(SMALL, None), (LARGE, None), (LARGE, "gzip")], ids=["inline", "claim", "gzip"]
)
def test_every_message_opens_with_its_fields(objects, form, wire_format, content, compression):
    record = form(sent(objects, content, compression=compression, wire_format=wire_format))
    with PayloadStore(BUCKET, objects=objects).open_record(record, tenant_id="acme") as (event, stream):
        assert (event.event_type, event.tenant_id, event.message_id) == ("Report", "acme", "july")
        assert isinstance(event.payload, Claim) == (content is LARGE)
        assert stream.verified
        assert stream.read() == content


def test_an_event_from_a_bus_opens(payloads, objects):
    body = json.dumps({"detail-type": "Report", "detail": json.loads(sent(objects, SMALL).body)})
    with payloads.open_record({"body": body}) as (_, stream):
        assert stream.json() == {"total": 12}


@pytest.mark.parametrize("size", [100, 3_000_000])
def test_a_wrong_checksum_is_raised_before_the_block_starts(payloads, objects, size):
    document = json.loads(sent(objects, os.urandom(size)).body)
    document["payloadRef"]["sha256"] = "0" * 64
    with pytest.raises(ChecksumMismatch):
        open_it(payloads, {"body": json.dumps(document)})


@pytest.mark.parametrize("wire_format", ["claim-check", "extended-client"])
def test_another_bucket_is_never_read(payloads, objects, monkeypatch, wire_format):
    record = in_lambda(sent(objects, LARGE, bucket="other", wire_format=wire_format))
    monkeypatch.setattr(objects, "open", lambda **_: pytest.fail("S3 was asked"))
    with pytest.raises(UntrustedReference, match="bucket"):
        open_it(payloads, record)


@pytest.mark.parametrize("field", ["tenantId", "eventType", "idempotencyKey"])
def test_the_payload_must_belong_to_the_event(payloads, objects, field):
    document = json.loads(sent(objects, LARGE).body) | {field: "other"}
    with pytest.raises(UntrustedReference, match="belongs to another"):
        open_it(payloads, {"body": json.dumps(document)})


def test_another_tenants_inline_event_is_rejected(payloads, objects):
    with pytest.raises(UntrustedReference, match="tenant"):
        open_it(payloads, in_lambda(sent(objects, SMALL)), tenant_id="globex")


def test_other_messages_are_rejected_with_a_fix(payloads, objects):
    stripped = replace(sent(objects, SMALL, wire_format="extended-client"), attributes={})
    pointer = OutgoingMessage(
        body=json.dumps([POINTER_CLASS, {"s3BucketName": BUCKET, "s3Key": "key"}]),
        attributes={"ExtendedPayloadSize": MessageAttribute(data_type="Number", value="3")},
    )
    for record, fix in [
        ({"body": payloads.put(b"tea").to_json()}, "Claim.from_json"),
        ({"body": "hello"}, "not a message from a Producer"),
        (in_boto3(stripped), "MessageAttributeNames"),
        (in_boto3(pointer), "read it with that client"),
    ]:
        with pytest.raises(InvalidEnvelope, match=fix):
            open_it(payloads, record)


@pytest.mark.parametrize("record", ["{}", {"Records": []}, {"Messages": []}, None])
def test_anything_but_one_record_is_a_type_error(payloads, record):
    with pytest.raises(TypeError, match="isn't one SQS message"):
        open_it(payloads, record)


@pytest.mark.parametrize("form", [in_lambda, through_topic])
@pytest.mark.parametrize("content", [SMALL, LARGE], ids=["inline", "claim"])
def test_from_json_says_what_opens_an_envelope(objects, form, content):
    with pytest.raises(InvalidEnvelope, match=r"not a claim\. Fix: .*PayloadStore\.open_record"):
        Claim.from_json(form(sent(objects, content))["body"])


def test_a_producer_for_a_queue_checks_its_arguments():
    with pytest.raises(InvalidSetting, match=r"(?i)compression"):
        Producer.for_queue("https://queue.example/1/reports", bucket=BUCKET, compression="zip")


@pytest.mark.parametrize("empty", ["", None])
@pytest.mark.parametrize("name", ["queue_url", "bucket"])
def test_a_producer_for_a_queue_names_an_empty_argument(name, empty):
    arguments = {"queue_url": "https://queue.example/1/reports", "bucket": BUCKET, name: empty}
    with pytest.raises(InvalidSetting, match=f"^{name}: is empty"):
        Producer.for_queue(**arguments)
