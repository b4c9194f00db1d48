"""S3 events that are forwarded from EventBridge to a FIFO queue get the right group, deduplication ID, and body."""

import json
import string
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from claim_check.errors import InvalidNotification, PublishError
from claim_check.ingest.forwarding import forward, to_message
from claim_check.testing.clock import ManualClock
from claim_check.testing.queue import InMemoryQueues

QUEUE_URL = "https://sqs.example/ingest.fifo"


def queue() -> InMemoryQueues:
    """A FIFO queue that knows what SQS refuses."""
    return InMemoryQueues(clock=ManualClock())


def event(key: str = "in/a b+ü.csv", *, bucket: str = "inbox", event_id: str = "17793124-05d4-b198") -> dict[str, Any]:
    return {
        "version": "0",
        "id": event_id,
        "detail-type": "Object Created",
        "source": "aws.s3",
        "detail": {"bucket": {"name": bucket}, "object": {"key": key, "size": 5, "sequencer": "617F08299329D189"}},
    }


def test_an_s3_event_is_forwarded_unchanged_to_the_fifo_queue() -> None:
    fifo = queue()
    message_id = forward(event(), fifo, queue_url=QUEUE_URL)
    (received,) = fifo.receive_batch(QUEUE_URL, count=10, wait_seconds=0, visibility_seconds=30, attempt_id=None)
    assert received.sqs_message_id == message_id
    ((message,),) = fifo.batches
    assert json.loads(message.body) == event()
    assert message.deduplication_id == "17793124-05d4-b198"
    assert not message.attributes


@given(
    st.text(alphabet=st.characters(exclude_categories=["Cs"]), min_size=1, max_size=300),
    st.text(alphabet=st.characters(exclude_categories=["Cs"]), min_size=1, max_size=300),
)
def test_each_object_gets_its_own_valid_message_group(one: str, other: str) -> None:
    first, again, second = (to_message(event(key, event_id=str(n))) for n, key in enumerate((one, one, other)))
    assert first.group_id == again.group_id
    assert (first.group_id == second.group_id) == (one == other)
    assert 1 <= len(first.group_id or "") <= 100, "EventBridge allows no more, SQS 128"
    assert set(first.group_id or "") <= set(string.hexdigits)
    assert first.deduplication_id != again.deduplication_id


def test_the_same_key_in_two_buckets_gets_different_groups() -> None:
    assert to_message(event(bucket="one")).group_id != to_message(event(bucket="other")).group_id


def test_the_message_body_is_ascii_even_if_the_object_key_is_not() -> None:
    assert to_message(event("in/\ufffe\x00ü😀")).body.isascii()


@pytest.mark.parametrize(
    "broken",
    [
        {},
        {"id": "1"},
        {"id": "1", "detail": None},
        {"id": "1", "detail": {"bucket": {"name": "b"}, "object": {}}},
        {"id": 1, "detail": {"bucket": {"name": "b"}, "object": {"key": "k"}}},
    ],
    ids=["empty", "no-detail", "null-detail", "no-key", "number-as-id"],
)
def test_a_non_s3_event_raises_and_sends_nothing(broken: dict[str, Any]) -> None:
    fifo = queue()
    with pytest.raises(InvalidNotification, match=r"not an S3 object event"):
        forward(broken, fifo, queue_url=QUEUE_URL)
    assert not fifo.batches


def test_a_repeated_event_is_deduplicated() -> None:
    fifo = queue()
    first = forward(event(), fifo, queue_url=QUEUE_URL)
    assert forward(event(), fifo, queue_url=QUEUE_URL) == first
    assert forward(event(event_id="another"), fifo, queue_url=QUEUE_URL) != first


def test_an_event_that_sqs_rejects_raises_publish_error() -> None:
    fifo = queue()
    fifo.refuse_entries[to_message(event()).body] = (1, False)
    with pytest.raises(PublishError, match="SQS did not accept an S3 event") as caught:
        forward(event(), fifo, queue_url=QUEUE_URL)
    assert "in/a" not in str(caught.value)
