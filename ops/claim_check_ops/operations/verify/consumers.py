"""Verifies a consumer by sending it test events."""

import time
import uuid
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from claim_check.aws.session import shared
from claim_check.aws.sqs import SqsQueue
from claim_check.consume.payload_reader import check_content_type
from claim_check.dead_letters.messages import original_message_id
from claim_check.errors import ErrorCode, UnsupportedContentType
from claim_check.inbox import InboxReader, InboxRow
from claim_check.inbox_stores import inbox_table
from claim_check.messages.delivery import is_event_bus, is_fifo
from claim_check.messages.event import Event
from claim_check.messages.payload_kinds import Claim, Inline
from claim_check.payloads.source import is_json_type
from claim_check.publish.producer import Producer
from claim_check.publish.sender import Published
from claim_check.publish.wiring import producer
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings, ProducerSettings
from claim_check.spec.object_keys import object_key
from claim_check.spec.tables import dead_letter_key, inbox_key
from claim_check.spec.wire_format import ATTRIBUTE_EVENT_TYPE, ATTRIBUTE_TENANT_ID, TEST_PREFIX
from claim_check_ops.discovery.catalog import discover
from claim_check_ops.discovery.components import Consumer
from claim_check_ops.discovery.producer_lookup import producer_settings
from claim_check_ops.discovery.start_check import StartCheck, as_invoked
from claim_check_ops.operations.dlq.queue import WINDOW, DeadLetterQueue
from claim_check_ops.operations.verify.checks import Check, NotTested, Steps, delete_object, noting

_OTHERS_SECONDS: Final = 10
"""How long to keep looking for test messages in a DLQ, since another command may briefly be hiding them."""


TENANT: Final = "claim-check-verify"
"""The tenant of the test events, unless the consumer accepts only certain tenants."""

_FIELDS: Final = {ATTRIBUTE_EVENT_TYPE: "event_type", ATTRIBUTE_TENANT_ID: "tenant_id"}


def record_of(
    inbox: InboxReader, *, consumer: str, tenant_id: str, idempotency_key: str | None, sqs_message_id: str | None
) -> InboxRow | None:
    """Return the inbox row that records a message's outcome: its own if it has one, and otherwise its event's."""
    own = dead_letter_key(sqs_message_id or "")
    rows = inbox.rows([own, inbox_key(consumer=consumer, tenant_id=tenant_id, idempotency_key=idempotency_key or "")])
    return rows.get(own) or next(iter(rows.values()), None)


@dataclass(frozen=True, slots=True, kw_only=True)
class SentEvent:
    """A test event. It has an SQS ID if it went straight to the queue. Others may need a ``shared`` payload."""

    tenant_id: str
    idempotency_key: str
    payload: Inline | Claim
    sqs_message_id: str | None = None
    shared: bool = False


class ConsumerTest:
    """The checks for one consumer, with a tenant, event type, and content type that it accepts."""

    def __init__(self, consumer: Consumer) -> None:
        self.settings = consumer.settings
        may_inline = ProducerSettings.to_environment(inline="auto")  # The payloads are only test data.
        self.publishing = producer_settings(discover(may_inline | dict(consumer.function.variables)))
        self.name = self.settings.consumer
        self._inbox = inbox_table(self.settings.inbox_table)
        self._start = StartCheck(lambda: as_invoked(consumer.function))
        self._sent: list[SentEvent] = []
        self._tenant = next(iter(self.settings.tenants), TENANT)

    def checks(self) -> Iterator[Check]:
        """Check an inline payload, one in S3, a duplicate and, with a DLQ, a missing and another tenant's payload."""
        yield Check(self.name, "small payload", "completed", self._publish(sensitive=False))
        yield Check(self.name, "payload in S3", "completed", self._publish(sensitive=True))
        yield Check(self.name, "same event again", "duplicate", self._publish_twice())
        if self.settings.dlq_url is not None:  # without a DLQ, a failed message would block its group
            reads = self.settings.payload_access != "none"
            missing = f"dead-lettered: {ErrorCode.MISSING_PAYLOAD}" if reads else "completed"
            yield Check(self.name, "missing payload", missing, self._refer_to_nothing(self._tenant))
            untrusted = f"dead-lettered: {ErrorCode.UNTRUSTED_REFERENCE}"
            yield Check(self.name, "payload of another tenant", untrusted, self._refer_to_nothing(f"{TENANT}-other"))

    def follow(self, sent: SentEvent) -> Steps:
        """Poll the inbox until an event is completed or dead-lettered, and register the event for `clean_up`."""
        self._sent.append(sent)
        while (row := self._row(sent)) is None:
            yield "not received"
            self._start.poll()
        yield _state_of(row)
        while not row.is_settled:
            row = self._row(sent) or row
            yield _state_of(row)

    def clean_up(self, left: list[str]) -> None:
        """Delete the test's payloads, DLQ messages, and dead-lettered inbox rows. Add what remains to ``left``."""
        dead = {}
        for sent in self._sent:
            row = self._row(sent)
            if row is None or not row.is_settled:
                left.append(f"{self.name}: an event that can still be processed, with its payload")
                continue
            if row.was_dead_lettered:
                dead[sent.sqs_message_id or row.sqs_message_id] = row.key
            if not isinstance(sent.payload, Claim):
                continue
            if sent.shared:
                left.append(f"{self.name}: a payload that other subscribers can still read, which expires")
                continue
            with noting(left, f"{self.name}: a payload, which expires"):
                delete_object(sent.payload.bucket, sent.payload.key, sent.payload.version_id)
        if dead:
            with noting(left, f"{self.name}: {len(dead)} dead-lettered messages"):
                if remaining := self._remove_dead_letters(set(dead)):
                    left.append(f"{self.name}: {len(remaining)} messages that were not found in the dead-letter queue")
        for key in dead.values():  # otherwise, `claim-check reconcile` would report a missing payload
            with noting(left, f"{self.name}: the inbox row of a dead-lettered message, which expires"):
                self._inbox.delete(key)

    def _remove_dead_letters(self, sent: set[str]) -> set[str]:
        """Delete the dead letters whose original SQS message IDs are in ``sent``, and return the IDs that remain."""
        deadline = time.monotonic() + _OTHERS_SECONDS
        while sent and time.monotonic() < deadline:
            with DeadLetterQueue.of(self.settings).reader(set()) as reader:
                while sent and (taken := reader.take(WINDOW)):
                    ours = [message for message in taken if original_message_id(message) in sent]
                    refused = reader.remove(ours)
                    removed = [message for message in ours if message.sqs_message_id not in refused]
                    sent -= set(map(original_message_id, removed))
                    reader.keep()
        return sent

    # --- Events -----------------------------------------------------------------------------------------------------

    def _publish(self, *, sensitive: bool) -> Steps:
        event = accepted_event(self.settings, sensitive=sensitive)
        published = producer_with(self.publishing, new_identity()).publish(event)
        yield from self.follow(self._sent_event(published))

    def _publish_twice(self) -> Steps:
        """Publish an event twice, and wait until the duplicate has extended its row's TTL, which is its only effect."""
        event = accepted_event(self.settings)
        publisher = producer_with(self.publishing, new_identity())
        first = self._sent_event(publisher.publish(event))
        yield from self.follow(first)
        row = self._row(first)
        completed = time.monotonic()
        if row is None or not row.is_completed:
            return
        while time.monotonic() - completed < 2:  # noqa: PLR2004 - so the TTL changes despite clock skew
            yield "not sent again"
        message = publisher.prepare(event).message
        if message.deduplication_id is not None:  # or a FIFO queue would drop the duplicate
            message = replace(message, deduplication_id=uuid.uuid4().hex)
        SqsQueue(shared().sqs).send_batch(self.settings.queue_url, [message])
        while self._row(first) == row:
            yield "not received again"
        yield "duplicate"

    def _refer_to_nothing(self, tenant_id: str) -> Steps:
        """Publish an event for ``tenant_id`` whose claim refers to a nonexistent object in the test tenant's prefix."""
        event = accepted_event(self.settings, tenant_id=tenant_id)
        identity = new_identity()
        sha256 = "0" * 64
        key = object_key(tenant_id=self._tenant, event_type=event.event_type, idempotency_key=identity, sha256=sha256)
        claim = Claim(
            bucket=self.settings.bucket, key=key, content_type=event.content_type, content_length=1, sha256=sha256
        )
        published = producer_with(self.publishing, identity).publish_claim(event, claim)
        yield from self.follow(self._sent_event(published))

    def _sent_event(self, published: Published) -> SentEvent:
        return SentEvent(
            tenant_id=self._tenant,
            idempotency_key=published.idempotency_key,
            payload=published.payload,
            sqs_message_id=published.sqs_message_id,
        )

    def _row(self, sent: SentEvent) -> InboxRow | None:
        return record_of(
            self._inbox,
            consumer=self.name,
            tenant_id=sent.tenant_id,
            idempotency_key=sent.idempotency_key,
            sqs_message_id=sent.sqs_message_id,
        )


def _state_of(row: InboxRow) -> str:
    state = row.display.state.lower().replace("_", "-")
    return f"{state}: {row.display.code}" if row.display.code else state


def new_identity() -> str:
    """Return a new event ID with the test prefix, which tells consumers not to call their handlers."""
    return f"{TEST_PREFIX}{uuid.uuid4().hex}"


def producer_with(settings: ProducerSettings, identity: str) -> Producer:
    """Return a producer that assigns this ID to its events, because `Event` rejects a test ID passed directly."""
    return producer(settings, runtime=Runtime(new_id=lambda: identity))


def accepted_event(consumer: ConsumerSettings, others: Sequence[ConsumerSettings] = (), **fields: Any) -> Event:
    """Build a test event that ``consumer`` and any ``others`` that get it accept, or raise `NotTested`."""
    event_type = fields.pop("event_type", next(iter(consumer.event_types), "Verification"))
    tenant_id = fields.pop("tenant_id", next(iter(consumer.tenants), TENANT))
    group_id = fields.pop("group_id", uuid.uuid4().hex if is_fifo(consumer.queue_url) else None)
    receivers = [consumer, *(other for other in others if _selects(other, event_type, tenant_id))]
    return Event(
        event_type,
        tenant_id=tenant_id,
        event_version=_common_version(receivers, event_type),
        payload=b'{"test":true}',
        content_type=_common_content_type(receivers),
        group_id=group_id,
        **fields,
    )


def fields_matching(conditions: Mapping[str, Any], topic: str) -> dict[str, Any]:
    """Return the `Event` arguments that pass a subscription's filter. Raise `NotTested` if a test event can't."""
    fields: dict[str, Any] = {"group_id": uuid.uuid4().hex} if is_fifo(topic) else {}
    for name, values in conditions.items():
        if name in _FIELDS:
            fields[_FIELDS[name]] = _plain_value(name, values)
        elif not is_event_bus(topic):
            fields.setdefault("attributes", {})[name] = _plain_value(name, values)
        elif name == "domainRef" and isinstance(values, Mapping):
            fields["domain_ref"] = {key: _plain_value(key, allowed) for key, allowed in values.items()}
        else:
            raise NotTested(f"a test event cannot match the filter on {name}")
    return fields


def _plain_value(name: str, values: object) -> str:
    for value in values if isinstance(values, list) else [values]:
        if isinstance(value, str):
            return value
    raise NotTested(f"a test event cannot match the filter on {name}")


def _selects(consumer: ConsumerSettings, event_type: str, tenant_id: str) -> bool:
    if consumer.event_types and event_type not in consumer.event_types:
        return False
    return not consumer.tenants or tenant_id in consumer.tenants


def _common_version(receivers: Sequence[ConsumerSettings], event_type: str) -> int:
    accepted = [set(receiver.event_types[event_type]) for receiver in receivers if event_type in receiver.event_types]
    versions = set.intersection(*accepted) if accepted else {1}
    if not versions:
        raise NotTested(f"the subscribers accept no common version of {event_type}")
    return min(versions)


def _common_content_type(receivers: Sequence[ConsumerSettings]) -> str:
    listed = [media.replace("*", "json") for receiver in receivers for media in receiver.content_types]
    accepted = [media for media in ("application/json", *listed) if _all_accept(receivers, media)]
    if not accepted:
        raise NotTested("the subscribers accept no common content type")
    return max(accepted, key=is_json_type)  # prefer JSON, which is the only type that can be inline


def _all_accept(receivers: Sequence[ConsumerSettings], content_type: str) -> bool:
    try:
        for receiver in receivers:
            check_content_type(content_type, receiver)
    except UnsupportedContentType:
        return False
    return True
