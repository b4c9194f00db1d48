"""The session that the library's clients share."""

import os
import subprocess
import sys

import pytest

from claim_check.aws.session import Clients, shared

# --- Moto -------------------------------------------------------------------------------------------------------------
# A producer that's created inside ``mock_aws`` is mocked, whatever the process did before.


START = """
import os
import sys

def block_the_network(event, _):
    if event in {"socket.connect", "socket.getaddrinfo"}:
        raise SystemExit("a request was not mocked")

sys.addaudithook(block_the_network)

import boto3
from claim_check import Event, Producer
"""
UNDER_MOTO = """
Producer.from_environment()
from moto import mock_aws

for message_id in ("first", "second"):
    with mock_aws():
        if "AWS_ENDPOINT_URL_SQS" in os.environ:
            os.environ["AWS_IGNORE_CONFIGURED_ENDPOINT_URLS"] = "true"
        bucket = boto3.resource("s3").create_bucket(Bucket="payloads")
        queue = boto3.resource("sqs").create_queue(QueueName="orders")
        Producer.from_environment().publish(Event("Placed", tenant_id="acme", message_id=message_id, payload=b"tea"))
        [message] = queue.receive_messages()
        assert message_id in message.body
        assert [stored.get()["Body"].read() for stored in bucket.objects.all()] == [b"tea"]
"""
KEYS = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}


@pytest.mark.slow
@pytest.mark.parametrize(
    "first_line, variables",
    [
        pytest.param("", KEYS, id="before the import"),
        pytest.param("import moto", {}, id="without credentials"),
        pytest.param("import moto", KEYS | {"AWS_ENDPOINT_URL_SQS": "http://127.0.0.1:1"}, id="with an endpoint"),
    ],
)
def test_an_earlier_producer_does_not_keep_a_later_one_from_being_mocked(tmp_path, first_line, variables):
    environment = variables | {
        "HOME": str(tmp_path),
        "PYTHONPATH": os.pathsep.join(sys.path),
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "CLAIM_CHECK_BUCKET": "payloads",
        "CLAIM_CHECK_QUEUE_URL": "https://sqs.us-east-1.amazonaws.com/123456789012/orders",
        "CLAIM_CHECK_BEFORE_SEND_SECONDS": "86400",
    }
    command = [sys.executable, "-Werror::UserWarning", "-c", START + first_line + UNDER_MOTO]
    result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr


def test_outside_a_mock_the_session_outlasts_changes_to_the_environment(monkeypatch):
    first = shared()
    monkeypatch.setenv("AWS_DEFAULT_REGION", "eu-north-1")
    assert shared() is first


# --- STS --------------------------------------------------------------------------------------------------------------
# The shared session uses the Regional STS endpoint.


def test_sts_uses_the_regional_endpoint_even_if_the_global_one_is_configured(monkeypatch):
    monkeypatch.setenv("AWS_STS_REGIONAL_ENDPOINTS", "legacy")
    monkeypatch.setenv("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true")
    monkeypatch.setenv("AWS_DEFAULT_REGION", "eu-west-1")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    monkeypatch.delenv("AWS_PROFILE", raising=False)
    assert Clients().client("sts").meta.endpoint_url == "https://sts.eu-west-1.amazonaws.com"
