"""Which Extended Client messages are accepted, how their IDs are derived, and how this library writes them."""

import base64
import hashlib
import io
import json
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, BinaryIO

import pytest
from hypothesis import given
from hypothesis import strategies as st

from claim_check.dynamodb.transaction import Transaction
from claim_check.errors import (
    ErrorCode,
    InvalidEnvelope,
    InvalidEvent,
    InvalidSetting,
    PermanentError,
    UnsupportedVersion,
    UnverifiedPayload,
)
from claim_check.foreign import extended_client
from claim_check.foreign.extended_client import (
    LEGACY_POINTER_CLASS,
    POINTER_CLASS,
    unwrapped,
)
from claim_check.handler.message import Message
from claim_check.messages.delivery import Delivery, MessageAttribute, from_api, from_lambda
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import decode, encode
from claim_check.messages.event import Event
from claim_check.messages.payload_kinds import Claim, Inline, UnverifiedClaim, UnverifiedInline
from claim_check.metrics import Metric
from claim_check.settings import ConsumerSettings, ForeignMessages, ProducerSettings, WireFormat
from claim_check.spec import object_keys
from claim_check.spec.limits import DEFAULT_RESERVE_BYTES, USER_ATTRIBUTES_MAX
from claim_check.spec.wire_format import (
    ATTRIBUTE_CLAIM_CHECK,
    ATTRIBUTE_DEAD_LETTERED,
    ATTRIBUTE_LEGACY_PAYLOAD_SIZE,
    ATTRIBUTE_PAYLOAD_SIZE,
    ATTRIBUTE_REDRIVE,
)
from tests.support.foreign_world import (
    CONTENT,
    FOREIGN,
    FOREIGN_BUCKET,
    ForeignWorld,
    identity_of,
    notification,
    pointer,
    size,
    text,
)
from tests.support.harness import BUCKET, EVENT_TYPE, TENANT, documents, reason_of, settings

NEW, LEGACY = ATTRIBUTE_PAYLOAD_SIZE, ATTRIBUTE_LEGACY_PAYLOAD_SIZE


@pytest.fixture
def world() -> ForeignWorld:
    return ForeignWorld()


def read(delivery, foreign):
    return extended_client.read(unwrapped(delivery), foreign)


def received(body: str, attributes: Mapping[str, MessageAttribute] | None = None, **more: Any) -> Delivery:
    return Delivery(sqs_message_id="sqs-1", receipt_handle="r-1", body=body, attributes=attributes or {}, **more)


def envelope_of(delivery: Delivery, foreign: ForeignMessages = FOREIGN) -> Envelope:
    return read(delivery, foreign).envelope


# --- Shapes -----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", [POINTER_CLASS, LEGACY_POINTER_CLASS])
@pytest.mark.parametrize("attribute", [NEW, LEGACY])
@pytest.mark.parametrize("wrapped", [False, True])
def test_every_pointer_variant_is_read_raw_or_via_sns(attribute: str, kind: str, wrapped: bool) -> None:
    body, attributes = pointer("in/1", kind=kind), {attribute: size(50)}
    delivery = received(notification(body, attributes)) if wrapped else received(body, attributes)
    found = envelope_of(delivery)
    assert found.payload == UnverifiedClaim(
        bucket=FOREIGN_BUCKET, key="in/1", content_type=FOREIGN.content_type, content_length=50
    )
    assert (found.message_id, found.idempotency_key) == (identity_of("in/1"), identity_of("in/1"))
    assert (found.tenant_id, found.event_type) == (TENANT, EVENT_TYPE)


def test_a_pointer_can_have_extra_fields_in_any_order() -> None:
    body = json.dumps([POINTER_CLASS, {"more": [1], "s3Key": "in/1", "s3BucketName": FOREIGN_BUCKET}], indent=2)
    assert envelope_of(received(body, {NEW: size(1)})).idempotency_key == identity_of("in/1")


def test_an_s3_pointer_without_the_usual_array_wrapper_is_read_and_counted_separately() -> None:
    """aspecto-io/sns-sqs-big-payload#42: one library writes an object where the other writes an array."""
    body = json.dumps({"s3BucketName": FOREIGN_BUCKET, "s3Key": "in/1"})
    found = read(received(body, {NEW: size(1)}), FOREIGN)
    assert found.counter == Metric.FOREIGN_OBJECT
    assert found.envelope.idempotency_key == identity_of("in/1")
    assert read(received(pointer("in/1"), {NEW: size(1)}), FOREIGN).counter == Metric.FOREIGN_POINTER
    assert read(received("hello"), FOREIGN).counter == Metric.FOREIGN_INLINE


@pytest.mark.parametrize("body", ["plain text", "7", '"text"', "{}", '{"v":2,"total":1}', "[1,2]", "{not json", " "])
def test_a_body_in_no_known_format_is_an_unverified_inline_payload(body: str) -> None:
    """aws-powertools/powertools-lambda-typescript#4411: a body is text until it says otherwise."""
    found = envelope_of(received(body))
    assert found.payload == UnverifiedInline(content_type=FOREIGN.content_type, body=body)
    assert found.message_id == "sqs-1"
    assert not found.payload.verified


def test_an_sns_like_body_with_a_non_string_type_is_a_plain_payload() -> None:
    for kind in ("[]", "{}", "null", "7"):
        body = f'{{"TopicArn":"x","Type":{kind}}}'
        assert envelope_of(received(body)).payload == UnverifiedInline(content_type=FOREIGN.content_type, body=body)


@pytest.mark.parametrize("identity", ["\ud800", "x" * 700_000], ids=["no Unicode", "too long"])
def test_a_message_is_dead_lettered_when_the_inbox_cannot_store_its_sns_message_id(
    identity: str, world: ForeignWorld
) -> None:
    sent = world.send_body(notification("text", MessageId=identity))
    assert world.deliver() == []
    assert world.dead_lettered() == [(sent, ErrorCode.INVALID_ENVELOPE)]


def test_json_that_only_resembles_an_envelope_is_a_plain_payload() -> None:
    """Other people's events have message ids and types, too."""
    document = {"messageId": "m", "eventType": "OrderPlaced", "total": 3}
    assert isinstance(envelope_of(received(json.dumps(document))).payload, UnverifiedInline)


def test_tenant_and_event_type_are_read_from_message_attributes() -> None:
    attributes = {"tenantId": text("t-2"), "eventType": text("OrderPlaced"), NEW: size(1)}
    for delivery in (received(pointer("in/1"), attributes), received(notification(pointer("in/1"), attributes))):
        found = envelope_of(delivery)
        assert (found.tenant_id, found.event_type) == ("t-2", "OrderPlaced")


def test_lambda_shaped_and_api_shaped_records_read_the_same() -> None:
    system = {"SentTimestamp": "1796008449973", "ApproximateReceiveCount": "1"}
    of_lambda = from_lambda(
        {
            "eventSource": "aws:sqs",
            "messageId": "sqs-1",
            "receiptHandle": "r",
            "body": pointer("in/1"),
            "attributes": system,
            "messageAttributes": {
                LEGACY: {"dataType": "Number", "stringValue": "50", "stringListValues": [], "binaryListValues": []}
            },
        }
    )
    of_api = from_api(
        {
            "MessageId": "sqs-1",
            "ReceiptHandle": "r",
            "Body": pointer("in/1"),
            "Attributes": system,
            "MessageAttributes": {LEGACY: {"DataType": "Number", "StringValue": "50"}},
        },
        queue="q",
    )
    assert of_lambda is not None
    assert envelope_of(of_lambda) == envelope_of(of_api)


def test_a_native_envelope_is_still_decoded_normally(world: ForeignWorld) -> None:
    ours = world.envelope()
    found = read(received(encode(ours)), FOREIGN)
    assert (found.envelope, found.counter) == (ours, None)
    assert envelope_of(received(notification(encode(ours)))) == ours


# --- Refusals ---------------------------------------------------------------------------------------------------------

REFUSED = {
    "a mark without a pointer": ("plain text", {NEW: size(1)}),
    "an unknown class": (pointer("in/1", kind="com.example.S3Pointer"), {NEW: size(1)}),
    "a pointer of three": (json.dumps([POINTER_CLASS, {"s3BucketName": "b", "s3Key": "k"}, 1]), {NEW: size(1)}),
    "a pointer without a key": (json.dumps([POINTER_CLASS, {"s3BucketName": "b"}]), {NEW: size(1)}),
    "a key that is no text": (json.dumps([POINTER_CLASS, {"s3BucketName": "b", "s3Key": 1}]), {NEW: size(1)}),
    "an endless key": (pointer("k" * 1025), {NEW: size(1)}),
    "a lone surrogate": ('["' + POINTER_CLASS + '",{"s3BucketName":"b","s3Key":"\\ud800"}]', {NEW: size(1)}),
    "a size that is none": (pointer("in/1"), {NEW: text("many")}),
    "a negative size": (pointer("in/1"), {NEW: size(-1)}),
    "a binary size": (pointer("in/1"), {NEW: MessageAttribute(data_type="Binary", value=b"1")}),
    "two sizes": (pointer("in/1"), {NEW: size(1), LEGACY: size(2)}),
    "a pointer without its mark": (pointer("in/1"), {}),
    "an object without its mark": (json.dumps({"s3BucketName": "b", "s3Key": "k"}), {}),
    "another library's pointer": (json.dumps({"S3Payload": {"Id": "1", "Key": "k"}}), {}),
    "a pointer from PHP": (json.dumps([[{"statusCode": 200}, "url"], {"s3BucketName": "b", "s3Key": "k"}]), {}),
    "a mark lost in SNS": (notification(pointer("in/1")), {}),
    "a broken envelope of ours": ('{"v":1,"messageId":"m","payloadRef":{}}', {}),
    "an envelope without a payload": ('{"v":1,"messageId":"m","eventType":"E","tenantId":"t"}', {}),
    "a confirmation of SNS": (notification("You have chosen", Type="SubscriptionConfirmation"), {}),
    "a tenant that is none": ("hello", {"tenantId": text("../t-2")}),
    "an event type that is none": (pointer("in/1"), {NEW: size(1), "eventType": text("a b")}),
    "no body": ("", {}),
    "a broken header": ("{}", {ATTRIBUTE_CLAIM_CHECK: text("{")}),
    "a header that is no object": ("{}", {ATTRIBUTE_CLAIM_CHECK: text("[]")}),
}


@pytest.mark.parametrize("case", REFUSED)
def test_a_malformed_message_is_dead_lettered_without_reading_s3(case: str, world: ForeignWorld) -> None:
    """An unknown shape is dead-lettered as such; neither the handler nor S3 ever sees it."""
    body, attributes = REFUSED[case]
    with pytest.raises(InvalidEnvelope):
        read(received(body, attributes), FOREIGN)
    if not body:
        return
    sent = world.send_body(body, attributes=attributes)
    world.settle()
    assert world.dead_lettered() == [(sent, ErrorCode.INVALID_ENVELOPE)]
    assert "open" not in world.calls()


def test_a_newer_envelope_version_is_rejected_rather_than_treated_as_a_payload() -> None:
    document = {"v": 2, "messageId": "m", "eventType": "E", "tenantId": "t", "content": {}}
    with pytest.raises(UnsupportedVersion):
        read(received(json.dumps(document)), FOREIGN)


@pytest.mark.slow
@given(st.text(max_size=200), st.booleans(), st.booleans())
def test_any_body_is_read_or_raises_a_permanent_error(body: str, marked: bool, wrapped: bool) -> None:
    attributes = {NEW: size(len(body))} if marked else {}
    delivery = received(notification(body, attributes)) if wrapped else received(body, attributes)
    try:
        found = envelope_of(delivery)
    except PermanentError:
        return
    assert not found.payload.verified or isinstance(decode(body), Envelope)
    assert isinstance(found.payload, UnverifiedInline | UnverifiedClaim)


# --- Trust ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("body, attributes", [(pointer("in/1"), {NEW: size(1)}), ("hello", {})])
def test_unverified_messages_are_dead_lettered_unless_allowed(
    body: str, attributes: dict[str, MessageAttribute], world: ForeignWorld
) -> None:
    world.foreign = replace(FOREIGN, allow_unverified=False)
    sent = world.send_body(body, attributes=attributes)
    world.settle()
    assert world.dead_lettered() == [(sent, ErrorCode.UNVERIFIED_PAYLOAD)]
    assert "open" not in world.calls()
    with pytest.raises(UnverifiedPayload):
        read(received(body, attributes), world.foreign)


def test_disabling_plain_bodies_rejects_them_but_still_accepts_pointers(world: ForeignWorld) -> None:
    """Where clients offload everything, whatever else comes is malformed."""
    world.foreign = replace(FOREIGN, plain_bodies=False)
    sent = world.send_body("this is no envelope")
    world.offload()
    world.producer().publish(event(b"{}", "application/json"))
    world.settle()
    assert world.dead_lettered() == [(sent, ErrorCode.INVALID_ENVELOPE)]
    assert len(world.table.applied) == 2


def test_extended_client_messages_are_dead_lettered_without_the_foreign_setting(world: ForeignWorld) -> None:
    world.foreign = None
    sent = [world.offload(), world.send_body("hello")]
    world.settle()
    assert sorted(world.dead_lettered()) == sorted((one, ErrorCode.INVALID_ENVELOPE) for one in sent)


@pytest.mark.parametrize("bucket, key", [("elsewhere", "in/1"), (FOREIGN_BUCKET, "out/1"), (BUCKET, "in/1")])
def test_a_pointer_outside_the_allowed_locations_is_dead_lettered_unread(
    bucket: str, key: str, world: ForeignWorld
) -> None:
    """amazon-sqs-extended-client 1.0.1 reads whatever bucket a message names."""
    world.store(key, bucket=bucket)
    sent = world.send_body(pointer(key, bucket=bucket), attributes={NEW: size(len(CONTENT))})
    world.settle()
    assert world.dead_lettered() == [(sent, ErrorCode.UNTRUSTED_REFERENCE)]
    assert "open" not in world.calls()


def test_the_consumers_own_bucket_cannot_be_a_foreign_bucket() -> None:
    foreign = replace(FOREIGN, buckets=(f"{BUCKET}/in/",))
    with pytest.raises(InvalidSetting, match="own"):
        settings(foreign=foreign)


@pytest.mark.parametrize(
    "wrong", [{"tenant_id": "a b"}, {"event_type": ".."}, {"buckets": ("b*",)}, {"buckets": ("/in",)}]
)
def test_invalid_settings_for_extended_client_messages_are_rejected(wrong: dict[str, Any]) -> None:
    with pytest.raises(InvalidSetting):
        replace(FOREIGN, **wrong)


# --- Handling ---------------------------------------------------------------------------------------------------------


def test_a_pointer_is_handled_and_marked_unverified(world: ForeignWorld) -> None:
    seen: list[tuple[bool, str]] = []

    def handler(message: Message, tx: Transaction) -> None:
        documents(message, tx)
        seen.append((message.verified, message.sha256))

    world.offload()
    assert world.deliver(world.consumer(handler)) == []
    assert seen == [(False, hashlib.sha256(CONTENT).hexdigest())]
    row = world.row_of(identity_of("in/1"))
    assert (row.state, row.payload_bucket, row.payload_key) == ("COMPLETED", FOREIGN_BUCKET, "in/1")
    assert row.fingerprint == f"unverified-{len(CONTENT)}:{EVENT_TYPE}:1"
    assert world.telemetry.counts[Metric.UNVERIFIED] == 1
    assert world.telemetry.counts[Metric.FOREIGN_POINTER] == 1
    assert "in/1" not in str(world.telemetry.lines)
    assert world.objects.bodies[0].closed


def test_an_inline_message_is_handled_and_marked_unverified(world: ForeignWorld) -> None:
    sent = world.send_body("hello")
    assert world.deliver() == []
    row = world.row_of(f"message-{sent}")
    assert (row.state, row.message_id) == ("COMPLETED", sent)
    assert row.fingerprint.startswith("unverified-")
    assert world.telemetry.counts[Metric.UNVERIFIED] == 1


def test_a_verified_message_is_not_counted_as_unverified(world: ForeignWorld) -> None:
    world.send()
    world.deliver()
    assert Metric.UNVERIFIED not in world.telemetry.counts


def test_sha256_of_an_unverified_payload_is_computed_from_its_content(world: ForeignWorld) -> None:
    hashes: list[str] = []

    def reading(message: Message, _: Transaction) -> None:
        hashes.append(message.sha256)

    def not_reading(message: Message, tx: Transaction) -> None:
        with pytest.raises(ValueError, match="payload access 'none'"):
            reading(message, tx)

    for number, (handler, access) in enumerate([(reading, "stream"), (not_reading, "none")]):
        world.offload(f"in/{number}")
        assert world.deliver(world.consumer(handler, access=access)) == []
    assert hashes == [hashlib.sha256(CONTENT).hexdigest()]


@pytest.mark.parametrize("told", [len(CONTENT) - 1, len(CONTENT) + 1])
def test_a_payload_whose_length_differs_from_the_size_attribute_is_dead_lettered(
    told: int, world: ForeignWorld
) -> None:
    world.store()
    sent = world.send_body(pointer("in/1"), attributes={NEW: size(told)})
    world.settle()
    assert world.dead_lettered() == [(sent, ErrorCode.CHECKSUM_MISMATCH)]


def test_a_payload_that_fails_the_s3_checksum_is_dead_lettered_with_no_writes(world: ForeignWorld) -> None:
    sent = world.offload()
    world.objects.corrupt(FOREIGN_BUCKET, "in/1", bytes(reversed(CONTENT)))
    world.settle()
    assert world.dead_lettered() == [(sent, ErrorCode.CHECKSUM_MISMATCH)]
    assert world.table.applied == []


def test_an_object_without_a_full_checksum_is_checked_only_by_length(world: ForeignWorld) -> None:
    """A multipart object has a checksum of checksums: it is compared with nothing."""
    world.offload()
    (version,) = world.objects.objects[FOREIGN_BUCKET, "in/1"]
    assert version is not None
    world.objects.objects[FOREIGN_BUCKET, "in/1"] = [replace(version, info=replace(version.info, checksum=None))]
    assert world.deliver() == []
    assert len(world.table.applied) == 1


def test_a_missing_payload_fails_only_its_own_message(world: ForeignWorld) -> None:
    """awslabs/amazon-sqs-java-extended-client-lib#30: there the whole receive fails, again and again."""
    for number in range(3):
        world.offload(f"in/{number}")
    world.objects.delete(FOREIGN_BUCKET, "in/1")
    assert len(world.deliver()) == 1
    assert len(world.table.applied) == 2
    assert world.row_of(identity_of("in/1")).last_code == ErrorCode.MISSING_PAYLOAD


def test_the_payload_is_never_deleted(world: ForeignWorld) -> None:
    world.offload()
    world.settle()
    assert world.objects.content(FOREIGN_BUCKET, "in/1") == CONTENT


# --- Identity ---------------------------------------------------------------------------------------------------------


def test_a_pointer_sent_twice_is_processed_once(world: ForeignWorld) -> None:
    world.offload()
    world.offload()
    world.settle()
    assert len(world.table.applied) == 1
    assert world.telemetry.counts[Metric.DUPLICATE] == 1


def test_the_same_pointer_with_another_size_is_a_conflict(world: ForeignWorld) -> None:
    """A key that a sender chose and used twice: told, where it can be."""
    world.offload()
    world.settle()
    second = world.offload(content=b"something else")
    world.settle()
    assert world.dead_lettered() == [(second, ErrorCode.CONFLICT)]


def test_two_messages_with_the_same_body_are_both_processed(world: ForeignWorld) -> None:
    world.send_body("hello")
    world.send_body("hello")
    world.settle()
    assert len(world.table.applied) == 2


def test_a_notification_that_sns_delivers_twice_is_processed_once(world: ForeignWorld) -> None:
    for _ in range(2):
        world.send_body(notification("hello"))
    world.settle()
    assert len(world.table.applied) == 1


@pytest.mark.parametrize("attribute", [False, True])
@pytest.mark.parametrize("fifo", [False, True])
def test_an_inline_message_keeps_its_inbox_row_across_repeated_redrives(fifo: bool, attribute: bool) -> None:
    """Dead-lettered twice and sent back twice it is the same work: its row, and its effect once."""

    def broken(_: Message, __: Transaction) -> None:
        raise PermanentError("not yet")

    world = ForeignWorld(fifo=fifo)
    first = world.send_body("hello")
    lives = [first]
    for _ in range(2):
        world.settle(lambda: world.consumer(broken))
        (copy,) = world.queue.messages(world.dlq_url)
        reason = reason_of(copy)
        assert reason["originalMessageId"] == lives[-1]
        assert reason.get("firstMessageId", first) == first
        lives += world.redrive(attribute=attribute)
    world.settle()
    assert len(set(lives)) == 3
    assert world.row_of(f"message-{first}").state == "COMPLETED"
    assert len(world.table.applied) == 1


def test_dead_lettering_a_pointer_with_ten_attributes_keeps_its_size_attribute(world: ForeignWorld) -> None:
    """Ten attributes leave no room for the reason: what goes is never what makes it a pointer."""
    attributes = {f"A{number}": text("x") for number in range(8)} | {"tenantId": text(TENANT)}
    world.store()
    world.send_body(pointer("in/1"), attributes={LEGACY: size(len(CONTENT)), **attributes})
    calls = iter([PermanentError("not yet")])

    def handler(message: Message, tx: Transaction) -> None:
        for error in calls:
            raise error
        documents(message, tx)

    consumer = world.consumer(handler)
    world.settle(lambda: consumer)
    (copy,) = world.queue.messages(world.dlq_url)
    assert len(copy.message.attributes) == 10
    assert reason_of(copy)["droppedAttributes"] == ["A7"]
    world.redrive()
    world.settle(lambda: consumer)
    assert world.row_of(identity_of("in/1")).state == "COMPLETED"


# --- What ours look like ----------------------------------------------------------------------------------------------


def event(payload: Any = b"words of a file", content_type: str = "text/plain", **fields: Any) -> Event:
    base = {"tenant_id": TENANT, "event_type": EVENT_TYPE, "message_id": "e-1", "correlation_id": "c-1"}
    return Event(**{**base, **fields}, payload=payload, content_type=content_type)


def sent_by(world: ForeignWorld, wire_format: WireFormat, *events: Event) -> list[Any]:
    for one in events:
        world.producer(wire_format).publish(one)
    return [one.message for one in world.queued()]


def test_the_producer_writes_an_extended_client_pointer_and_its_attributes(world: ForeignWorld) -> None:
    (message,) = sent_by(world, "extended-client", event(attributes={"colour": "red"}))
    written, fields = json.loads(message.body)
    assert (written, fields["s3BucketName"]) == (POINTER_CLASS, BUCKET)
    assert world.objects.content(BUCKET, fields["s3Key"]) == b"words of a file"
    assert object_keys.parse_object_key(fields["s3Key"]) is not None, "deterministic, under our prefix"
    assert (fields["sha256"], fields["contentLength"]) == (hashlib.sha256(b"words of a file").hexdigest(), 15)
    assert message.attributes == {
        "eventType": text(EVENT_TYPE),
        "tenantId": text(TENANT),
        "colour": text("red"),
        NEW: size(15),
    }


def test_the_extended_client_legacy_format_is_written_and_read(world: ForeignWorld) -> None:
    (message,) = sent_by(world, "extended-client-legacy", event())
    assert json.loads(message.body)[0] == "com.amazon.sqs.javamessaging.MessageS3Pointer"
    assert message.attributes["SQSLargePayloadSize"] == size(15)
    assert NEW not in message.attributes
    world.settle()
    assert world.telemetry.counts[Metric.PROCESSED] == 1


def test_the_producer_sends_an_inline_payload_as_the_unmodified_body(world: ForeignWorld) -> None:
    (message,) = sent_by(world, "extended-client", event(b'{"a": 1}', "application/json"))
    assert message.body == '{"a": 1}'
    assert set(message.attributes) == {"eventType", "tenantId", "claimCheck"}


@pytest.mark.parametrize("content, content_type", [(b'{"a": 1}', "application/json"), (b"words", "text/plain")])
@pytest.mark.parametrize("versioned", [False, True])
def test_our_own_extended_client_messages_are_verified_and_keep_their_ids(
    content: bytes,
    content_type: str,
    versioned: bool,
    world: ForeignWorld,
) -> None:
    world.foreign = replace(FOREIGN, allow_unverified=False, buckets=())
    world.objects.versioned = versioned
    seen: list[Message] = []

    def handler(message: Message, tx: Transaction) -> None:
        documents(message, tx)
        seen.append(message)

    published = world.producer().publish(event(content, content_type, domain_ref={"n": 1}))
    world.producer().publish(event(content, content_type, domain_ref={"n": 1}))
    world.settle(lambda: world.consumer(handler))
    (message,) = seen
    assert message.payload == published.payload
    assert (message.verified, message.message_id, message.correlation_id) == (True, "e-1", "c-1")
    assert (message.content_type, message.domain_ref) == (content_type, {"n": 1})
    assert world.telemetry.counts[Metric.DUPLICATE] == 1
    assert Metric.UNVERIFIED not in world.telemetry.counts


def test_our_own_pointer_with_a_forged_size_or_hash_is_dead_lettered(world: ForeignWorld) -> None:
    (message,) = sent_by(world, "extended-client", event())
    world.queue._queue(world.queue_url).messages.clear()
    wrong_size = world.send_body(message.body, attributes={**message.attributes, NEW: size(16)})
    forged = message.body.replace(
        hashlib.sha256(b"words of a file").hexdigest() + '","contentL', "0" * 64 + '","contentL'
    )
    assert forged != message.body
    wrong_hash = world.send_body(forged, attributes=message.attributes)
    world.settle()
    assert sorted(world.dead_lettered()) == sorted(
        [(wrong_size, ErrorCode.INVALID_ENVELOPE), (wrong_hash, ErrorCode.CHECKSUM_MISMATCH)]
    )


def test_our_own_pointer_to_another_tenants_payload_is_dead_lettered(world: ForeignWorld) -> None:
    (message,) = sent_by(world, "extended-client", event())
    world.queue._queue(world.queue_url).messages.clear()
    sent = world.send_body(
        message.body.replace(f'"tenantId":"{TENANT}"', '"tenantId":"t-2"'), attributes=message.attributes
    )
    world.settle()
    assert world.dead_lettered() == [(sent, ErrorCode.UNTRUSTED_REFERENCE)]


def test_a_payload_that_looks_like_an_envelope_stays_a_payload(world: ForeignWorld) -> None:
    content = encode(world.envelope(b"{}", inline=True)).encode()
    seen: list[bytes] = []
    world.producer().publish(event(content, "application/json"))
    world.settle(lambda: world.consumer(lambda message, _: seen.append(message.read())))
    assert seen == [content]


@pytest.mark.parametrize("payload", [b"\xff\xfe", b"text cut \xe2\x82", io.BytesIO(b"\x00\x9f" * 200_000)])
def test_the_producer_rejects_a_non_utf8_payload_before_writing_anything(
    payload: bytes | BinaryIO, world: ForeignWorld
) -> None:
    with pytest.raises(InvalidEvent, match="UTF-8"):
        world.producer().publish(event(payload, "application/octet-stream"))
    assert world.calls() == []


def test_utf8_validation_accepts_characters_that_span_chunks(world: ForeignWorld, tmp_path: Path) -> None:
    path = tmp_path / "text"
    path.write_text("€" * 300_000, encoding="utf-8")
    world.producer().publish(event(path))
    assert len(world.objects.keys(BUCKET)) == 1


def test_a_payload_with_characters_that_sqs_rejects_is_stored_in_s3(world: ForeignWorld) -> None:
    published = world.producer().publish(event('"\uffff"'.encode(), "application/json"))
    assert isinstance(published.payload, Claim)
    plain = world.producer("claim-check").publish(event('"\uffff"'.encode(), "application/json", message_id="e-2"))
    assert isinstance(plain.payload, Inline)


def test_attributes_stay_within_the_sqs_limit_after_dead_lettering_and_redrive(world: ForeignWorld) -> None:
    """Two of ours, five of the user's, the mark or the header: with `deadLettered` and `redrive` they are ten."""
    full = {f"mine{number}": "x" for number in range(USER_ATTRIBUTES_MAX)}
    messages = sent_by(
        world,
        "extended-client",
        event(attributes=full),
        event(b"{}", "application/json", message_id="e-2", attributes=full),
    )
    for message in messages:
        assert len({*message.attributes, ATTRIBUTE_DEAD_LETTERED, ATTRIBUTE_REDRIVE}) == 10


def test_message_attributes_count_toward_the_inline_limit(world: ForeignWorld) -> None:
    """A payload travels inline exactly as long as the whole message fits, header included."""
    for limit in range(300, 560, 5):
        one = event(b'"' + b"x" * 100 + b'"', "application/json", message_id=f"e-{limit}")
        published = world.producer(inline_limit_bytes=limit + DEFAULT_RESERVE_BYTES).publish(one)
        message = world.queued()[-1].message
        assert isinstance(published.payload, Claim) or message.size <= limit
    kinds = {json.loads(one.message.body).__class__ for one in world.queued()}
    assert kinds == {str, list}


def test_fifo_deduplication_uses_the_event_id_rather_than_the_pointer() -> None:
    """amazon-sqs-extended-client 1.0.1: a random key defeats content-based deduplication."""
    world = ForeignWorld(fifo=True)
    for _ in range(2):
        world.producer().publish(event(group_id="g"))
    world.producer().publish(event(group_id="g", message_id="e-2"))
    first, second = (one.message.deduplication_id for one in world.queued())
    assert None not in {first, second}
    assert first != second
    assert len(world.objects.keys(BUCKET)) == 2


def test_publishing_does_not_modify_the_callers_attributes(world: ForeignWorld) -> None:
    """timothymugayi/boto3-sqs-extended-client-lib#8: there the second send says that the attribute is reserved."""
    attributes = {"colour": "red"}
    for number in range(2):
        world.producer().publish(event(attributes=attributes, message_id=f"e-{number}"))
    assert attributes == {"colour": "red"}
    assert len(world.queued()) == 2


# --- Settings ---------------------------------------------------------------------------------------------------------

CONSUMER_VARIABLES = {
    "CLAIM_CHECK_CONSUMER": "c",
    "CLAIM_CHECK_BUCKET": "b",
    "CLAIM_CHECK_QUEUE_URL": "q",
    "CLAIM_CHECK_INBOX_TABLE": "t",
    "CLAIM_CHECK_INBOX_TTL_SECONDS": "1",
    "CLAIM_CHECK_HANDLER": "a:b",
}


def test_settings_for_extended_client_messages_are_read_from_the_environment() -> None:
    assert ConsumerSettings.from_environment(CONSUMER_VARIABLES).foreign is None
    foreign = {
        "tenant_id": "t-1",
        "event_type": "OrderPlaced",
        "event_version": 2,
        "buckets": ["one", "two/in/"],
        "allow_unverified": True,
        "plain_bodies": False,
    }
    variables = ConsumerSettings.to_environment(foreign=foreign)
    assert ConsumerSettings.from_environment({**CONSUMER_VARIABLES, **variables}).foreign == ForeignMessages(
        tenant_id="t-1",
        event_type="OrderPlaced",
        event_version=2,
        buckets=("one", "two/in/"),
        allow_unverified=True,
        plain_bodies=False,
    )


@pytest.mark.parametrize(
    "foreign",
    [
        "t-1",
        '{"tenant_id":"t-1","event_type":"OrderPlaced","event_version":0}',
        '{"tenant_id":"t-1","event_type":"OrderPlaced","allow_unverified":"yes"}',
        '{"tenant_id":"t-1","event_type":"OrderPlaced","bucket":"b"}',
    ],
)
def test_malformed_extended_client_settings_in_the_environment_are_rejected(foreign: str) -> None:
    with pytest.raises(InvalidSetting, match="CLAIM_CHECK_FOREIGN"):
        ConsumerSettings.from_environment({**CONSUMER_VARIABLES, "CLAIM_CHECK_FOREIGN": foreign})


def test_wire_format_is_read_from_the_environment_and_validated() -> None:
    variables = {"CLAIM_CHECK_BUCKET": "b", "CLAIM_CHECK_QUEUE_URL": "q", "CLAIM_CHECK_BEFORE_SEND_SECONDS": "1"}
    assert ProducerSettings.from_environment(variables).wire_format == "claim-check"
    variables["CLAIM_CHECK_WIRE_FORMAT"] = "extended-client"
    assert ProducerSettings.from_environment(variables).wire_format == "extended-client"
    with pytest.raises(InvalidSetting):
        ProducerSettings.from_environment({**variables, "CLAIM_CHECK_WIRE_FORMAT": "java"})


def test_binary_or_malformed_sns_attributes_do_not_prevent_decoding() -> None:
    body = notification("hello")
    document = json.loads(body)
    document["MessageAttributes"] = {
        "good": {"Type": "Binary", "Value": base64.b64encode(b"x").decode()},
        "bad": {"Type": "Binary", "Value": "?"},
        "odd": 7,
    }
    assert envelope_of(received(json.dumps(document))).message_id == "sns-message-1"
