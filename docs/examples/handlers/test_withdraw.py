"""Tests a handler against a table in moto."""

from collections.abc import Iterator
from typing import Any

import boto3
import pytest
from moto import mock_aws
from withdraw import handle

from claim_check import Event
from claim_check.testing import run, run_batch


@pytest.fixture
def dynamodb(monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    monkeypatch.setenv("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true")  # or boto3 would bypass moto
    with mock_aws():
        client = boto3.client("dynamodb", region_name="us-east-1")
        client.create_table(
            TableName="accounts",
            KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
            AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
            BillingMode="PAY_PER_REQUEST",
        )
        client.put_item(TableName="accounts", Item={"id": {"S": "tenant-1#a-1"}, "balance": {"N": "1000"}})
        yield client


def test_a_withdrawal_is_booked_once(dynamodb: Any) -> None:
    event = Event.json({"account": "a-1", "cents": 10}, event_type="Withdrawn", tenant_id="tenant-1", message_id="w-1")
    result = run_batch(handle, [event, event], dynamodb=dynamodb, crashes=1)
    assert result.rows("accounts") == [{"id": "tenant-1#a-1", "balance": 990}]


def test_an_account_cannot_be_overdrawn(dynamodb: Any) -> None:
    result = run(handle, {"account": "a-1", "cents": 1001}, dynamodb=dynamodb)
    assert result.dead_lettered == "NotCovered"


def test_another_tenant_cannot_use_the_account(dynamodb: Any) -> None:
    result = run(handle, {"account": "a-1", "cents": 10}, dynamodb=dynamodb, tenant_id="tenant-2")
    assert result.dead_lettered == "NotCovered"
