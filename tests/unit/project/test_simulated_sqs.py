"""The FIFO queue under `tests/guarantees/histories` follows responses that were recorded from SQS."""

import pytest

from claim_check.testing.clock import ManualClock
from tests.support.simulation.sqs import Queue, Sqs


@pytest.fixture
def queue():
    """A FIFO queue with the groups g and h, whose messages alternate."""
    queue = Queue(Sqs(ManualClock()), name="orders.fifo", url="url", arn="arn")
    for body in ("h1", "g1", "h2", "g2", "h3"):
        queue.send({"MessageBody": body, "MessageGroupId": body[0]})
    return queue


def bodies(messages):
    return [message.body for message in messages]


def test_a_batch_is_filled_group_by_group(queue):
    assert bodies(queue.receive(4)) == ["h1", "h2", "h3", "g1"]


def test_a_message_in_flight_blocks_only_the_later_messages_of_its_group(queue):
    for message in queue.receive(10):
        if message.body != "h2":
            queue.hide(message.receipt_handle, 0)
    assert sorted(bodies(queue.receive(10))) == ["g1", "g2", "h1"]
