"""The cases of the documents scenario: how each message is sent, and its expected outcome."""

import base64
import hashlib
import json
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from decimal import Decimal
from functools import cached_property, partial
from pathlib import Path
from typing import Final

from claim_check import Claim, Envelope, Event, Inline
from claim_check.access import foreign_locations
from claim_check.aws.wiring import producer
from claim_check.errors import ErrorCode, PublishError
from claim_check.foreign.extended_client import pointer_identity
from claim_check.messages.envelope_codec import encode
from claim_check.runtime import Runtime
from claim_check.spec.object_keys import object_key
from claim_check.spec.wire_format import ATTRIBUTE_TENANT_ID
from claim_check_examples.documents import ORDER_UPLOADED
from demo import extended_client, sample_files
from demo.deployment import Deployment
from demo.scenario import TENANT
from demo.timeline import LocalLog

EVENT_TYPE: Final = "DocumentUploaded"
UNTRUSTED_BUCKET: Final = "another-companys-bucket"
PROCESSED: Final = "processed once"


@dataclass(frozen=True, kw_only=True)
class File:
    """A sample file, and the values that the example handler should store in DynamoDB after processing the file."""

    path: Path
    content_type: str
    event_type: str = EVENT_TYPE
    rows: int | None = None
    total: Decimal | None = None

    @property
    def facts(self) -> dict[str, object]:
        """The attributes that the example handler should store. None means that the attribute must be absent."""
        detected = None if self.event_type == ORDER_UPLOADED else self.content_type
        return {"detectedType": detected, "rows": self.rows, "total": self.total}

    @cached_property
    def sha256(self) -> str:
        """The SHA-256 digest of the file's content, in hex."""
        with self.path.open("rb") as file:
            return hashlib.file_digest(file, "sha256").hexdigest()


@dataclass(frozen=True, slots=True, kw_only=True)
class Sent:
    """A message that was sent.

    Attributes:
        way: How it was sent, as shown in the report.
        shape: How its payload traveled: ``inline``, ``claim``, or ``-`` for a message without one.
        size: The payload's size in bytes.
        sqs_message_id: The ID that SQS assigned.
        sent_at: When sending began, in epoch seconds.
        sent_until: When sending ended, in epoch seconds.
        message_id: The event's ID, or None if it has none.
        idempotency_key: The key by which duplicates are recognized, or None if it has none.
    """

    way: str
    shape: str
    size: int
    sqs_message_id: str | None
    sent_at: float = 0.0
    sent_until: float = 0.0
    message_id: str | None = None
    idempotency_key: str | None = None


@dataclass(frozen=True, slots=True)
class Case:
    """One test message, with its expected outcome and the function that sends it.

    If ``file`` is set, the handler must record that file's size, hash, and other facts in the documents table.
    """

    name: str
    outcome: str
    send: Callable[[], Sent]
    file: File | None = None


class Messages:
    """Builds and sends the scenario's messages for one deployment."""

    def __init__(
        self, deployment: Deployment, folder: Path, *, run_id: str, sabotage: str | None, log: LocalLog
    ) -> None:
        """Write the files that are sent as payloads, such as a PDF, an image, and a CSV file, into ``folder``.

        ``sabotage`` names a test case whose payload is deleted before the consumer reads it, to make the run fail.
        """
        self._deployment = deployment
        self._producer = producer(deployment.producer, clients=deployment.clients, runtime=Runtime(telemetry=log))
        self._run_id = run_id
        self._sabotage = sabotage
        self._json = File(path=sample_files.write_json(folder / "case.json"), content_type="application/json")
        self._pdf = File(path=sample_files.write_pdf(folder / "report.pdf"), content_type="application/pdf")
        self._png = File(path=sample_files.write_png(folder / "scan.png"), content_type="image/png")
        self._binary = File(
            path=sample_files.write_binary(folder / "archive.bin"), content_type="application/octet-stream"
        )
        csv = folder / "export.csv"
        self._csv = File(rows=sample_files.write_csv(csv), path=csv, content_type="text/csv")
        order = folder / "order.json"
        self._order = File(
            total=sample_files.write_order(order),
            path=order,
            content_type="application/json",
            event_type=ORDER_UPLOADED,
        )

    def first(self) -> list[Case]:
        """Return the test cases that the demo runs first: each way to send a file, and each kind of invalid message."""
        with_old_client = self._senders_location is not None and extended_client.installed()
        by_hand = self._file("hand-written claim", self._send_by_hand, self._pdf)
        return [
            self._file("64 MiB binary", self._publish, self._binary),
            self._file("10 MB JSON with prices", self._publish, self._order),
            self._file("5 MiB CSV", self._publish, self._csv),
            self._file("small JSON", self._invoke, self._json),
            self._file("PDF", self._invoke, self._pdf),
            self._file("PNG", self._invoke, self._png),
            *([self._file("Extended Client", self._send_with_extended_client, self._json)] if with_old_client else []),
            *([by_hand] if self._senders_location else []),
            self._wrong("object tampered with", ErrorCode.CHECKSUM_MISMATCH, self._tampered),
            self._wrong("malformed message", ErrorCode.INVALID_ENVELOPE, self._malformed),
            self._wrong("foreign bucket", ErrorCode.UNTRUSTED_REFERENCE, self._untrusted),
            self._wrong("payload gone", ErrorCode.MISSING_PAYLOAD, self._gone),
        ]

    def later(self) -> list[Case]:
        """Return the second phase's cases, which repeat or contradict an event from the first phase."""
        send_again = partial(self._send_by_hand, "hand-written claim", self._pdf)
        return [
            Case("same event again", "duplicate", partial(self._publish, "PDF", self._pdf)),
            *([Case("hand-written claim again", "duplicate", send_again)] if self._senders_location else []),
            Case(
                "same identity, other content",
                f"dead-lettered: {ErrorCode.CONFLICT}",
                partial(self._publish, "PDF", self._png),
            ),
        ]

    @property
    def _senders_location(self) -> tuple[str, str] | None:
        """The bucket and prefix that third-party producers write to, or None if the consumer accepts none."""
        foreign = self._deployment.consumer.foreign
        return next(iter(foreign_locations.locations(foreign, TENANT)), None) if foreign else None

    def _file(self, name: str, send: Callable[[str, File], Sent], file: File) -> Case:
        return Case(name, PROCESSED, partial(self._gone if name == self._sabotage else send, name, file), file)

    def _wrong(self, name: str, code: str, send: Callable[[str, File], Sent]) -> Case:
        return Case(name, f"dead-lettered: {code}", partial(send, name, self._pdf))

    # --- Files ------------------------------------------------------------------------------------------------------

    def _publish(self, name: str, file: File) -> Sent:
        event = Event(
            tenant_id=TENANT,
            event_type=file.event_type,
            payload=file.path,
            content_type=file.content_type,
            message_id=self._message_id(name),
            occurred_at=datetime.now(UTC),
        )
        published = self._producer.publish(event)
        return Sent(
            way="library",
            shape="inline" if isinstance(published.payload, Inline) else "claim",
            size=published.content_length,
            sqs_message_id=published.sqs_message_id,
            message_id=published.message_id,
            idempotency_key=published.idempotency_key,
        )

    def _invoke(self, name: str, file: File) -> Sent:
        content = file.path.read_bytes()
        request = {
            "tenantId": TENANT,
            "eventType": EVENT_TYPE,
            "messageId": self._message_id(name),
            "contentType": file.content_type,
            "payloadBase64": base64.b64encode(content).decode(),
        }
        answer = self._deployment.aws.lambda_.invoke(
            FunctionName=self._deployment.producer_function, Payload=json.dumps(request).encode()
        )
        body = json.loads(answer["Payload"].read())
        if answer.get("FunctionError"):
            raise PublishError(f"{name}: the producer function failed: {body.get('errorMessage')}")
        return Sent(
            way="function",
            shape=body["delivery"],
            size=len(content),
            sqs_message_id=body["sqsMessageId"],
            message_id=body["messageId"],
            idempotency_key=body["idempotencyKey"],
        )

    def _send_with_extended_client(self, _: str, file: File) -> Sent:
        """Send a file with Amazon's SQS Extended Client."""
        bucket, prefix = self._senders_location or ("", "")
        key = f"{prefix}{self._run_id}"
        client = extended_client.sqs_client(self._deployment.aws, bucket, always=True)
        answer = client.send_message(
            QueueUrl=self._deployment.producer.queue_url,
            MessageBody=file.path.read_text(encoding="utf-8"),
            MessageAttributes={
                "S3Key": {"DataType": "String", "StringValue": key},
                ATTRIBUTE_TENANT_ID: {"DataType": "String", "StringValue": TENANT},
            },
        )
        identity = pointer_identity(bucket, key)
        return Sent(
            way="Amazon's client",
            shape="claim",
            size=file.path.stat().st_size,
            sqs_message_id=answer["MessageId"],
            message_id=identity,
            idempotency_key=identity,
        )

    def _send_by_hand(self, name: str, file: File) -> Sent:
        """Send a file as a producer without this library would, with its own bucket, key, and message format."""
        bucket, prefix = self._senders_location or ("", "")
        key = f"{prefix}exports/{self._run_id}/{file.path.name}"
        content = file.path.read_bytes()
        self._deployment.aws.s3.put_object(Bucket=bucket, Key=key, Body=content)
        event_id = self._message_id(name)
        claim = {
            "bucket": bucket,
            "key": key,
            "size": len(content),
            "sha256": file.sha256,
            "contentType": file.content_type,
        }
        body = json.dumps({"eventId": event_id, "type": EVENT_TYPE, "tenantId": TENANT, "claim": claim})
        return Sent(
            way="its own code",
            shape="claim",
            size=len(content),
            sqs_message_id=self._send(body),
            message_id=event_id,
            idempotency_key=event_id,
        )

    # --- Invalid messages -------------------------------------------------------------------------------------------

    def _gone(self, name: str, file: File) -> Sent:
        claim = self._claim(name, file)
        self._put(claim, file.path.read_bytes())
        self._deployment.aws.s3.delete_object(Bucket=claim.bucket, Key=claim.key)
        return self._point_to(name, claim)

    def _tampered(self, name: str, file: File) -> Sent:
        claim, content = self._claim(name, file), file.path.read_bytes()
        self._put(claim, bytes([content[0] ^ 1]) + content[1:])
        return self._point_to(name, claim)

    def _untrusted(self, name: str, file: File) -> Sent:
        self._deployment.aws.s3.create_bucket(Bucket=UNTRUSTED_BUCKET)
        claim = replace(self._claim(name, file), bucket=UNTRUSTED_BUCKET)
        self._put(claim, file.path.read_bytes())
        return self._point_to(name, claim)

    def _malformed(self, _: str, __: File) -> Sent:
        body = "this is no envelope"
        return Sent(way="raw message", shape="-", size=len(body), sqs_message_id=self._send(body))

    def _claim(self, name: str, file: File) -> Claim:
        key = object_key(
            tenant_id=TENANT, event_type=EVENT_TYPE, idempotency_key=self._message_id(name), sha256=file.sha256
        )
        return Claim(
            bucket=self._deployment.producer.bucket,
            key=key,
            content_type=file.content_type,
            content_length=file.path.stat().st_size,
            sha256=file.sha256,
        )

    def _put(self, claim: Claim, content: bytes) -> None:
        self._deployment.aws.s3.put_object(
            Bucket=claim.bucket, Key=claim.key, Body=content, ContentType=claim.content_type, IfNoneMatch="*"
        )

    def _point_to(self, name: str, claim: Claim) -> Sent:
        message_id = self._message_id(name)
        envelope = Envelope(
            message_id=message_id,
            event_type=EVENT_TYPE,
            tenant_id=TENANT,
            idempotency_key=message_id,
            published_at=datetime.now(UTC),
            payload=claim,
            domain_ref={},
        )
        return Sent(
            way="raw message",
            shape="claim",
            size=claim.content_length,
            sqs_message_id=self._send(encode(envelope)),
            message_id=message_id,
            idempotency_key=message_id,
        )

    def _send(self, body: str) -> str:
        sqs = self._deployment.aws.sqs
        return sqs.send_message(QueueUrl=self._deployment.producer.queue_url, MessageBody=body)["MessageId"]

    def _message_id(self, name: str) -> str:
        return f"{self._run_id}-{name.replace(' ', '-').replace(',', '').lower()}"
