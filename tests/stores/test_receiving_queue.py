"""The contract that every `MessageQueue` must meet for receivers."""

import time
import uuid
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

import pytest

from claim_check.aws.session import Clients
from claim_check.aws.sqs import SqsQueue
from claim_check.errors import ReceiveRefused
from claim_check.messages.delivery import Delivery, MessageAttribute, OutgoingMessage, VisibilityChange
from claim_check.testing.clock import ManualClock
from claim_check.testing.queue import InMemoryQueues


@dataclass
class Case:
    queue: Any
    url: str
    now: Callable[[], float]
    pass_time: Callable[[float], None]

    def send(self, *bodies: str, group: str | None = None) -> None:
        fifo = self.url.endswith(".fifo")
        results = self.queue.send_batch(
            self.url,
            [
                OutgoingMessage(
                    body=body,
                    attributes={},
                    group_id=(group or "g") if fifo else group,
                    deduplication_id=uuid.uuid4().hex if fifo else None,
                )
                for body in bodies
            ],
        )
        assert all(result.sqs_message_id for result in results)

    def receive(self, count: int = 10, *, visibility: int = 30, attempt: str | None = None) -> list[Delivery]:
        found: list[Delivery] = self.queue.receive_batch(
            self.url, count=count, wait_seconds=0, visibility_seconds=visibility, attempt_id=attempt
        )
        return found


@pytest.fixture(params=["fake", pytest.param("sqs", marks=pytest.mark.integration)])
def make(request: pytest.FixtureRequest) -> Callable[[str], Case]:
    if request.param == "fake":
        return _fake
    clients: Clients = request.getfixturevalue("clients")
    return lambda suffix: _real(clients, suffix)


@pytest.fixture
def case(make: Callable[[str], Case]) -> Case:
    return make("")


@pytest.fixture
def fifo(make: Callable[[str], Case]) -> Case:
    return make(".fifo")


def _fake(suffix: str) -> Case:
    clock = ManualClock()
    return Case(InMemoryQueues(clock), f"https://sqs/000000000000/contract{suffix}", clock.now, clock.advance)


def _real(clients: Clients, suffix: str) -> Case:
    attributes: Any = {"FifoQueue": "true"} if suffix else {}
    url = clients.sqs.create_queue(QueueName=f"contract-{uuid.uuid4()}{suffix}", Attributes=attributes)["QueueUrl"]
    return Case(SqsQueue(clients.sqs_polling), url, time.time, time.sleep)


def test_a_received_message_has_every_field_that_was_sent(case: Case) -> None:
    attributes = {
        "text": MessageAttribute(data_type="String", value="ü€"),
        "raw": MessageAttribute(data_type="Binary", value=b"\0\xff"),
    }
    outgoing = OutgoingMessage(body='{"ü": 1}', attributes=attributes, group_id="tenant-1")
    (result,) = case.queue.send_batch(case.url, [outgoing])
    (found,) = case.receive()
    assert (found.body, found.attributes, found.group_id) == (outgoing.body, attributes, "tenant-1")
    assert (found.sqs_message_id, found.queue) == (result.sqs_message_id, case.url.rpartition("/")[2])
    assert found.receive_count == 1
    assert found.sent_at == pytest.approx(case.now(), abs=60)


def test_receiving_from_an_empty_queue_returns_an_empty_list(case: Case) -> None:
    assert case.receive() == []


def test_receive_returns_at_most_the_requested_count(case: Case) -> None:
    case.send("a", "b", "c")
    assert len(case.receive(2)) == 2
    assert len(case.receive(2)) == 1


@pytest.mark.parametrize("count", [0, 11])
def test_a_count_outside_the_sqs_range_is_rejected(case: Case, count: int) -> None:
    with pytest.raises(ReceiveRefused):
        case.receive(count)


def test_a_received_message_is_invisible_for_the_visibility_timeout(case: Case) -> None:
    case.send("a")
    assert len(case.receive(visibility=5)) == 1
    assert case.receive() == []
    case.pass_time(5.1)
    (again,) = case.receive()
    assert again.receive_count == 2


def test_extending_the_visibility_timeout_keeps_a_message_invisible(case: Case) -> None:
    case.send("a")
    (found,) = case.receive(visibility=5)
    assert case.queue.change_visibility(case.url, [VisibilityChange(found.receipt_handle, 30)]) == []
    case.pass_time(5.1)
    assert case.receive() == []


def test_a_visibility_timeout_of_zero_releases_a_message_immediately(case: Case) -> None:
    case.send("a")
    (found,) = case.receive()
    case.queue.change_visibility(case.url, [VisibilityChange(found.receipt_handle, 0)])
    assert [one.body for one in case.receive()] == ["a"]


def test_delete_batch_handles_more_than_ten_messages(case: Case) -> None:
    bodies = [f"{number}" for number in range(25)]
    for start in range(0, 25, 10):
        case.send(*bodies[start : start + 10])
    found = [one for _ in range(3) for one in case.receive()]
    assert case.queue.delete_batch(case.url, [one.receipt_handle for one in found[:23]]) == []
    for one in found[23:]:
        case.queue.change_visibility(case.url, [VisibilityChange(one.receipt_handle, 0)])
    assert sorted(one.body for one in case.receive()) == sorted(one.body for one in found[23:])


# Regression test for co-go/sqs-extended-client-go#153.
def test_delete_batch_returns_rejected_handles_and_deletes_the_rest(case: Case) -> None:
    case.send("a", "b")
    first, second = case.receive()
    handles = [first.receipt_handle, "no handle", second.receipt_handle]
    assert case.queue.delete_batch(case.url, handles) == ["no handle"]
    assert case.receive() == []


def test_delete_batch_accepts_an_empty_list(case: Case) -> None:
    assert case.queue.delete_batch(case.url, []) == []


def test_a_fifo_group_is_blocked_while_its_first_message_is_in_flight(fifo: Case) -> None:
    fifo.send("a", group="g")
    fifo.send("b", group="g")
    fifo.send("c", group="h")
    (head, other) = fifo.receive(1), fifo.receive(1)
    assert [one.body for one in (*head, *other)] == ["a", "c"]
    assert fifo.receive() == []
    fifo.queue.delete_batch(fifo.url, [head[0].receipt_handle])
    assert [one.body for one in fifo.receive()] == ["b"]


def test_a_released_fifo_group_is_redelivered_in_order(fifo: Case) -> None:
    fifo.send("a")
    fifo.send("b")
    fifo.send("c")
    found = fifo.receive()
    assert [one.body for one in found] == ["a", "b", "c"]
    fifo.queue.change_visibility(fifo.url, [VisibilityChange(one.receipt_handle, 0) for one in reversed(found)])
    assert [one.body for one in fifo.receive()] == ["a", "b", "c"]


def test_a_fifo_queue_accepts_a_receive_attempt_id(fifo: Case) -> None:
    fifo.send("a")
    assert [one.body for one in fifo.receive(attempt=str(uuid.uuid4()))] == ["a"]


# The emulator does not know attempt ids; the fake does what SQS documents.


def test_the_fake_returns_the_same_messages_for_the_same_attempt_id() -> None:
    fifo = _fake(".fifo")
    fifo.send("a")
    fifo.send("b")
    first = fifo.receive(attempt="one")
    fifo.pass_time(10)
    assert fifo.receive(attempt="two") == []
    again = fifo.receive(attempt="one")
    assert [one.receipt_handle for one in again] == [one.receipt_handle for one in first]
    fifo.pass_time(25)
    assert fifo.receive(attempt="three") == []  # the repetition hid them anew
    fifo.queue.delete_batch(fifo.url, [first[0].receipt_handle])
    assert fifo.receive(attempt="one") == []  # one of them was touched


def test_the_fake_rejects_an_attempt_id_on_a_standard_queue() -> None:
    with pytest.raises(ReceiveRefused):
        _fake("").receive(attempt="one")


def test_the_fake_limits_total_visibility_to_twelve_hours() -> None:
    case = _fake("")
    case.send("a")
    (found,) = case.receive(visibility=3600)
    case.pass_time(3000)
    longest = VisibilityChange(found.receipt_handle, 43_200 - 3000)
    assert case.queue.change_visibility(case.url, [longest]) == []
    too_long = VisibilityChange(found.receipt_handle, 43_201 - 3000)
    assert case.queue.change_visibility(case.url, [too_long]) == [too_long]


# The fake follows responses that were recorded from SQS. The emulator differs from some of them.


def test_a_fifo_message_in_flight_blocks_only_the_later_messages_of_its_group() -> None:
    fifo = _fake(".fifo")
    fifo.send("a", "b", "c")
    _, second, _ = fifo.receive(visibility=5)
    fifo.queue.change_visibility(fifo.url, [VisibilityChange(second.receipt_handle, 60)])
    fifo.pass_time(5)
    (first,) = fifo.receive()
    assert first.body == "a"
    fifo.queue.delete_batch(fifo.url, [first.receipt_handle])
    assert fifo.receive() == []
    fifo.pass_time(55)
    assert [one.body for one in fifo.receive()] == ["b", "c"]


def test_a_fifo_batch_is_filled_group_by_group() -> None:
    fifo = _fake(".fifo")
    for body in ("h1", "g1", "h2", "g2", "h3"):
        fifo.send(body, group=body[0])
    assert [one.body for one in fifo.receive(4)] == ["h1", "h2", "h3", "g1"]


def test_a_standard_queue_neither_sorts_nor_blocks_by_group() -> None:
    case = _fake("")
    for body in ("h1", "g1", "h2"):
        case.send(body, group=body[0])
    assert [one.body for one in case.receive(2)] == ["h1", "g1"]
    assert [one.body for one in case.receive()] == ["h2"]


@pytest.mark.parametrize("suffix, deletes", [("", True), (".fifo", False)])
def test_an_expired_receipt_deletes_only_from_a_standard_queue(suffix: str, *, deletes: bool) -> None:
    case = _fake(suffix)
    case.send("a")
    (found,) = case.receive(visibility=5)
    case.pass_time(5)
    assert case.queue.delete_batch(case.url, [found.receipt_handle]) == ([] if deletes else [found.receipt_handle])
    assert len(case.receive()) == (0 if deletes else 1)


@pytest.mark.parametrize("suffix, left", [("", 0), (".fifo", 1)])
def test_lambdas_poller_deletes_with_an_expired_receipt_only_from_a_standard_queue(suffix: str, left: int) -> None:
    case = _fake(suffix)
    case.send("a")
    event = case.queue.lambda_event(case.url)
    case.pass_time(30)
    case.queue.apply(case.url, event, {"batchItemFailures": []})
    assert len(case.queue.messages(case.url)) == left


@pytest.mark.parametrize("suffix, hides", [("", True), (".fifo", False)])
def test_an_expired_receipt_changes_the_visibility_only_on_a_standard_queue(suffix: str, *, hides: bool) -> None:
    case = _fake(suffix)
    case.send("a")
    (found,) = case.receive(visibility=5)
    case.pass_time(5)
    change = VisibilityChange(found.receipt_handle, 30)
    assert case.queue.change_visibility(case.url, [change]) == ([] if hides else [change])
    assert len(case.receive()) == (0 if hides else 1)


def test_a_second_delete_with_the_same_receipt_succeeds() -> None:
    case = _fake("")
    case.send("a")
    (found,) = case.receive()
    assert case.queue.delete_batch(case.url, [found.receipt_handle]) == []
    assert case.queue.delete_batch(case.url, [found.receipt_handle]) == []


def test_the_receive_count_continues_in_the_dead_letter_queue() -> None:
    case = _fake("")
    dlq = replace(case, url=f"{case.url}-dlq")
    case.queue.create(case.url, dlq=dlq.url, max_receive_count=2)
    case.send("a")
    assert [len(case.receive(visibility=0)) for _ in range(3)] == [1, 1, 0]
    assert [one.receive_count for one in dlq.receive()] == [3]
