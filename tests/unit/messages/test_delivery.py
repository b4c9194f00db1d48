"""Received messages are parsed in every form, and unreadable parts are left out."""

import base64
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from claim_check.messages.delivery import (
    Delivery,
    MessageAttribute,
    OutgoingMessage,
    from_api,
    from_lambda,
    is_fifo,
    queue_name,
)
from claim_check.settings import ForwarderSettings
from claim_check.testing.queue import size_of

RECORD: dict[str, Any] = {
    "messageId": "m-1",
    "receiptHandle": "handle",
    "body": "a body",
    "attributes": {
        "SentTimestamp": "1783332930250",
        "ApproximateReceiveCount": "3",
        "MessageGroupId": "g-1",
        "AWSTraceHeader": "Root=1",
        "SequenceNumber": "18849496460467696128",
    },
    "messageAttributes": {
        "text": {"dataType": "String", "stringValue": "ü"},
        "number": {"dataType": "Number.int", "stringValue": "7"},
        "bytes": {"dataType": "Binary.gif", "binaryValue": base64.b64encode(b"\0\1").decode()},
    },
    "eventSource": "aws:sqs",
    "eventSourceARN": "arn:aws:sqs:us-east-1:000000000000:documents",
}


def read(**changes: Any) -> Delivery:
    """The record with changes; it is one of SQS's."""
    delivery = from_lambda({**RECORD, **changes})
    assert delivery is not None
    return delivery


def system(**changes: Any) -> Delivery:
    return read(attributes={**RECORD["attributes"], **changes})


def with_attributes(**attributes: Any) -> dict[str, MessageAttribute]:
    return dict(read(messageAttributes=attributes).attributes)


def test_from_lambda_reads_every_field_of_a_record() -> None:
    assert read() == Delivery(
        sqs_message_id="m-1",
        receipt_handle="handle",
        body="a body",
        attributes={
            "text": MessageAttribute(data_type="String", value="ü"),
            "number": MessageAttribute(data_type="Number.int", value="7"),
            "bytes": MessageAttribute(data_type="Binary.gif", value=b"\0\1"),
        },
        queue="documents",
        sent_at=1_783_332_930.25,
        receive_count=3,
        group_id="g-1",
        trace_header="Root=1",
        sequence_number="18849496460467696128",
    )


@pytest.mark.parametrize(
    "record",
    [
        None,
        "text",
        [],
        {},
        {**RECORD, "eventSource": "aws:sns"},
        {name: value for name, value in RECORD.items() if name != "eventSource"},
        *({**RECORD, name: value} for name in ("messageId", "receiptHandle") for value in (None, "", 7)),
        *({**RECORD, "body": value} for value in (None, 7)),
    ],
    ids=[
        *("nothing", "text", "list", "empty", "of SNS", "of nobody"),
        *(f"{name} {value}" for name in ("id", "handle") for value in ("missing", "empty", "number")),
        *("body missing", "body number"),
    ],
)
def test_from_lambda_returns_none_for_a_record_that_is_not_from_sqs(record: object) -> None:
    assert from_lambda(record) is None


def test_an_empty_body_is_accepted() -> None:
    assert read(body="").body == ""


@pytest.mark.parametrize("attributes", [None, "text", [], {}], ids=["none", "text", "list", "empty"])
def test_missing_system_attributes_get_default_values(attributes: object) -> None:
    found = read(attributes=attributes)
    assert (found.sent_at, found.receive_count, found.group_id, found.trace_header) == (0, 1, None, None)


@pytest.mark.parametrize("arn", [None, 7, ""], ids=["none", "number", "empty"])
def test_queue_name_is_empty_without_a_valid_arn(arn: object) -> None:
    assert read(eventSourceARN=arn).queue == ""


@pytest.mark.parametrize(
    "value,count",
    [("0", 1), ("1", 1), ("2", 2), ("-2", 1), ("2.5", 1), ("²", 1), ("٣", 1), ("", 1), (2, 1), (None, 1)],
    ids=["0", "1", "2", "negative", "fraction", "superscript", "Arabic", "empty", "a number", "none"],
)
def test_a_receive_count_is_at_least_one(value: object, count: int) -> None:
    assert system(ApproximateReceiveCount=value).receive_count == count


@pytest.mark.parametrize("digits,read_as", [(19, 9_999_999_999_999_999_999), (20, 0)], ids=["19 digits", "20 digits"])
def test_a_timestamp_beyond_64_bits_is_ignored(digits: int, read_as: int) -> None:
    assert system(SentTimestamp="9" * digits).sent_at == read_as / 1000


@pytest.mark.parametrize("value", ["", None, 7], ids=["empty", "none", "number"])
def test_a_non_string_group_id_or_trace_header_is_ignored(value: object) -> None:
    found = system(MessageGroupId=value, AWSTraceHeader=value)
    assert (found.group_id, found.trace_header) == (None, None)


# --- Message attributes -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("raw", [None, "text", []], ids=["none", "text", "list"])
def test_message_attributes_that_are_not_a_mapping_are_ignored(raw: object) -> None:
    assert read(messageAttributes=raw).attributes == {}


@pytest.mark.parametrize(
    "raw",
    [
        None,
        "text",
        {"stringValue": "x"},
        {"dataType": 7, "stringValue": "x"},
        {"dataType": "String"},
        {"dataType": "String", "stringValue": ""},
        {"dataType": "String", "stringValue": 7},
        {"dataType": "Binary", "stringValue": "eA=="},
        {"dataType": "Binary", "binaryValue": 7},
        {"dataType": "Binary", "binaryValue": "no Base64!"},
        {"dataType": "Binary", "binaryValue": "eA="},
    ],
    ids=[
        *("none", "text", "no type", "type of another kind", "no value", "empty", "number"),
        *("binary as text", "binary as number", "no Base64", "padding cut off"),
    ],
)
def test_a_malformed_attribute_is_dropped_and_the_others_are_kept(raw: object) -> None:
    other = {"dataType": "String", "stringValue": "x"}
    assert with_attributes(bad=raw, good=other) == {"good": MessageAttribute(data_type="String", value="x")}


def test_an_attribute_with_a_non_string_name_is_dropped() -> None:
    assert read(messageAttributes={7: {"dataType": "String", "stringValue": "x"}}).attributes == {}


# --- As ReceiveMessage answers ----------------------------------------------------------------------------------------


def test_from_api_reads_every_field_of_a_message() -> None:
    message = {
        "MessageId": "m-1",
        "ReceiptHandle": "handle",
        "Body": "a body",
        "Attributes": {**RECORD["attributes"], "DeadLetterQueueSourceArn": "arn:aws:sqs:us-east-1:0:documents"},
        "MessageAttributes": {
            "text": {"DataType": "String", "StringValue": "ü"},
            "bytes": {"DataType": "Binary.gif", "BinaryValue": b"\0\1"},
        },
    }
    assert from_api(message, queue="documents-dlq") == Delivery(
        sqs_message_id="m-1",
        receipt_handle="handle",
        body="a body",
        attributes={
            "text": MessageAttribute(data_type="String", value="ü"),
            "bytes": MessageAttribute(data_type="Binary.gif", value=b"\0\1"),
        },
        queue="documents-dlq",
        sent_at=1_783_332_930.25,
        receive_count=3,
        group_id="g-1",
        trace_header="Root=1",
        dead_letter_source="arn:aws:sqs:us-east-1:0:documents",
        sequence_number="18849496460467696128",
    )


def test_from_api_accepts_a_message_with_only_an_id_and_a_receipt_handle() -> None:
    least = from_api({"MessageId": "m-1", "ReceiptHandle": "handle"}, queue="q")
    assert least == Delivery(sqs_message_id="m-1", receipt_handle="handle", body="", queue="q")
    assert (least.sent_at, least.receive_count, least.sequence_number, least.dead_letter_source) == (0, 1, None, None)


# --- What attributes of ours say --------------------------------------------------------------------------------------


def noting(**attributes: str | bytes) -> Delivery:
    made = {name: MessageAttribute(data_type="String", value=value) for name, value in attributes.items()}
    return Delivery(sqs_message_id="m-3", receipt_handle="r", body="", attributes=made)


@pytest.mark.parametrize(
    "value,number",
    [
        ('{"round":1}', 1),
        ('{"round":2}', 2),
        ('{"round":999999}', 999_999),
        ('{"round":1000000}', 1),
        ('{"round":0}', 1),
        ('{"round":-1}', 1),
        ('{"round":true}', 1),
        ('{"round":"2"}', 1),
        ('{"round":2.0}', 1),
        ("{}", 1),
        ("[]", 1),
        ("no JSON", 1),
        ("[" * 100_000, 1),
        (b"\xff", 1),
    ],
    ids=[
        *("first", "second", "most", "too many", "zero", "negative", "truth", "text", "fraction", "no round"),
        *("no object", "no JSON", "too deep", "bytes"),
    ],
)
def test_a_message_counts_as_redriven_even_when_its_redrive_attribute_is_malformed(
    value: str | bytes, number: int
) -> None:
    found = noting(redrive=value)
    assert (found.redrive_round, found.redriven, found.sent_back) == (number, True, True)


def test_message_moved_from_the_dlq_by_sqs_is_not_mistaken_for_a_cli_redrive() -> None:
    moved, new = noting(deadLettered='{"errorCode":"Stale"}'), noting(other='{"round":2}')
    assert (moved.redrive_round, moved.redriven, moved.sent_back) == (0, False, True)
    assert (new.redrive_round, new.redriven, new.sent_back) == (0, False, False)


@pytest.mark.parametrize(
    "attributes,first",
    [
        ({}, "m-3"),
        ({"deadLettered": '{"originalMessageId":"m-2"}'}, "m-2"),
        ({"deadLettered": '{"originalMessageId":"m-2","firstMessageId":"m-1"}'}, "m-1"),
        ({"redrive": '{"originalMessageId":"m-2"}'}, "m-2"),
        ({"deadLettered": '{"originalMessageId":"m-2"}', "redrive": '{"originalMessageId":"m-1"}'}, "m-2"),
        ({"deadLettered": "{}", "redrive": '{"firstMessageId":"m-1"}'}, "m-1"),
        ({"deadLettered": '{"originalMessageId":7}'}, "m-3"),
        ({"deadLettered": '{"firstMessageId":"","originalMessageId":"m-2"}'}, "m-2"),
        ({"deadLettered": '{"originalMessageId":"\\ud800"}'}, "m-3"),
        ({"deadLettered": f'{{"originalMessageId":"{"x" * 129}"}}'}, "m-3"),
    ],
    ids=[
        "first life",
        "deadLettered",
        "dead-lettered twice",
        "sent back",
        "both",
        "dead-lettered by others",
        "no text",
        "empty",
        "no Unicode",
        "no id",
    ],
)
def test_first_message_id_is_the_sqs_id_from_before_any_dead_lettering(attributes: dict[str, str], first: str) -> None:
    assert noting(**attributes).first_message_id == first


def test_json_message_attribute_is_parsed_and_defaults_to_an_empty_dict() -> None:
    assert noting().noted("deadLettered") == {}
    assert noting(deadLettered='{"a":1}').noted("deadLettered") == {"a": 1}


@pytest.mark.parametrize("end, fifo", [("", False), (".fifo", True), (".fifo\n", True), (".fifo/", False)])
def test_is_fifo_checks_the_queue_name_suffix(end: str, fifo: bool) -> None:
    assert is_fifo(f"https://sqs.eu-west-1.amazonaws.com/0/orders{end}") == fifo


def test_a_trailing_newline_is_stripped_from_an_environment_variable() -> None:
    variables = {"CLAIM_CHECK_INGEST_QUEUE_URL": "https://sqs/0/orders.fifo\n"}
    assert ForwarderSettings.from_environment(variables).queue_url == "https://sqs/0/orders.fifo"


@pytest.mark.parametrize(
    "destination",
    [
        "orders",
        "https://sqs.test/1/orders",
        "arn:aws:sqs:eu-west-1:1:orders",
        "arn:aws:events:eu-west-1:1:event-bus/orders",
    ],
)
def test_queue_name_is_the_last_part_of_a_url_or_arn(destination: str) -> None:
    assert queue_name(destination) == "orders"


# --- Message sizes ----------------------------------------------------------------------------------------------------
# Message sizes against an oracle that counts the bytes of the request that boto3 would send.


TEXT = st.text(st.characters(exclude_categories=["Cs"]), max_size=50)
ATTRIBUTE = st.one_of(
    st.builds(MessageAttribute, data_type=st.sampled_from(["String", "Number", "String.custom"]), value=TEXT),
    st.builds(MessageAttribute, data_type=st.sampled_from(["Binary", "Binary.gif"]), value=st.binary(max_size=50)),
)
MESSAGE = st.builds(OutgoingMessage, body=TEXT, attributes=st.dictionaries(TEXT, ATTRIBUTE, max_size=10))


@given(MESSAGE)
def test_size_is_the_total_bytes_of_the_body_and_attributes(message: OutgoingMessage) -> None:
    parts: list[bytes] = [message.body.encode()]
    for name, attribute in message.attributes.items():
        value = attribute.value
        parts += [name.encode(), attribute.data_type.encode(), value if isinstance(value, bytes) else value.encode()]
    assert message.size == len(b"".join(parts)) == size_of(message)


# Regression test for Particular/NServiceBus.AmazonSQS#318.
def test_message_size_includes_the_name_type_and_value_of_each_attribute() -> None:
    attributes = {
        "größe": MessageAttribute(data_type="String", value="ü€😀"),
        "raw": MessageAttribute(data_type="Binary", value=bytes(100)),
    }
    assert OutgoingMessage(body="", attributes=attributes).size == (7 + 6 + 9) + (3 + 6 + 100)
