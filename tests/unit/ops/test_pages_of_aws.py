"""A page of an answer of AWS can be empty although it is not the last one."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import boto3
import pytest
from botocore.stub import Stubber

from claim_check_ops import aws
from claim_check_ops.dlq.role import ConsumerRole
from claim_check_ops.status.collect import unread_queues
from claim_check_ops.status.metrics import SENT, metrics
from tests.harness import World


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


def test_the_policy_simulator_is_asked_until_it_has_decided(stubbed, monkeypatch):
    decision = {"EvalActionName": "s3:GetObject", "EvalDecision": "allowed"}
    pages = {"EvaluationResults": [], "IsTruncated": True, "Marker": "m"}, {"EvaluationResults": [decision]}
    iam = stubbed("iam", "simulate_principal_policy", *pages)
    monkeypatch.setattr(aws, "client", lambda _: iam)
    assert ConsumerRole("arn:aws:iam::000000000000:role/r").may_read(World().envelope().payload) is True


def test_a_metric_is_put_together_from_all_pages(stubbed):
    now = datetime.now(UTC)

    def page(minutes_ago, value):
        times = [now - timedelta(minutes=minutes_ago)]
        return {"MetricDataResults": [{"Id": "m0", "Timestamps": times, "Values": [value]}]}

    pages = {"MetricDataResults": [], "NextToken": "1"}, page(5, 3.0) | {"NextToken": "2"}, page(2, 4.0)
    assert sum(metrics(stubbed("cloudwatch", "get_metric_data", *pages), [], "orders")[SENT]) == 7


def test_all_queues_are_listed(stubbed):
    """SQS ends after 1,000 queues unless the request has a limit."""
    pages = ({"NextToken": "1"}, {"MaxResults": 1000}), ({}, {"MaxResults": 1000, "NextToken": "1"})
    assert unread_queues(stubbed("sqs", "list_queues", *pages), None, set()) == []
