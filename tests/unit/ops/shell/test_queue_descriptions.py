"""Reading a queue's attributes, and the errors if SQS rejects the request or doesn't respond."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import boto3
import pytest
from botocore.stub import Stubber

from claim_check.errors import ReadRefused, Unavailable
from claim_check_ops.shell.aws import find_queue, get_queue

URL = "https://sqs.us-east-1.amazonaws.com/000000000000/orders-dlq.fifo"
ARN = "arn:aws:sqs:us-east-1:000000000000:orders-dlq.fifo"


@pytest.fixture
def sqs() -> Iterator[Stubber]:
    """What SQS answers next; all answers must be asked for."""
    session = boto3.Session(aws_access_key_id="test", aws_secret_access_key="test", region_name="us-east-1")
    with Stubber(session.client("sqs")) as stubber:
        yield stubber
        stubber.assert_no_pending_responses()


def client(sqs: Stubber) -> Any:
    return sqs.client


def test_queue_attributes_are_parsed(sqs: Stubber) -> None:
    attributes = {
        "QueueArn": ARN,
        "MessageRetentionPeriod": "345600",
        "ApproximateNumberOfMessages": "3",
        "ApproximateNumberOfMessagesNotVisible": "2",
        "ApproximateNumberOfMessagesDelayed": "1",
        "RedrivePolicy": '{"deadLetterTargetArn":"arn:x","maxReceiveCount":50}',
    }
    sqs.add_response("get_queue_attributes", {"Attributes": attributes})
    facts = get_queue(client(sqs), URL)
    assert (facts.name, facts.fifo, facts.arn) == ("orders-dlq.fifo", True, ARN)
    assert (facts.retention_seconds, facts.visible, facts.in_flight, facts.delayed) == (345_600, 3, 2, 1)
    assert facts.dlq_arn == "arn:x"


def test_dlq_arn_is_none_without_a_redrive_policy(sqs: Stubber) -> None:
    sqs.add_response("get_queue_url", {"QueueUrl": URL})
    sqs.add_response("get_queue_attributes", {"Attributes": {"QueueArn": ARN, "MessageRetentionPeriod": "60"}})
    found = find_queue(client(sqs), "orders-dlq.fifo")
    assert found is not None
    assert found.dlq_arn is None


@pytest.mark.parametrize("code", ["AWS.SimpleQueueService.NonExistentQueue", "QueueDoesNotExist"])
def test_find_queue_returns_none_for_a_missing_queue(sqs: Stubber, code: str) -> None:
    sqs.add_client_error("get_queue_url", code, http_status_code=400)
    assert find_queue(client(sqs), "nowhere") is None


@pytest.mark.parametrize(
    "code, status, error",
    [("AccessDenied", 403, ReadRefused), ("RequestThrottled", 400, Unavailable), ("InternalError", 500, Unavailable)],
)
def test_sqs_failure_raises_an_error_that_names_the_queue(
    sqs: Stubber, code: str, status: int, error: type[Exception]
) -> None:
    sqs.add_client_error("get_queue_url", code, http_status_code=status)
    sqs.add_client_error("get_queue_attributes", code, http_status_code=status)
    with pytest.raises(error, match="orders"):
        find_queue(client(sqs), "orders")
    with pytest.raises(error, match="orders-dlq"):
        get_queue(client(sqs), URL)
