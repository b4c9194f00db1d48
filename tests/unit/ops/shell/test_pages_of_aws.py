"""Commands keep paginating after AWS returns an empty page."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

import boto3
import pytest
from botocore.stub import Stubber

from claim_check_ops.local.function_output import FunctionOutput
from claim_check_ops.local.monitoring import QueueMetrics
from claim_check_ops.operations.dlq.role import ConsumerRole
from claim_check_ops.operations.status.collect import read_metrics, unread_queues
from claim_check_ops.shell import aws
from tests.support.harness import Fakes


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
