"""The contract that every `DeadLetterArchive` must meet."""

import uuid
from dataclasses import dataclass
from typing import Any

import pytest

from claim_check.aws.session import Clients
from claim_check.dead_letters.archive import ArchivedMessage, DeadLetterArchive, UnreadableDelivery, archive_key
from claim_check.dead_letters.bucket import S3DeadLetterArchive
from claim_check.errors import ArchiveRefused
from claim_check.messages.delivery import Delivery, MessageAttribute
from claim_check.testing.clock import START
from tests.support.fakes.archive import FakeArchive

QUEUE = "documents-dlq"


@dataclass
class Case:
    """The archive under test, and a way to write unrelated objects into it."""

    archive: DeadLetterArchive
    clients: Clients | None = None
    bucket: str = ""

    def spoil(self, message: ArchivedMessage, content: bytes) -> None:
        key = archive_key(message.delivery)
        if self.clients is None:
            self.archive.objects[key] = content  # type: ignore[attr-defined]  # the fake
        else:
            self.clients.s3.put_object(Bucket=self.bucket, Key=key, Body=content)


@pytest.fixture(params=["fake", pytest.param("s3", marks=pytest.mark.integration)])
def case(request: pytest.FixtureRequest) -> Case:
    if request.param == "fake":
        return Case(FakeArchive())
    clients: Clients = request.getfixturevalue("clients")
    bucket = f"archive-{uuid.uuid4()}"
    clients.s3.create_bucket(Bucket=bucket)
    return Case(S3DeadLetterArchive(clients.s3, bucket), clients, bucket)


def message(body: str = "{}", *, sent: float = 0.0, **fields: Any) -> ArchivedMessage:
    """Build a message that was sent the given number of seconds after the start."""
    delivery = Delivery(
        sqs_message_id=fields.pop("sqs_message_id", None) or str(uuid.uuid4()),
        receipt_handle="handle",
        body=body,
        queue=fields.pop("queue", QUEUE),
        sent_at=START + sent,
        **fields,
    )
    return ArchivedMessage.of(delivery, now=START + 100_000)


def bodies(case: Case, queue: str = QUEUE) -> list[str]:
    """Return the bodies of a queue's archived messages, in order."""
    return [each.delivery.body for each in case.archive.messages(queue)]


def test_a_message_is_read_as_it_was_stored(case: Case) -> None:
    stored = message(
        '{"ü":"€\\u0000"}',
        attributes={
            "text": MessageAttribute(data_type="String", value="ü€"),
            "number": MessageAttribute(data_type="Number.int", value="12"),
            "raw": MessageAttribute(data_type="Binary.gif", value=bytes(range(256))),
        },
        group_id="tenant-1",
        trace_header="Root=1-2-3",
        receive_count=7,
        dead_letter_source="arn:aws:sqs:us-east-1:000000000000:documents",
        sequence_number="18849496460467696128",
    )
    assert case.archive.put(stored) is True
    assert list(case.archive.messages(QUEUE)) == [stored]
    assert case.archive.stored(stored.delivery) == stored


def test_put_does_not_overwrite_an_archived_message(case: Case) -> None:
    first = message("first")
    again = ArchivedMessage(delivery=first.delivery, archived_at=first.archived_at + 60)
    assert case.archive.stored(first.delivery) is None
    assert case.archive.put(first) is True
    assert case.archive.stored(first.delivery) == first
    assert case.archive.put(again) is False
    assert case.archive.stored(first.delivery) == first


def test_messages_are_listed_in_the_order_they_were_sent(case: Case) -> None:
    for sent in (30, 10, 20):
        case.archive.put(message(f"{sent}", sent=sent))
    assert bodies(case) == ["10", "20", "30"]


def test_messages_sent_in_the_same_millisecond_are_ordered_by_sequence_number(case: Case) -> None:
    for number in ("18849496460467696129", "9", "18849496460467696128"):
        case.archive.put(message(number, sequence_number=number, group_id="g"))
    assert bodies(case) == ["9", "18849496460467696128", "18849496460467696129"]


@pytest.mark.parametrize("moved_number", ["1", "6"], ids=["kept", "renewed"])
def test_a_fifo_message_that_sqs_moved_keeps_its_place_despite_its_older_time(case: Case, moved_number: str) -> None:
    fifo = {"queue": f"{QUEUE}.fifo", "group_id": "g"}
    group = [
        message("a", sent=20, sequence_number="5", **fifo),
        message("b", sent=10, sequence_number=moved_number, dead_letter_source="arn", **fifo),
        message("c", sent=30, sequence_number="7", **fifo),
    ]
    for position, each in enumerate(group):
        case.archive.put(ArchivedMessage.of(each.delivery, now=each.archived_at + position / 100))
    assert bodies(case, fifo["queue"]) == ["a", "b", "c"]


def test_queues_are_kept_separate_even_if_one_name_is_a_prefix_of_another(case: Case) -> None:
    case.archive.put(message("one", queue="documents-dlq"))
    case.archive.put(message("other", queue="documents-dlq-2"))
    assert bodies(case, "documents-dlq") == ["one"]
    assert (case.archive.count("documents-dlq"), case.archive.count("none")) == (1, 0)


def test_a_message_whose_id_is_not_a_safe_s3_key_can_be_stored_and_found(case: Case) -> None:
    stored = message(sqs_message_id="a/../ü" * 50)
    case.archive.put(stored)
    assert case.archive.stored(stored.delivery) == stored


def test_remove_deletes_messages_and_is_idempotent(case: Case) -> None:
    stored = [message(f"{number}", sent=number) for number in range(3)]
    for each in stored:
        case.archive.put(each)
    assert list(case.archive.remove(stored[:2])) == []
    assert bodies(case) == ["2"]
    assert list(case.archive.remove(stored[:2])) == []
    assert list(case.archive.remove([])) == []


def test_the_archive_lists_all_messages_in_order_when_they_exceed_the_parallel_read_limit(case: Case) -> None:
    for number in range(40):
        case.archive.put(message(f"{number}", sent=number))
    assert bodies(case) == [f"{number}" for number in range(40)]
    assert [case.archive.count(QUEUE, limit) for limit in (None, 0, 1, 41)] == [40, 0, 1, 40]


def test_a_corrupt_message_is_reported_without_blocking_the_others(case: Case) -> None:
    stored, other = message(), message(sent=1)
    for each in (stored, other):
        case.archive.put(each)
    case.spoil(stored, b"secret content")
    spoiled, following = case.archive.messages(QUEUE)
    assert isinstance(spoiled.delivery, UnreadableDelivery)
    assert "no JSON" in str(spoiled.delivery.error)
    assert "secret" not in str(spoiled)
    assert spoiled.delivery.sent_at == stored.delivery.sent_at
    assert following == other
    again = case.archive.stored(stored.delivery)
    assert again is not None
    assert not again.same_message(stored)


@pytest.mark.integration
def test_a_missing_bucket_is_reported_by_every_operation(clients: Clients) -> None:
    archive = S3DeadLetterArchive(clients.s3, f"none-{uuid.uuid4()}")
    with pytest.raises(ArchiveRefused):
        archive.put(message())
    with pytest.raises(ArchiveRefused):
        list(archive.messages(QUEUE))
    stored = message()
    assert archive.remove([stored]) == [stored]
