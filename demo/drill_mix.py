"""The messages that the drill puts in a DLQ. Most fail only until the consumer is repaired; a few can't succeed."""

import json
import random
import secrets
import uuid
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Final, Literal

from claim_check import Claim, Event, Published
from claim_check.aws.wiring import producer
from claim_check.errors import ErrorCode
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import encode
from claim_check.runtime import Runtime
from claim_check.spec.limits import MIB
from demo.deployment import Deployment
from demo.scenario import Show

TENANT: Final = "tenant-drill"
EVENT_TYPE: Final = "DocumentUploaded"
TAMPERED_EVENT_TYPE: Final = "DocumentScanned"
"""A redrive takes its canary from the most common event type. A tampered canary would fail, and stop the drill."""

PARALLEL: Final = 4

Kind = Literal[
    "large claim", "inline", "payload gone", "tampered", "malformed", "foreign bucket", "done meanwhile", "by hand"
]
"""The kinds of message. One that's ``by hand`` is sent straight to the DLQ, so it has no reason or source queue."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Mix:
    """How many messages of each kind the drill sends.

    Attributes:
        claims: The number of events with a payload in S3.
        smallest: The size of the smallest such payload, in bytes.
        largest: The size of the largest, in bytes.
        inline: The number of events with an inline payload.
        each: The number of messages of every other `Kind`. These are the special cases, such as a malformed message or
            a message whose payload is gone.
    """

    claims: int = 200
    smallest: int = 5 * MIB
    largest: int = 16 * MIB
    inline: int = 50
    each: int = 3


@dataclass(frozen=True, slots=True)
class Put:
    """A message that was put in the DLQ.

    Attributes:
        kind: The kind of message.
        message_id: The event's ID, or the SQS message ID if it has none.
        payload_bytes: The size of its payload in S3.
        claim: The reference to its payload in S3, if it has one.
    """

    kind: Kind
    message_id: str
    payload_bytes: int = 0
    claim: Claim | None = None


@dataclass(frozen=True, slots=True)
class Expected:
    """The expected outcome for one kind of message.

    Attributes:
        processed: Whether the event must be processed exactly once.
        stays: Whether the message is still in the DLQ at the end.
        why: The reason that the first redrive leaves it in the DLQ, or None if it's redriven.
    """

    processed: bool
    stays: bool
    why: str | None = None


EXPECTED: Final[dict[Kind, Expected]] = {
    "large claim": Expected(processed=True, stays=False),
    "inline": Expected(processed=True, stays=False),
    "payload gone": Expected(processed=False, stays=True, why=ErrorCode.MISSING_PAYLOAD),
    "tampered": Expected(processed=False, stays=True, why="CameBack"),
    "malformed": Expected(processed=False, stays=True, why=ErrorCode.INVALID_ENVELOPE),
    "foreign bucket": Expected(processed=False, stays=True, why=ErrorCode.UNTRUSTED_REFERENCE),
    "done meanwhile": Expected(processed=True, stays=False),
    "by hand": Expected(processed=True, stays=False, why="NoDestination"),
}


@dataclass
class Filler:
    """Fills the DLQ of a deployment whose handler is failing.

    Attributes:
        deployment: The pipeline.
        mix: How many messages of each kind to send.
        show: The callback that displays progress.
        put: The messages that were sent.
    """

    deployment: Deployment
    mix: Mix
    show: Show
    put: list[Put] = field(default_factory=list)

    def __post_init__(self) -> None:
        self._producer = producer(self.deployment.producer, clients=self.deployment.clients, runtime=Runtime())
        self._random = random.Random(4711)  # noqa: S311 - only shuffles payload sizes
        self._run = secrets.token_hex(4)
        self._noise = secrets.token_bytes(self.mix.largest)

    def fill(self) -> None:
        """Publish the events that will fail, and send the invalid messages directly through SQS."""
        each = self.mix.each
        counts: dict[Kind, int] = {
            "tampered": each,
            "large claim": self.mix.claims,
            "inline": self.mix.inline,
            "payload gone": each,
            "done meanwhile": each,
        }
        kinds = [kind for kind, count in counts.items() for _ in range(count)]
        with ThreadPoolExecutor(PARALLEL, thread_name_prefix="fill") as pool:
            for number, sent in enumerate(pool.map(self._publish, kinds, self._sizes(kinds)), start=1):
                self.put.append(sent)
                self.show("publishing", number, len(kinds))
        for _ in range(self.mix.each):
            self.put.append(Put("malformed", self._send(self.deployment.consumer.queue_url, "{")))
            self._foreign()
            self._by_hand()

    def again(self) -> list[Published]:
        """Republish a few of the dead-lettered events, so that the consumer processes them before the redrive.

        Their dead letters are then obsolete, so the drill can test how a redrive treats an already processed event.
        """
        return [
            self._event_published(sent.message_id, self._small(sent.message_id), "application/json")
            for sent in self.put
            if sent.kind == "done meanwhile"
        ]

    def spoil(self) -> None:
        """Delete some payloads, and overwrite others with different bytes of the same length."""
        s3 = self.deployment.aws.s3
        for sent in self.put:
            if sent.claim is None:
                continue
            if sent.kind == "payload gone":
                s3.delete_object(Bucket=sent.claim.bucket, Key=sent.claim.key)
            elif sent.kind == "tampered":
                s3.put_object(Bucket=sent.claim.bucket, Key=sent.claim.key, Body=b"x" * sent.payload_bytes)

    # --- Helpers ----------------------------------------------------------------------------------------------------

    def _sizes(self, kinds: list[Kind]) -> list[int]:
        """Return a payload size in bytes for each message in ``kinds``.

        The "large claim" messages get evenly spaced sizes from ``mix.smallest`` to ``mix.largest``, in random order.
        All remaining messages get 100,000 bytes, though `_publish` ignores the size for an inline payload.
        """
        step = (self.mix.largest - self.mix.smallest) / max(1, self.mix.claims - 1)
        large = [round(self.mix.smallest + number * step) for number in range(self.mix.claims)]
        self._random.shuffle(large)
        return [large.pop() if kind == "large claim" else 100_000 for kind in kinds]

    def _publish(self, kind: Kind, size: int) -> Put:
        message_id = f"{self._run}-{uuid.uuid4().hex}"
        if kind in {"inline", "done meanwhile"}:
            self._event_published(message_id, self._small(message_id), "application/json")
            return Put(kind, message_id)
        head = message_id.encode()  # makes each payload unique
        content = head + self._noise[: size - len(head)]
        event_type = TAMPERED_EVENT_TYPE if kind == "tampered" else EVENT_TYPE
        published = self._event_published(message_id, content, "application/octet-stream", event_type)
        claim = published.payload if isinstance(published.payload, Claim) else None
        return Put(kind, message_id, size, claim)

    def _event_published(
        self, message_id: str, content: bytes, content_type: str, event_type: str = EVENT_TYPE
    ) -> Published:
        return self._producer.publish(
            Event(
                tenant_id=TENANT,
                event_type=event_type,
                payload=content,
                content_type=content_type,
                message_id=message_id,
            )
        )

    def _small(self, message_id: str) -> bytes:
        return json.dumps({"id": message_id}).encode()

    def _foreign(self) -> None:
        message_id = f"{self._run}-{uuid.uuid4().hex}"
        claim = Claim(
            bucket="somebody-elses-bucket", key="a/key", content_type="text/plain", content_length=1, sha256="0" * 64
        )
        envelope = Envelope(
            message_id=message_id,
            event_type=EVENT_TYPE,
            tenant_id=TENANT,
            idempotency_key=message_id,
            domain_ref={},
            payload=claim,
        )
        self._send(self.deployment.consumer.queue_url, encode(envelope))
        self.put.append(Put("foreign bucket", message_id))

    def _by_hand(self) -> None:
        """Simulate a message moved by another tool: send a valid event straight to the DLQ, with no failure reason."""
        message_id = f"{self._run}-{uuid.uuid4().hex}"
        content = self._small(message_id).decode()
        body = {
            "messageId": message_id,
            "eventType": EVENT_TYPE,
            "tenantId": TENANT,
            "inline": {"contentType": "application/json", "body": content},
        }
        self._send(self.deployment.consumer.dlq_url or "", json.dumps(body))
        self.put.append(Put("by hand", message_id))

    def _send(self, url: str, body: str) -> str:
        return self.deployment.aws.sqs.send_message(QueueUrl=url, MessageBody=body)["MessageId"]
