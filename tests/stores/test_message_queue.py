"""The contract that every `MessageQueue` must meet for senders."""

import uuid
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

import pytest

from claim_check.aws.session import Clients
from claim_check.aws.sqs import SqsQueue
from claim_check.errors import PublishError
from claim_check.messages.delivery import MessageAttribute, MessageQueue, OutgoingMessage, VisibilityChange
from claim_check.testing.clock import ManualClock
from claim_check.testing.queue import InMemoryQueues


@dataclass(frozen=True)
class Received:
    """The fields of a received message that the tests check."""

    body: str
    handle: str
    attributes: dict[str, str | bytes]
    system: dict[str, str]


@dataclass
class Case:
    """The queue under test, and a way to receive its messages."""

    queue: MessageQueue
    url: str
    receive: Callable[[], list[Received]]

    def receive_all(self) -> list[Received]:
        """Receive messages until none are visible."""
        found: list[Received] = []
        while some := self.receive():
            found += some
        return found


@pytest.fixture(params=["fake", pytest.param("sqs", marks=pytest.mark.integration)])
def make(request: pytest.FixtureRequest) -> Callable[[str], Case]:
    return _fake if request.param == "fake" else lambda suffix: _real(request.getfixturevalue("clients"), suffix)


@pytest.fixture
def case(make: Callable[[str], Case]) -> Case:
    return make("")


@pytest.fixture
def fifo(make: Callable[[str], Case]) -> Case:
    return make(".fifo")


def _fake(suffix: str) -> Case:
    queue, url = InMemoryQueues(ManualClock()), f"https://sqs/0/contract{suffix}"

    def receive() -> list[Received]:
        return [
            Received(
                one.message.body,
                one.receipt_handle,
                {name: attribute.value for name, attribute in one.message.attributes.items()},
                {
                    name: value
                    for name, value in {
                        "MessageGroupId": one.message.group_id,
                        "MessageDeduplicationId": one.message.deduplication_id,
                    }.items()
                    if value is not None
                },
            )
            for one in queue.receive(url)
        ]

    return Case(queue, url, receive)


def _real(clients: Clients, suffix: str) -> Case:
    attributes: Any = {"FifoQueue": "true"} if suffix else {}
    name = f"contract-{uuid.uuid4()}{suffix}"
    url = clients.sqs.create_queue(QueueName=name, Attributes=attributes)["QueueUrl"]

    def receive() -> list[Received]:
        answer = clients.sqs.receive_message(
            QueueUrl=url, MaxNumberOfMessages=10, MessageAttributeNames=["All"], MessageSystemAttributeNames=["All"]
        )
        return [_received(message) for message in answer.get("Messages", [])]

    return Case(SqsQueue(clients.sqs), url, receive)


def _received(message: Any) -> Received:
    wanted = ("MessageGroupId", "MessageDeduplicationId")
    return Received(
        message["Body"],
        message["ReceiptHandle"],
        {
            name: value.get("BinaryValue", value.get("StringValue", ""))
            for name, value in message.get("MessageAttributes", {}).items()
        },
        {name: value for name, value in message.get("Attributes", {}).items() if name in wanted},
    )


def text(value: str) -> MessageAttribute:
    return MessageAttribute(data_type="String", value=value)


def messages(count: int) -> list[OutgoingMessage]:
    return [OutgoingMessage(body=f"body {number}", attributes={"n": text(str(number))}) for number in range(count)]


def test_ten_messages_arrive_as_they_were_sent(case: Case) -> None:
    results = case.queue.send_batch(case.url, messages(10))
    assert len({result.sqs_message_id for result in results}) == 10
    assert all(result.sqs_message_id and result.error_code is None for result in results)
    found = sorted(case.receive_all(), key=lambda one: one.body)
    assert [one.body for one in found] == [f"body {number}" for number in range(10)]
    assert [one.attributes for one in found] == [{"n": str(number)} for number in range(10)]


def test_string_and_binary_attributes_arrive_unchanged(case: Case) -> None:
    attributes = {"text": text("ü€😀"), "raw": MessageAttribute(data_type="Binary", value=b"\0\xff")}
    case.queue.send_batch(case.url, [OutgoingMessage(body="{}", attributes=attributes)])
    assert [one.attributes for one in case.receive_all()] == [{"text": "ü€😀", "raw": b"\0\xff"}]


def test_a_message_can_be_sent_without_attributes(case: Case) -> None:
    case.queue.send_batch(case.url, [OutgoingMessage(body="x", attributes={})])
    assert [one.attributes for one in case.receive_all()] == [{}]


def test_a_standard_queue_keeps_the_message_group_id(case: Case) -> None:
    case.queue.send_batch(case.url, [OutgoingMessage(body="x", attributes={}, group_id="tenant-1")])
    assert [one.system.get("MessageGroupId") for one in case.receive_all()] == ["tenant-1"]


def test_a_batch_of_eleven_messages_is_rejected(case: Case) -> None:
    with pytest.raises(PublishError):
        case.queue.send_batch(case.url, messages(11))
    assert case.receive_all() == []


@pytest.mark.parametrize("missing", ["deduplication_id", "group_id"])
def test_a_fifo_message_without_a_required_id_fails_the_whole_batch(missing: str) -> None:
    """As recorded from SQS. The emulator doesn't reject the call."""
    fifo = _fake(".fifo")
    complete = OutgoingMessage(body="one", attributes={}, group_id="g", deduplication_id="d")
    incomplete = replace(complete, **{"deduplication_id": "e", missing: None})
    with pytest.raises(PublishError):
        fifo.queue.send_batch(fifo.url, [complete, incomplete])
    assert fifo.receive_all() == []


def test_a_second_message_with_the_same_deduplication_id_is_dropped(fifo: Case) -> None:
    first = OutgoingMessage(body="one", attributes={}, group_id="g", deduplication_id="d")
    again = OutgoingMessage(body="other body", attributes={}, group_id="g", deduplication_id="d")
    assert fifo.queue.send_batch(fifo.url, [first])[0].sqs_message_id
    assert fifo.queue.send_batch(fifo.url, [again])[0].sqs_message_id
    (found,) = fifo.receive_all()
    assert (found.body, found.system["MessageGroupId"], found.system["MessageDeduplicationId"]) == ("one", "g", "d")


def test_a_fifo_queue_delivers_identical_messages_with_different_deduplication_ids(fifo: Case) -> None:
    for number in range(2):
        fifo.queue.send_batch(
            fifo.url,
            [OutgoingMessage(body="same", attributes={}, group_id=f"g{number}", deduplication_id=f"d{number}")],
        )
    assert [one.body for one in fifo.receive_all()] == ["same", "same"]


# Regression test for aws-powertools/powertools-lambda-java#663.
def test_change_visibility_handles_more_than_ten_messages(case: Case) -> None:
    for start in range(0, 30, 10):
        case.queue.send_batch(case.url, messages(30)[start : start + 10])
    found = case.receive_all()[:25]
    assert case.queue.change_visibility(case.url, [VisibilityChange(one.handle, 0) for one in found]) == []
    again = case.receive_all()
    assert sorted(one.body for one in again) == sorted(one.body for one in found)


# Regression test for NangoHQ/nango#7334.
def test_change_visibility_returns_the_rejected_changes(case: Case) -> None:
    case.queue.send_batch(case.url, messages(2))
    good, *_ = [VisibilityChange(one.handle, 0) for one in case.receive_all()]
    bad = VisibilityChange("no handle", 5)
    assert case.queue.change_visibility(case.url, [bad, good]) == [bad]
    assert len(case.receive_all()) == 1


def test_change_visibility_accepts_an_empty_list(case: Case) -> None:
    assert case.queue.change_visibility(case.url, []) == []
