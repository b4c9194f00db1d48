"""A pipeline on the emulator for Amazon's Extended Clients, with one bucket for this library and one for them."""

import json
import uuid
from dataclasses import dataclass, field
from typing import Any

from claim_check.aws.session import Clients
from claim_check.aws.wiring import consumer, producer
from claim_check.consume.consumer import Consumer
from claim_check.dynamodb.transaction import Transaction
from claim_check.handler.message import Message
from claim_check.messages.delivery import from_api
from claim_check.publish.producer import Producer
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings, ForeignMessages, ProducerSettings, WireFormat
from claim_check.spec.tables import OPEN_INDEX, OPEN_SHARD, OPEN_SINCE, PARTITION_KEY
from claim_check_ops.local import EmbeddedAws
from tests.support.demo_code import sns_client, sqs_client
from tests.support.fakes.telemetry import RecordedTelemetry

TENANT, EVENT_TYPE = "t-1", "OrderPlaced"
LARGE = "a large order, € included; " * 12_000
"""Larger than 256 KiB, the threshold at which those clients use S3."""

SMALL = "a small order"


@dataclass(frozen=True)
class Seen:
    content: str
    verified: bool
    message_id: str
    tenant_id: str
    event_type: str


@dataclass
class Pipeline:
    """The resources of one test.

    Attributes:
        aws: The emulator.
        fifo: Whether the queues are FIFO.
        seen: What the handler was given.
    """

    aws: EmbeddedAws
    fifo: bool = False
    seen: list[Seen] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.name = f"interop-{uuid.uuid4().hex[:12]}"
        self.own, self.theirs = f"{self.name}-own", f"{self.name}-theirs"
        for bucket in (self.own, self.theirs):
            self.aws.s3.create_bucket(Bucket=bucket)
        self.queue_url = self._queue("queue", ContentBasedDeduplication="true")
        self.dlq_url = self._queue("dlq")
        self.telemetry = RecordedTelemetry()
        self.clients = Clients(self.aws.session)
        self.aws.dynamodb.create_table(
            TableName=self.name,
            BillingMode="PAY_PER_REQUEST",
            AttributeDefinitions=[
                {"AttributeName": name, "AttributeType": "S"} for name in (PARTITION_KEY, OPEN_SHARD, OPEN_SINCE)
            ],
            KeySchema=[{"AttributeName": PARTITION_KEY, "KeyType": "HASH"}],
            GlobalSecondaryIndexes=[
                {
                    "IndexName": OPEN_INDEX,
                    "KeySchema": [
                        {"AttributeName": OPEN_SHARD, "KeyType": "HASH"},
                        {"AttributeName": OPEN_SINCE, "KeyType": "RANGE"},
                    ],
                    "Projection": {"ProjectionType": "ALL"},
                }
            ],
        )

    def _queue(self, kind: str, **attributes: str) -> str:
        if not self.fifo:
            return self.aws.sqs.create_queue(QueueName=f"{self.name}-{kind}")["QueueUrl"]
        fifo: Any = {"FifoQueue": "true", **attributes}
        return self.aws.sqs.create_queue(QueueName=f"{self.name}-{kind}.fifo", Attributes=fifo)["QueueUrl"]

    # --- Ours -------------------------------------------------------------------------------------------------------

    def producer(self, wire_format: WireFormat = "extended-client") -> Producer:
        settings = ProducerSettings(
            bucket=self.own, queue_url=self.queue_url, before_send_seconds=3600, wire_format=wire_format
        )
        return producer(settings, clients=self.clients, runtime=Runtime(telemetry=RecordedTelemetry()))

    def consumer(self, *, allow_unverified: bool = True) -> Consumer:
        settings = ConsumerSettings(
            consumer="interop",
            bucket=self.own,
            queue_url=self.queue_url,
            dlq_url=self.dlq_url,
            inbox_table=self.name,
            inbox_ttl_seconds=86_400,
            handler="-",
            payload_access="memory",
            foreign=ForeignMessages(
                tenant_id=TENANT,
                event_type=EVENT_TYPE,
                buckets=(self.theirs,),
                allow_unverified=allow_unverified,
            ),
        )
        return consumer(settings, handler=self._handle, clients=self.clients, runtime=Runtime(telemetry=self.telemetry))

    def _handle(self, message: Message, _: Transaction) -> None:
        self.seen.append(
            Seen(message.text(), message.verified, message.message_id, message.tenant_id, message.event_type)
        )

    def deliver(self, consumer: Consumer | None = None, *, shaped: str = "api", wait: int = 2) -> list[str]:
        """Handle one batch, delete the messages that succeeded, and return the error codes of the others."""
        messages: Any = self.aws.sqs.receive_message(
            QueueUrl=self.queue_url,
            MaxNumberOfMessages=10,
            WaitTimeSeconds=wait,
            MessageAttributeNames=["All"],
            MessageSystemAttributeNames=["All"],
        ).get("Messages", [])
        consumer = consumer or self.consumer()
        if shaped == "lambda":
            answer = consumer.handle_lambda({"Records": list(map(_record, messages))}, remaining_seconds=60)
            failed = {item["itemIdentifier"] for item in answer["batchItemFailures"]}
        else:
            deliveries = [from_api(message, queue=self.name) for message in messages]
            outcomes = consumer.handle(deliveries, remaining_seconds=60)
            failed = {one.sqs_message_id for one, out in zip(deliveries, outcomes, strict=True) if not out.acknowledged}
        for message in messages:
            if message["MessageId"] not in failed:
                self.aws.sqs.delete_message(QueueUrl=self.queue_url, ReceiptHandle=message["ReceiptHandle"])
        return sorted(failed)

    def dead_lettered(self) -> list[dict[str, Any]]:
        found: Any = self.aws.sqs.receive_message(
            QueueUrl=self.dlq_url, MaxNumberOfMessages=10, MessageAttributeNames=["All"], VisibilityTimeout=0
        )
        messages: list[dict[str, Any]] = found.get("Messages", [])
        return messages

    def reasons(self) -> list[str]:
        """Return the reason for each message in the DLQ."""
        values = [message["MessageAttributes"]["deadLettered"]["StringValue"] for message in self.dead_lettered()]
        return sorted(json.loads(value)["errorCode"] for value in values)

    def row(self, key: str) -> dict[str, Any]:
        return dict(self.aws.dynamodb.get_item(TableName=self.name, Key={"pk": {"S": key}})["Item"])

    # --- Theirs -----------------------------------------------------------------------------------------------------

    def sqs(self, *, always: bool = False, legacy: bool = False) -> Any:
        return sqs_client(self.aws, self.theirs, always=always, legacy=legacy)

    def sns(self, *, always: bool = False, legacy: bool = False) -> Any:
        return sns_client(self.aws, self.theirs, always=always, legacy=legacy)

    def topic(self, *, raw: bool, policy: dict[str, Any] | None = None) -> str:
        """Create a topic that delivers to the queue."""
        sns = self.aws.client("sns")
        topic: str = sns.create_topic(Name=self.name)["TopicArn"]
        arn = self.aws.sqs.get_queue_attributes(QueueUrl=self.queue_url, AttributeNames=["QueueArn"])
        attributes = {"RawMessageDelivery": str(raw).lower()}
        if policy is not None:
            attributes["FilterPolicy"] = json.dumps(policy)
        sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=arn["Attributes"]["QueueArn"], Attributes=attributes)
        return topic

    def keys(self, bucket: str) -> list[str]:
        return [item["Key"] for item in self.aws.s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


def _record(message: dict[str, Any]) -> dict[str, Any]:
    return {
        "messageId": message["MessageId"],
        "receiptHandle": message["ReceiptHandle"],
        "body": message["Body"],
        "attributes": message["Attributes"],
        "messageAttributes": {
            name: {
                "dataType": value["DataType"],
                "stringValue": value.get("StringValue"),
                "stringListValues": [],
                "binaryListValues": [],
            }
            for name, value in message.get("MessageAttributes", {}).items()
        },
        "eventSource": "aws:sqs",
        "eventSourceARN": "arn:aws:sqs:us-east-1:000000000000:interop",
    }
