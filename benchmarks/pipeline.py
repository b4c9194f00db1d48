"""A minimal pipeline for benchmarks: a bucket, two queues, an inbox, and a table that the handler writes to."""

from __future__ import annotations

import hashlib
import json
import time
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cache
from typing import TYPE_CHECKING, Any, Final, Self

from claim_check import Claim, Envelope, Event, Inline
from claim_check.aws import wiring
from claim_check.dynamodb.writes import Table
from claim_check.messages.envelope_codec import encode
from claim_check.settings import ConsumerSettings, InlineMode, ProducerSettings
from claim_check.spec.limits import DAY_SECONDS, GIB, KIB
from claim_check.spec.object_keys import object_key
from claim_check.spec.tables import OPEN_INDEX, OPEN_SHARD, OPEN_SINCE

if TYPE_CHECKING:
    from pathlib import Path

    from claim_check import Consumer, Producer
    from claim_check.aws.session import Clients
    from claim_check.dynamodb.transaction import Transaction
    from claim_check.handler.message import Message
    from claim_check.handler.signatures import Handler
    from claim_check.runtime import Runtime

MAX_PAYLOAD_BYTES: Final = 2 * GIB
HANDLING_SECONDS: Final = 180.0
"""The default timeout of a pipeline's function."""

VISIBILITY_SECONDS: Final = 1080
"""The default visibility timeout of its queue. A consumer that's given this makes one SQS call per batch."""

BUCKET: Final = "bench"
QUEUE_URL: Final = "https://sqs.us-east-1.amazonaws.com/000000000000/bench"
PRODUCER_SETTINGS: Final = {
    "CLAIM_CHECK_BUCKET": BUCKET,
    "CLAIM_CHECK_QUEUE_URL": QUEUE_URL,
    "CLAIM_CHECK_BEFORE_SEND_SECONDS": str(DAY_SECONDS),
    "CLAIM_CHECK_SERVICE": "Invoices/invoices-producer",
}
"""The environment variables of a producer that uses the stand-ins."""

_READ_BYTES: Final = 256 * KIB
_RECEIVE_AT_ONCE: Final = 10


@dataclass(frozen=True, slots=True)
class Pipeline:
    """The resources of one pipeline.

    Attributes:
        clients: The AWS clients to access them with.
        name: The name from which each resource's name is derived.
        queue_url: The queue's URL.
        dlq_url: The dead-letter queue's URL.
    """

    clients: Clients
    name: str
    queue_url: str
    dlq_url: str

    @classmethod
    def find(cls, clients: Clients, name: str) -> Self:
        """Look up a pipeline that was already created, such as by another process."""
        urls = (clients.sqs.get_queue_url(QueueName=f"bench-{name}{suffix}")["QueueUrl"] for suffix in ("", "-dlq"))
        return cls(clients, name, *urls)

    @classmethod
    def make(cls, clients: Clients, name: str) -> Self:
        """Create a pipeline's resources."""
        for suffix in ("", "-dlq"):
            clients.sqs.create_queue(QueueName=f"bench-{name}{suffix}")
        pipeline = cls.find(clients, name)
        clients.s3.create_bucket(Bucket=pipeline.bucket)
        index: Any = {
            "IndexName": OPEN_INDEX,
            "KeySchema": [
                {"AttributeName": OPEN_SHARD, "KeyType": "HASH"},
                {"AttributeName": OPEN_SINCE, "KeyType": "RANGE"},
            ],
            "Projection": {"ProjectionType": "ALL"},
        }
        for table in (pipeline.inbox, pipeline.effects):
            clients.dynamodb.create_table(
                TableName=table,
                KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}],
                AttributeDefinitions=[
                    {"AttributeName": name, "AttributeType": "S"} for name in ("pk", OPEN_SHARD, OPEN_SINCE)
                ],
                GlobalSecondaryIndexes=[index],
                BillingMode="PAY_PER_REQUEST",
            )
        return pipeline

    @property
    def bucket(self) -> str:
        """The name of the payload bucket."""
        return f"bench-{self.name}"

    @property
    def inbox(self) -> str:
        """The name of the inbox table."""
        return f"bench-{self.name}-inbox"

    @property
    def effects(self) -> str:
        """The name of the table that the handler writes to."""
        return f"bench-{self.name}-effects"

    def producer(self, *, inline: InlineMode = "auto") -> Producer:
        """Create a producer for this pipeline, as an application would."""
        settings = ProducerSettings(
            bucket=self.bucket,
            queue_url=self.queue_url,
            before_send_seconds=DAY_SECONDS,
            inline=inline,
            max_payload_bytes=MAX_PAYLOAD_BYTES,
        )
        return wiring.producer(settings, clients=self.clients)

    def consumer(
        self,
        *,
        handler: Handler | None = None,
        payload_role: str | None = None,
        runtime: Runtime | None = None,
        threads: bool = False,
        visibility_seconds: int = 0,
    ) -> Consumer:
        """Create a consumer whose default handler streams each payload and writes one row.

        To match a deployed consumer, which knows its queue's visibility timeout, pass
        ``visibility_seconds=VISIBILITY_SECONDS``.
        """
        settings = ConsumerSettings(
            consumer="bench",
            bucket=self.bucket,
            queue_url=self.queue_url,
            dlq_url=self.dlq_url,
            inbox_table=self.inbox,
            inbox_ttl_seconds=DAY_SECONDS,
            handler="",
            max_payload_bytes=MAX_PAYLOAD_BYTES,
            payload_role=payload_role,
            visibility_seconds=visibility_seconds,
            one_message=not threads,
        )
        effects = Table(self.effects, "pk")

        def handle(message: Message, transaction: Transaction) -> None:
            stream = message.open()
            size = 0
            while piece := stream.read(_READ_BYTES):
                size += len(piece)
            transaction.put(effects, {"pk": message.message_id, "size": size})

        return wiring.consumer(settings, handler=handler or handle, clients=self.clients, runtime=runtime)

    def receive(self, count: int) -> list[dict[str, Any]]:
        """Receive exactly ``count`` messages, and return them as Lambda event records."""
        records: list[dict[str, Any]] = []
        while len(records) < count:
            answer = self.clients.sqs.receive_message(
                QueueUrl=self.queue_url,
                MaxNumberOfMessages=min(_RECEIVE_AT_ONCE, count - len(records)),
                MessageSystemAttributeNames=["All"],
                MessageAttributeNames=["All"],
                VisibilityTimeout=600,
                WaitTimeSeconds=1,
            )
            records += [_received(message) for message in answer.get("Messages", [])]
        return records

    def delete(self, records: Sequence[dict[str, Any]]) -> None:
        """Delete up to ten messages, as Lambda does after they've been handled."""
        entries: list[Any] = [
            {"Id": str(index), "ReceiptHandle": record["receiptHandle"]} for index, record in enumerate(records)
        ]
        self.clients.sqs.delete_message_batch(QueueUrl=self.queue_url, Entries=entries)


def event(payload: bytes | Path, message_id: str) -> Event:
    """Create an event with a binary payload."""
    return Event(
        tenant_id="bench",
        event_type="Measured",
        payload=payload,
        content_type="application/octet-stream",
        message_id=message_id,
    )


def small_event(size: int, message_id: str) -> Event:
    """Create an event with a JSON document of about ``size`` bytes, for sending inline."""
    return Event.json({"text": "x" * size}, tenant_id="bench", event_type="Measured", message_id=message_id)


def handle(consumer: Consumer, records: Sequence[dict[str, Any]]) -> None:
    """Pass a batch to the consumer as Lambda would.

    Raises:
        RuntimeError: A record failed, which makes the measurement meaningless.
    """
    answer = consumer.handle_lambda({"Records": list(records)}, remaining_seconds=HANDLING_SECONDS)
    if answer["batchItemFailures"]:
        raise RuntimeError(f"{len(answer['batchItemFailures'])} of {len(records)} records failed; see the log above")


def claim_record(
    bucket: str, name: str, size: int, sha256: str | None = None, *, is_gzip: bool = False
) -> dict[str, Any]:
    """Build a Lambda record for a payload of ``size`` bytes in S3. Without ``sha256``, the payload is all zeros."""
    sha256 = sha256 or _sha256_of_zeros(size)
    key = object_key(tenant_id="bench", event_type="Measured", idempotency_key=name, sha256=sha256)
    claim = Claim(
        bucket=bucket,
        key=key,
        content_type="binary/octet-stream",
        content_length=size,
        sha256=sha256,
        compression="gzip" if is_gzip else None,
    )
    return _record_of(claim, name)


def inline_record(name: str, size: int) -> dict[str, Any]:
    """Build a Lambda record whose inline payload is a JSON string of ``size`` bytes."""
    return _record_of(Inline(content_type="application/json", body=json.dumps("x" * (size - 2))), name)


def json_record(name: str, document: bytes) -> dict[str, Any]:
    """Build a Lambda record whose inline payload is ``document``."""
    return _record_of(Inline(content_type="application/json", body=document.decode()), name)


@cache
def _sha256_of_zeros(size: int) -> str:
    return hashlib.sha256(bytes(size)).hexdigest()


def _record_of(payload: Claim | Inline, name: str) -> dict[str, Any]:
    now = datetime.now(UTC)
    envelope = Envelope(
        message_id=name,
        event_type="Measured",
        event_version=1,
        occurred_at=now,
        published_at=now,
        tenant_id="bench",
        correlation_id=None,
        idempotency_key=name,
        domain_ref={},
        payload=payload,
    )
    return record(encode(envelope), name)


def record(body: str, sqs_message_id: str) -> dict[str, Any]:
    """Build the record that Lambda would deliver for an SQS message."""
    return {
        "eventSource": "aws:sqs",
        "eventSourceARN": "arn:aws:sqs:us-east-1:000000000000:bench",
        "messageId": sqs_message_id,
        "receiptHandle": sqs_message_id,
        "body": body,
        "attributes": {"SentTimestamp": str(int(time.time() * 1000)), "ApproximateReceiveCount": "1"},
        "messageAttributes": {},
    }


def _received(message: Any) -> dict[str, Any]:
    attributes = {
        name: {"dataType": value["DataType"], "stringValue": value.get("StringValue")}
        for name, value in message.get("MessageAttributes", {}).items()
    }
    return record(message["Body"], message["MessageId"]) | {
        "receiptHandle": message["ReceiptHandle"],
        "attributes": message.get("Attributes", {}),
        "messageAttributes": attributes,
    }
