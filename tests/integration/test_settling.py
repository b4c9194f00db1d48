"""`settle`, which the emulator's tests rely on, waits for every message of every queue."""

import uuid

import pytest

from tests.support import settling


@pytest.mark.parametrize("state", ["visible", "delayed", "in flight"])
def test_a_message_in_any_state_keeps_it_waiting(embedded_aws, monkeypatch, state):
    sqs = embedded_aws.sqs
    idle, busy = (sqs.create_queue(QueueName=uuid.uuid4().hex)["QueueUrl"] for _ in range(2))
    sqs.send_message(QueueUrl=busy, MessageBody="1", DelaySeconds=900 if state == "delayed" else 0)
    if state == "in flight":
        assert sqs.receive_message(QueueUrl=busy, VisibilityTimeout=900)["Messages"]
    settled = []
    monkeypatch.setattr(settling, "wait_until", lambda probe, **_: settled.append(probe()))
    settling.settle(embedded_aws, idle, busy)
    sqs.purge_queue(QueueUrl=busy)
    settling.settle(embedded_aws, idle, busy)
    assert settled == [False, True]


def test_it_fails_if_there_is_no_queue_to_wait_for(embedded_aws):
    with pytest.raises(AssertionError, match="No queue triggers"):
        settling.settle(embedded_aws)
