"""Tests publishing against moto."""

import json
from pathlib import Path

import boto3
import pytest
from moto import mock_aws
from send_invoice import send_invoice

from claim_check import Producer


def test_a_retry_has_the_same_id(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true")  # or boto3 could bypass moto
    monkeypatch.setenv("AWS_DEFAULT_REGION", "us-east-1")
    file = tmp_path / "invoice.json"
    file.write_text('{"prices": [19.99]}')
    with mock_aws():
        boto3.client("s3").create_bucket(Bucket="payloads")
        queue = boto3.resource("sqs").create_queue(QueueName="invoices")
        producer = Producer.for_queue(queue.url, bucket="payloads")
        send_invoice(producer, "7", file)
        send_invoice(producer, "7", file)
        messages = queue.receive_messages(MaxNumberOfMessages=10)
    assert [json.loads(message.body)["messageId"] for message in messages] == ["invoice-7", "invoice-7"]
