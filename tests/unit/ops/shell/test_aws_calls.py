"""How commands read from AWS: every page of a list, and a queue's attributes."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any
from unittest.mock import Mock

import boto3
import pytest
from botocore.stub import Stubber

from claim_check.errors import ReadRefused, Unavailable
from claim_check_ops.local.function_output import FunctionOutput
from claim_check_ops.local.monitoring import QueueMetrics
from claim_check_ops.operations.dlq.role import ConsumerRole
from claim_check_ops.operations.status.leftovers import unread_queues
from claim_check_ops.operations.status.metrics import read_metrics
from claim_check_ops.shell import aws
from claim_check_ops.shell.aws import find_queue, get_queue
from tests.support.harness import Fakes

# --- Paging past an empty page ----------------------------------------------------------------------------------------


@pytest.fixture
def stubbed():
    """Makes a real client that gives these answers, and sends no request."""
    stubbers = []

    def client_of(service, operation, *answers):
        client = boto3.client(service, "us-east-1", aws_access_key_id="test", aws_secret_access_key="test")
        stubbers.append(Stubber(client))
        for answer in answers:
            stubbers[-1].add_response(operation, *answer if isinstance(answer, tuple) else [answer])
        stubbers[-1].activate()
        return client

    yield client_of
    for stubber in stubbers:
        stubber.assert_no_pending_responses()


def test_policy_simulation_continues_past_an_empty_page(stubbed, monkeypatch):
    decision = {"EvalActionName": "s3:GetObject", "EvalDecision": "allowed"}
    pages = {"EvaluationResults": [], "IsTruncated": True, "Marker": "m"}, {"EvaluationResults": [decision]}
    iam = stubbed("iam", "simulate_principal_policy", *pages)
    monkeypatch.setattr(aws, "client", lambda _: iam)
    assert ConsumerRole("arn:aws:iam::000000000000:role/r").may_read(Fakes().envelope().payload) is True


def test_metric_values_are_collected_from_all_pages(stubbed):
    now = datetime.now(UTC)

    def page(minutes_ago, value):
        times = [now - timedelta(minutes=minutes_ago)]
        return {"MetricDataResults": [{"Id": "m0", "Timestamps": times, "Values": [value]}]}

    pages = {"MetricDataResults": [], "NextToken": "1"}, page(5, 3.0) | {"NextToken": "2"}, page(2, 4.0)
    assert sum(read_metrics(stubbed("cloudwatch", "get_metric_data", *pages), queue="orders").sent) == 7


def test_queue_listing_follows_all_pages(stubbed):
    """SQS ends after 1,000 queues unless the request has a limit."""
    pages = ({"NextToken": "1"}, {"MaxResults": 1000}), ({}, {"MaxResults": 1000, "NextToken": "1"})
    assert unread_queues(stubbed("sqs", "list_queues", *pages), None, set()) == []


@pytest.fixture
def emulator(stubbed):
    """Its only function is on the second page of the event source mappings."""
    mapping = {
        "EventSourceArn": "arn:aws:sqs:us-east-1:000000000000:orders",
        "FunctionArn": "arn:aws:lambda:us-east-1:000000000000:function:handle-orders",
    }
    pages = {"EventSourceMappings": [], "NextMarker": "m"}, ({"EventSourceMappings": [mapping]}, {"Marker": "m"})
    return Mock(lambda_=stubbed("lambda", "list_event_source_mappings", *pages), lambda_logs=lambda name: [name])


def test_function_output_includes_functions_from_later_pages(emulator):
    assert list(FunctionOutput(emulator).new_lines()) == ["handle-orders"]


def test_metrics_are_emitted_for_a_function_on_the_second_page_of_event_source_mappings(emulator):
    emulator.sqs.get_queue_url.return_value = {"QueueUrl": "http://127.0.0.1/000000000000/orders"}
    emulator.sqs.get_queue_attributes.return_value = {"Attributes": {"QueueArn": "arn", "MessageRetentionPeriod": "60"}}
    emulator.cloudwatch.get_paginator.return_value.paginate.return_value = []
    emulator.sqs.get_paginator.return_value.paginate.return_value = []
    QueueMetrics(emulator).emit()
    data = [datum for call in emulator.cloudwatch.put_metric_data.mock_calls for datum in call.kwargs["MetricData"]]
    assert {datum["Dimensions"][0]["Value"] for datum in data} == {"orders", "handle-orders"}


# --- Queues -----------------------------------------------------------------------------------------------------------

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
