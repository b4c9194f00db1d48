"""Publishing to topics and event buses, which deliver to many queues."""

import json
import uuid
from dataclasses import replace
from typing import Any

import boto3
import pytest
from botocore.exceptions import NoCredentialsError, ReadTimeoutError
from botocore.stub import Stubber

from claim_check import Event
from claim_check.aws.session import Clients
from claim_check.aws.topics import Destinations
from claim_check.aws.wiring import producer
from claim_check.errors import InvalidEvent, PublishError, Unavailable
from claim_check.messages.delivery import MessageAttribute, OutgoingMessage, SendResult, from_api
from claim_check.messages.envelope_codec import decode
from claim_check.outbox.wiring import outbox, relay
from claim_check.settings import ProducerSettings
from tests.support.outbox_world import event_of, relay_settings
from tests.support.tables import REGION, create_table
from tests.support.waiting import wait_until

TOPIC = f"arn:aws:sns:{REGION}:000000000000:documents"
BUS = f"arn:aws:events:{REGION}:000000000000:event-bus/documents"
MESSAGE = OutgoingMessage(
    body='{"v":1}',
    attributes={"eventType": MessageAttribute(data_type="String", value="Scanned")},
    trace_header="Root=1",
)


# --- What one call answers ------------------------------------------------------------------------------------------


class Answers(Clients):
    def __init__(self, service: str) -> None:
        session = boto3.Session(region_name=REGION, aws_access_key_id="x", aws_secret_access_key="x")
        super().__init__(session)
        self.stub = Stubber(self.client(service))
        self.stub.activate()


@pytest.mark.parametrize(
    "service, destination, call, answer",
    [
        (
            "sns",
            TOPIC,
            "publish_batch",
            {
                "Successful": [{"Id": "1", "MessageId": "m-1"}],
                "Failed": [
                    {"Id": "0", "Code": "InvalidParameter", "SenderFault": True},
                    {"Id": "2", "Code": "InternalError", "SenderFault": False},
                ],
            },
        ),
        (
            "events",
            BUS,
            "put_events",
            {
                "FailedEntryCount": 2,
                "Entries": [{"ErrorCode": "InvalidParameter"}, {"EventId": "m-1"}, {"ErrorCode": "InternalFailure"}],
            },
        ),
    ],
    ids=["topic", "bus"],
)
def test_sending_a_batch_returns_a_separate_result_for_each_message(
    service: str, destination: str, call: str, answer: dict[str, Any]
) -> None:
    clients = Answers(service)
    clients.stub.add_response(call, answer)
    refused, sent, later = Destinations(clients).send_batch(destination, [MESSAGE] * 3)
    assert sent == SendResult(sqs_message_id="m-1")
    assert (refused.error_code, refused.sender_fault) == ("InvalidParameter", True)
    assert (later.sqs_message_id, later.sender_fault) == (None, False)


@pytest.mark.parametrize(
    "called", [("sns", TOPIC, "publish_batch"), ("events", BUS, "put_events")], ids=["topic", "bus"]
)
@pytest.mark.parametrize(
    "code, status, error",
    [
        ("ThrottlingException", 400, Unavailable),
        ("InternalError", 500, Unavailable),
        ("AccessDenied", 403, PublishError),
    ],
)
def test_a_failed_request_maps_to_the_right_error(
    called: tuple[str, str, str], code: str, status: int, error: type[Exception]
) -> None:
    service, destination, call = called
    clients = Answers(service)
    clients.stub.add_client_error(call, code, http_status_code=status)
    with pytest.raises(error, match=code):
        Destinations(clients).send_batch(destination, [MESSAGE])


def test_sending_a_batch_raises_unavailable_when_sns_times_out() -> None:
    clients = Answers("sns")
    clients.stub.deactivate()

    def no_answer(**_: object) -> None:
        raise ReadTimeoutError(endpoint_url="https://sns")

    clients.client("sns").meta.events.register("before-send", no_answer)
    with pytest.raises(Unavailable):
        Destinations(clients).send_batch(TOPIC, [MESSAGE])


@pytest.mark.parametrize("service, destination", [("sns", TOPIC), ("events", BUS)], ids=["topic", "bus"])
def test_a_destination_is_called_in_its_own_region(service, destination, monkeypatch):
    monkeypatch.setenv("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true")
    session = boto3.Session(region_name="eu-north-1", aws_access_key_id="x", aws_secret_access_key="x")
    urls = []

    def refuse(request: Any, **_: object) -> None:
        urls.append(request.url)
        raise NoCredentialsError  # before anything is sent

    session.events.register("before-send", refuse)
    with pytest.raises(PublishError):
        Destinations(Clients(session)).send_batch(destination, [MESSAGE])
    assert urls == [f"https://{service}.{REGION}.amazonaws.com/"]


# --- One event, many queues -----------------------------------------------------------------------------------------


@pytest.fixture
def name() -> str:
    return f"fan-{uuid.uuid4().hex[:12]}"


@pytest.fixture
def queues(clients: Clients, name: str) -> list[str]:
    return [clients.sqs.create_queue(QueueName=f"{name}-{number}")["QueueUrl"] for number in range(2)]


def arn_of(queue_url: str) -> str:
    return f"arn:aws:sqs:{REGION}:000000000000:{queue_url.rpartition('/')[2]}"


def publish(clients: Clients, destination: str, name: str, events: list[Event]) -> None:
    clients.s3.create_bucket(Bucket=name)
    settings = ProducerSettings(
        bucket=name, queue_url=destination, before_send_seconds=3600, max_message_bytes=256 * 1024
    )
    results = producer(settings, clients=clients).publish_batch(events)
    assert [getattr(one, "error", None) for one in results] == [None] * len(events)


def received(clients: Clients, queue_url: str, count: int) -> list[str]:
    """Return the identities of the events that arrive in a queue, in order."""
    found: dict[str, str] = {}

    def complete() -> bool:
        answer = clients.sqs.receive_message(QueueUrl=queue_url, MaxNumberOfMessages=10, MessageAttributeNames=["All"])
        for message in answer.get("Messages", []):
            delivery = from_api(message, queue="q")
            found[delivery.sqs_message_id] = decode(delivery.body).message_id
        return len(found) >= count

    wait_until(complete, what="the events arrive")
    return list(found.values())


EVENTS = [
    Event("Scanned", tenant_id="acme", message_id=f"event-{number:02}", payload=json.dumps("x" * 30_000).encode(),
          content_type="application/json")
    for number in range(12)
]  # fmt: skip


@pytest.mark.integration
def test_a_topic_delivers_a_batch_to_each_queue(clients: Clients, name: str, queues: list[str]) -> None:
    """Twelve 30 KB events exceed both limits of a call: ten entries, and 256 KiB."""
    sns: Any = clients.client("sns")
    topic = sns.create_topic(Name=name)["TopicArn"]
    for queue in queues:
        raw = {"RawMessageDelivery": "true"}
        sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=arn_of(queue), Attributes=raw)
    publish(clients, topic, name, EVENTS)
    assert [sorted(received(clients, queue, 12)) for queue in queues] == [[one.message_id for one in EVENTS]] * 2


@pytest.mark.integration
def test_an_event_bus_delivers_envelopes(clients: Clients, name: str, queues: list[str]) -> None:
    events: Any = clients.client("events")
    bus = events.create_event_bus(Name=name)["EventBusArn"]
    for number, queue in enumerate(queues):
        pattern = json.dumps({"source": ["claim-check"], "detail": {"tenantId": ["acme"]}})
        events.put_rule(Name=f"{name}-{number}", EventBusName=name, EventPattern=pattern)
        target = {"Id": "1", "Arn": arn_of(queue), "InputPath": "$.detail"}
        events.put_targets(Rule=f"{name}-{number}", EventBusName=name, Targets=[target])
    publish(clients, bus, name, EVENTS[:3])
    assert [sorted(received(clients, queue, 3)) for queue in queues] == [[one.message_id for one in EVENTS[:3]]] * 2


@pytest.mark.integration
def test_an_outbox_publishes_to_a_fifo_topic_which_keeps_the_order(clients: Clients, name: str) -> None:
    sns: Any = clients.client("sns")
    topic = sns.create_topic(Name=f"{name}.fifo", Attributes={"FifoTopic": "true"})["TopicArn"]
    queue = clients.sqs.create_queue(QueueName=f"{name}.fifo", Attributes={"FifoQueue": "true"})["QueueUrl"]
    sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=arn_of(queue), Attributes={"RawMessageDelivery": "true"})
    settings = replace(relay_settings({"documents": topic}), table=create_table(clients))
    clients.s3.create_bucket(Bucket=settings.destinations["documents"].producer.bucket)
    staging, names = outbox(settings, clients=clients), ["third", "first", "second"]
    for one in names:
        with staging.transaction() as tx:
            staging.stage(event_of(one, group="g"), tx)
    assert relay(settings, clients=clients).run(remaining_seconds=60).sent == len(names)
    assert received(clients, queue, len(names)) == names


def test_publishing_to_an_event_bus_rejects_attributes() -> None:
    settings = ProducerSettings(bucket="b", queue_url=BUS, before_send_seconds=3600)
    made = producer(settings, clients=Answers("events"))
    with pytest.raises(InvalidEvent, match="attributes: kind, but EventBridge events have no attributes"):
        made.publish(Event("Scanned", tenant_id="acme", payload=b"{}", attributes={"kind": "b2b"}))
