"""A pipeline on the emulator whose producers compress."""

import json
import uuid
from typing import Any

from claim_check import Event, Message
from claim_check.aws import wiring
from claim_check.aws.session import Clients
from claim_check.handler.signatures import Handler
from claim_check.messages.payload_kinds import Claim
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings, ProducerSettings
from claim_check_ops.local import EmbeddedAws
from tests.support.deployed import run_command
from tests.support.tables import create_table

CONTENT = json.dumps([{"id": number, "name": f"customer {number}"} for number in range(20_000)]).encode()

WITHOUT_WAITING = ("--no-canary", "--settle", "0s")
"""Options of a redrive for which no consumer is running."""


class CompressedPipeline:
    """A bucket, queues, and an inbox. The test delivers the messages itself."""

    def __init__(self, aws: EmbeddedAws) -> None:
        self.aws = aws
        self.clients = Clients(aws.session)
        self.bucket = f"gzip-{uuid.uuid4().hex[:12]}"
        aws.s3.create_bucket(Bucket=self.bucket)
        self.dlq_url = aws.sqs.create_queue(QueueName=f"{self.bucket}-dlq")["QueueUrl"]
        dlq = aws.sqs.get_queue_attributes(QueueUrl=self.dlq_url, AttributeNames=["QueueArn"])["Attributes"]
        policy = json.dumps({"deadLetterTargetArn": dlq["QueueArn"], "maxReceiveCount": 10})
        self.queue_url = aws.sqs.create_queue(QueueName=self.bucket, Attributes={"RedrivePolicy": policy})["QueueUrl"]
        self.inbox_table = create_table(self.clients)
        self.variables = ProducerSettings.to_environment(
            bucket=self.bucket, queue_url=self.queue_url, before_send_seconds=3600, compression="gzip"
        ) | ConsumerSettings.to_environment(
            consumer="orders",
            handler="json:dumps",
            inbox_table=self.inbox_table,
            inbox_ttl_seconds=30 * 86_400,
            dlq_url=self.dlq_url,
            max_attempts=1,
        )

    def publish(self, payload: Any = CONTENT, message_id: str = "doc-1", **variables: str) -> Claim:
        settings = ProducerSettings.from_environment(self.variables | variables)
        producer = wiring.producer(settings, clients=self.clients, runtime=Runtime())
        claim = producer.publish(Event("Placed", tenant_id="acme", message_id=message_id, payload=payload)).payload
        assert isinstance(claim, Claim)
        return claim

    def take(self) -> dict[str, Any]:
        """Remove the next message from the queue, and return it as a Lambda event."""
        sqs = self.aws.sqs
        (message,) = sqs.receive_message(
            QueueUrl=self.queue_url, WaitTimeSeconds=10, MessageAttributeNames=["All"], AttributeNames=["All"]
        )["Messages"]
        sqs.delete_message(QueueUrl=self.queue_url, ReceiptHandle=message["ReceiptHandle"])
        record = {
            "messageId": message["MessageId"],
            "receiptHandle": message["ReceiptHandle"],
            "body": message["Body"],
            "attributes": message["Attributes"],
            "messageAttributes": {
                name: {"dataType": value["DataType"], "stringValue": value["StringValue"]}
                for name, value in message["MessageAttributes"].items()
            },
            "eventSource": "aws:sqs",
            "eventSourceARN": f"arn:aws:sqs:us-east-1:000000000000:{self.bucket}",
        }
        return {"Records": [record]}

    def deliver(self, handler: Handler) -> None:
        settings = ConsumerSettings.from_environment(self.variables)
        consumer = wiring.consumer(settings, handler=handler, clients=self.clients, runtime=Runtime())
        assert consumer.handle_lambda(self.take(), remaining_seconds=120) == {"batchItemFailures": []}

    def read_next(self) -> list[bytes]:
        """Return what a handler reads from the next message, which is nothing if the handler isn't called."""
        seen = []

        def handle(message: Message, _: object) -> None:
            seen.append(message.read())

        self.deliver(handle)
        return seen

    def command(self, *arguments: str) -> str:
        """Run ``claim-check``, which must succeed."""
        done = run_command(self.aws, *arguments, **self.variables)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def stored(self) -> list[int]:
        return [entry["Size"] for entry in self.aws.s3.list_objects_v2(Bucket=self.bucket).get("Contents", [])]
