"""An in-memory pipeline that also receives messages from Amazon's Extended Clients, which have their own bucket."""

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from claim_check.consume.consumer import Consumer
from claim_check.foreign.extended_client import POINTER_CLASS
from claim_check.handler.signatures import Handler
from claim_check.inbox import InboxRow
from claim_check.messages.delivery import MessageAttribute
from claim_check.payloads.writer import PayloadWriter
from claim_check.publish.producer import Producer
from claim_check.settings import ForeignMessages, WireFormat
from claim_check.spec import tables
from claim_check.spec.wire_format import ATTRIBUTE_DEAD_LETTERED, ATTRIBUTE_PAYLOAD_SIZE, ATTRIBUTE_REDRIVE
from tests.support.harness import BUCKET, CONSUMER, EVENT_TYPE, TENANT, Fakes, documents
from tests.support.producers import make_producer

FOREIGN_BUCKET = "old-clients"
FOREIGN = ForeignMessages(
    tenant_id=TENANT, event_type=EVENT_TYPE, buckets=(f"{FOREIGN_BUCKET}/in/",), allow_unverified=True
)
CONTENT = b"a payload of an old client, read in several pieces"


def text(value: str) -> MessageAttribute:
    return MessageAttribute(data_type="String", value=value)


def size(value: object) -> MessageAttribute:
    return MessageAttribute(data_type="Number", value=str(value))


def pointer(key: str, *, bucket: str = FOREIGN_BUCKET, kind: str = POINTER_CLASS, **more: object) -> str:
    return json.dumps([kind, {"s3BucketName": bucket, "s3Key": key, **more}])


def notification(body: str, attributes: Mapping[str, MessageAttribute] | None = None, **fields: object) -> str:
    """Wrap a message as SNS does for a subscription without raw delivery."""
    wrapped = {name: {"Type": one.data_type, "Value": one.value} for name, one in (attributes or {}).items()}
    document = {
        "Type": "Notification",
        "MessageId": "sns-message-1",
        "TopicArn": "arn:aws:sns:us-east-1:000000000000:orders",
        "Message": body,
        "Timestamp": "2026-07-06T10:15:30.000Z",
        "MessageAttributes": wrapped,
    }
    return json.dumps({**document, **fields})


def identity_of(key: str, bucket: str = FOREIGN_BUCKET) -> str:
    """Return the identity of the payload that a pointer refers to."""
    return f"pointer-{hashlib.sha256(f'{bucket}/{key}'.encode()).hexdigest()}"


@dataclass
class ForeignWorld(Fakes):
    """A pipeline that reads Extended Clients' messages.

    Attributes:
        foreign: The consumers' settings for those messages.
    """

    foreign: ForeignMessages | None = FOREIGN

    def consumer(self, handler: Handler = documents, **options: Any) -> Consumer:
        return super().consumer(handler, **{"foreign": self.foreign, **options})

    def producer(self, wire_format: WireFormat = "extended-client", **options: Any) -> Producer:
        """Create a producer that writes the Extended Clients' format."""
        store = PayloadWriter(self.objects, bucket=BUCKET, before_send_seconds=3600.0, runtime=self.clock.runtime())
        return make_producer(
            store,
            self.queue,
            queue_url=self.queue_url,
            runtime=self.clock.runtime(telemetry=self.telemetry),
            wire_format=wire_format,
            **{"parallel": 1, **options},
        )

    def store(self, key: str = "in/1", content: bytes = CONTENT, *, bucket: str = FOREIGN_BUCKET) -> None:
        """Store an object as an Extended Client does: without a content type, and overwriting any existing one."""
        self.objects._write(bucket, key, content, "binary/octet-stream", {})

    def offload(self, key: str = "in/1", content: bytes = CONTENT, **attributes: MessageAttribute) -> str:
        """Send a large payload as an Extended Client does, and return the SQS message ID."""
        self.store(key, content)
        mark = {ATTRIBUTE_PAYLOAD_SIZE: size(len(content))}
        return self.send_body(pointer(key), attributes={**mark, **attributes})

    def redrive(self, *, attribute: bool = False) -> list[str]:
        """Redrive the whole DLQ, either as SQS does, which keeps all attributes, or as the CLI does."""
        dead = self.queue._queue(self.dlq_url)
        messages, dead.messages = dead.messages, []
        sent = []
        for one in messages:
            attributes = dict(one.message.attributes)
            if attribute:
                attributes[ATTRIBUTE_REDRIVE] = attributes.pop(ATTRIBUTE_DEAD_LETTERED)
            sent.append(self.send_body(one.message.body, group=one.message.group_id, attributes=attributes))
        return sent

    def row_of(self, identity: str, tenant_id: str = TENANT) -> InboxRow:
        key = tables.inbox_key(consumer=CONSUMER, tenant_id=tenant_id, idempotency_key=identity)
        return self.table.rows[key]
