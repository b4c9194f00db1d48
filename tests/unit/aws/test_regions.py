"""A request goes to the Region that the queue's URL or the topic's ARN names."""

import json

import boto3
import pytest

from claim_check import Event, Producer, PublishError
from claim_check.aws.regions import region_of
from claim_check.aws.session import shared
from claim_check.aws.sqs import SqsQueue
from claim_check.errors import ReceiveRefused
from claim_check.messages.delivery import OutgoingMessage
from claim_check.publish import wiring as publish_wiring
from claim_check.worker import wiring as worker_wiring
from tests.support.harness import settings
from tests.support.scripted_aws import scripted_aws

TOKYO = "https://sqs.ap-northeast-1.amazonaws.com/111122223333/orders"
IRELAND = "https://sqs.eu-west-1.amazonaws.com/111122223333/orders"
MESSAGE = OutgoingMessage(body="{}", attributes={})
RECEIVE = {"count": 1, "wait_seconds": 0, "visibility_seconds": 1, "attempt_id": None}
ANSWERS = {
    "sqs": json.dumps({"Successful": [{"Id": "0", "MessageId": "m"}]}),
    "sns": "<R><PublishBatchResult><Successful><member><Id>0</Id><MessageId>m</MessageId></member></Successful>"
    "</PublishBatchResult></R>",
}


@pytest.fixture
def aws(monkeypatch):
    """The default Region is eu-west-1."""
    with scripted_aws(monkeypatch) as server:
        server.respond = lambda request: (200, {}, ANSWERS[request.service].encode())
        yield server


@pytest.mark.parametrize(
    "address, region",
    [
        (TOKYO, "ap-northeast-1"),
        ("https://SQS.us-east-2.amazonaws.com:443/1/q\n", "us-east-2"),
        ("https://sqs-fips.us-gov-west-1.amazonaws.com/1/q", "us-gov-west-1"),
        ("https://sqs.cn-north-1.amazonaws.com.cn/1/q", "cn-north-1"),
        ("https://sqs.eusc-de-east-1.amazonaws.eu/1/q", "eusc-de-east-1"),
        ("https://sqs.eu-north-1.api.aws/1/q", "eu-north-1"),
        ("https://vpce-0a1b-2c3d.sqs.eu-west-2.vpce.amazonaws.com/1/q", "eu-west-2"),
        ("https://eu-central-1.queue.amazonaws.com/1/q", "eu-central-1"),
        ("https://queue.amazonaws.com/1/q", "us-east-1"),
        ("arn:aws-cn:sns:cn-northwest-1:1:topic", "cn-northwest-1"),
        ("http://localhost:4566/000000000000/q", None),
        ("http://sqs.us-east-1.localhost.localstack.cloud:4566/000000000000/q", None),
        ("https://sqs.us-east-1.amazonaws.com.example.org/1/q", None),
        ("orders", None),
    ],
)
def test_region_of_extracts_the_region_from_urls_and_arns(address, region):
    assert region_of(address) == region


@pytest.mark.parametrize(
    "destination, region",
    [
        (TOKYO, "ap-northeast-1"),
        (IRELAND, "eu-west-1"),
        ("arn:aws:sns:ap-northeast-1:111122223333:orders", "ap-northeast-1"),
        ("http://localhost:4566/000000000000/orders", "eu-west-1"),
    ],
)
def test_a_producer_sends_to_the_region_of_its_destination(aws, destination, region):
    variables = {"BUCKET": "bucket", "QUEUE_URL": destination, "BEFORE_SEND_SECONDS": "1"}
    variables["INLINE"] = "auto"  # a topic's payloads would go to S3
    producer = Producer.from_environment({f"CLAIM_CHECK_{name}": value for name, value in variables.items()})
    producer.publish(Event.json(1, event_type="Ordered", tenant_id="acme"))
    assert [request.region for request in aws.requests] == [region]


def test_a_relay_sends_to_queues_in_several_regions(aws):
    sender = publish_wiring.sender(shared(), TOKYO, IRELAND)
    for queue in (TOKYO, IRELAND):
        sender.send_batch(queue, [MESSAGE])
    assert [request.region for request in aws.requests] == ["ap-northeast-1", "eu-west-1"]


def test_a_worker_receives_and_deletes_in_the_region_of_its_queue(aws):
    queue = worker_wiring.polled_queue(settings(queue_url=TOKYO), shared())
    queue.receive_batch(TOKYO, **RECEIVE)
    queue.delete_batch(TOKYO, ["handle"])
    assert [request.region for request in aws.requests] == ["ap-northeast-1"] * 2


def test_a_client_for_another_region_is_rejected_before_any_request():
    session = boto3.Session(aws_access_key_id="test", aws_secret_access_key="test", region_name="eu-west-1")
    client = session.client("sqs", endpoint_url="https://sqs.eu-west-1.amazonaws.com")
    client.meta.events.register("before-send", lambda **_: pytest.fail("a request was made"))
    with pytest.raises(PublishError, match=r"ap-northeast-1.*eu-west-1"):
        SqsQueue(client).send_batch(TOKYO, [MESSAGE])
    with pytest.raises(ReceiveRefused, match=r"ap-northeast-1.*eu-west-1"):
        SqsQueue(client).receive_batch(TOKYO, **RECEIVE)
