"""The handler of webhooks: sends a message for each endpoint of an event, and delivers these messages."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from claim_check.envelope import Claim, Inline, format_time
from claim_check.errors import EndpointFailed, EndpointPaused, EndpointRefused, UnverifiedPayload
from claim_check.event import Event
from claim_check.limits import SQS_MAX_BATCH_ENTRIES, WEBHOOK_DELAYS, WEBHOOK_RETRY_AFTER_SECONDS
from claim_check.webhooks.https import post
from claim_check.webhooks.signing import signature, signing_secrets
from claim_check.wire_format import ENDPOINT, STORED

if TYPE_CHECKING:
    from claim_check.consume.message import Message
    from claim_check.publish.producer import Producer
    from claim_check.runtime import Runtime
    from claim_check.webhooks.endpoints import Endpoint, EndpointTable

LINK_SECONDS: Final = 3600
"""How long an endpoint can fetch a payload from S3."""

MAX_PAUSE_SECONDS: Final = 120.0
"""Longest wait for a paused endpoint. After 1,000 receives, in a day or more, SQS itself dead-letters the message."""

_ANSWERS_LENGTH: Final = 500
"""Characters of earlier answers that an error text keeps."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Webhooks:
    """Delivers events to the endpoints of their tenants.

    Attributes:
        endpoints: The endpoints.
        producer: Publishes into the queue of this handler.
        bucket: The only bucket whose payloads are linked.
        secrets: Returns what `signing_secrets` takes.
        link_to: Makes a short-lived link to a payload.
        runtime: Time.
        delays: Seconds before the second and each later attempt.
        allow_private: Whether endpoints can have private addresses.
    """

    endpoints: EndpointTable
    producer: Producer
    bucket: str
    secrets: Callable[[], str]
    link_to: Callable[[Claim], str]
    runtime: Runtime
    delays: Sequence[float] = WEBHOOK_DELAYS
    allow_private: bool = False

    def handle(self, message: Message) -> None:
        """Deliver an event to one endpoint, or send the messages for all of its endpoints."""
        payload, endpoint_id = message.payload, message.domain_ref.get(ENDPOINT)
        if not isinstance(payload, Inline | Claim) or not payload.verified:
            raise UnverifiedPayload("webhooks deliver only payloads whose SHA-256 is known")
        if endpoint_id is None:
            self._dispatch(message, payload)
        elif endpoint := self.endpoints.find(message.tenant_id, str(endpoint_id)):  # otherwise it was removed
            self._deliver(message, payload, endpoint)

    def _dispatch(self, message: Message, payload: Inline | Claim) -> None:
        """Send a message for each endpoint. Whenever this is repeated, they are recognized as duplicates."""
        stored = isinstance(payload, Claim)
        content = (payload.to_json() if isinstance(payload, Claim) else payload.body).encode()
        events = [
            Event(
                message.event_type,
                event_version=message.event_version,
                tenant_id=message.tenant_id,
                message_id=delivery_id(message.idempotency_key, one.endpoint_id),
                payload=content,
                content_type="application/json",
                occurred_at=message.occurred_at or message.published_at,
                correlation_id=message.correlation_id or message.message_id,
                domain_ref={**message.domain_ref, ENDPOINT: one.endpoint_id, **({STORED: 1} if stored else {})},
                group_id=one.endpoint_id,  # SQS shares the functions fairly between endpoints
            )
            for one in self.endpoints.of(message.tenant_id)
            if one.wants(message.event_type)
        ]
        for start in range(0, len(events), SQS_MAX_BATCH_ENTRIES):  # a thousand copies would not fit into memory
            for result in self.producer.publish_batch(events[start : start + SQS_MAX_BATCH_ENTRIES]):
                if (error := getattr(result, "error", None)) is not None:
                    raise error

    def _deliver(self, message: Message, payload: Inline | Claim, endpoint: Endpoint) -> None:
        now, name = self.runtime.now(), f"endpoint {endpoint.endpoint_id}"
        if pause := self.endpoints.pause(endpoint, now=now):
            waited = now - message.published_at.timestamp() if message.published_at else 0.0
            text = f"{name} is paused; it answered {_answers(message.last_error)}".removesuffix("; it answered ")
            raise EndpointPaused(text, seconds=max(pause, min(waited / 4, MAX_PAUSE_SECONDS)))
        body, identity, timestamp = self._body(message, payload), message.message_id, int(now)
        secrets = signing_secrets(self.secrets(), endpoint)
        headers = {
            "webhook-id": identity,
            "webhook-timestamp": str(timestamp),
            "webhook-signature": " ".join(signature(one, identity, timestamp, body) for one in secrets),
        }

        def on_slow() -> None:
            nonlocal endpoint
            endpoint = self.endpoints.mark_slow(endpoint)

        answer = post(endpoint.url, body, headers, allow_private=self.allow_private, now=now, on_slow=on_slow)
        self.endpoints.record(endpoint, answer, now=self.runtime.now())
        if answer.accepted:
            return
        text = f"{name} answered {_answers(message.last_error, answer.text)}"
        if answer.is_final:
            raise EndpointRefused(text)
        planned = self.delays[min(message.attempt, len(self.delays)) - 1]
        raise EndpointFailed(text, seconds=max(planned, min(answer.retry_after or 0.0, WEBHOOK_RETRY_AFTER_SECONDS)))

    def _body(self, message: Message, payload: Inline | Claim) -> bytes:
        """The JSON that an endpoint receives: small payloads as they were published, large ones as a link."""
        occurred = message.occurred_at or message.published_at
        if isinstance(payload, Inline) and STORED not in message.domain_ref:
            name, content = "data", payload.body
        else:
            claim = Claim.from_json(payload.body) if isinstance(payload, Inline) else payload
            claim.check_place(bucket=self.bucket, tenant_id=message.tenant_id, event_type=message.event_type)
            link = {
                "url": self.link_to(claim),
                "contentType": claim.content_type,
                "contentLength": claim.content_length,
                "sha256": claim.sha256,
            }
            name, content = "payload", json.dumps(link)
        about = {
            "type": message.event_type,
            "timestamp": occurred and format_time(occurred),
            "domainRef": {key: one for key, one in message.domain_ref.items() if key not in {ENDPOINT, STORED}},
        }
        return f'{json.dumps(about)[:-1]}, "{name}": {content}}}'.encode()


def delivery_id(idempotency_key: str, endpoint_id: str) -> str:
    """Id of the message that delivers an event to one endpoint."""
    return hashlib.sha256(f"{idempotency_key}#{endpoint_id}".encode()).hexdigest()


def _answers(before: str | None, latest: str = "") -> str:
    """All answers to a delivery so far, from the error text of the attempt before."""
    earlier = (before or "").partition(" answered ")[2]
    return ", ".join(filter(None, [earlier[-_ANSWERS_LENGTH:], latest]))
