"""Builds and reads webhook deliveries. A delivery is a queue message that takes one event to one endpoint.

A delivery is a copy of the event, with up to two extra keys in ``domainRef``:

- `ENDPOINT` holds the endpoint's ID.
- `STORED` is present if the payload is in S3.

If the event has its own keys with these names, they are renamed in the delivery and restored for the HTTP request.

A delivery must also have a message ID of 64 hex digits. If the `ENDPOINT` key alone were enough, any publisher could
set it and so choose an endpoint. Queued deliveries have this format, so don't change it.
"""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from claim_check.foreign.extended_client import parsed
from claim_check.messages.event import AcceptedEvent, Event, is_content_type
from claim_check.messages.payload_kinds import Claim, Inline
from claim_check.payloads.source import is_json_type
from claim_check.spec.wire_format import ENDPOINT, STORED, is_webhook_delivery
lazy from claim_check.handler.message import Message
lazy from claim_check.webhooks.endpoints import Endpoint

_MARKERS: Final = frozenset({ENDPOINT, STORED})
_ESCAPE: Final = "~"


@dataclass(frozen=True, slots=True, kw_only=True)
class WebhookMessage:
    """The content of a delivery, with ``domain_ref`` as it was published."""

    endpoint_id: str
    payload: Inline | Claim
    domain_ref: Mapping[str, str | int]


def delivery_id(idempotency_key: str, endpoint_id: str) -> str:
    return hashlib.sha256(f"{idempotency_key}#{endpoint_id}".encode()).hexdigest()


def webhook_id(delivery: str, endpoint: Endpoint) -> str:
    """Return the ``webhook-id`` header's value, which a receiver uses to discard duplicates.

    The value depends on the tenant if ``endpoint.tenant_in_id`` is set, because two tenants can send events with the
    same ID to the same receiver.
    """
    if endpoint.tenant_in_id:
        return hashlib.sha256(f"{endpoint.key}#{delivery}".encode()).hexdigest()
    return delivery


def make_deliveries(message: Message, payload: Inline | Claim, endpoint_ids: list[str]) -> list[Event]:
    """Build one delivery for each endpoint. Building them again gives the same IDs and content."""
    domain_ref = {_escape(name): value for name, value in message.domain_ref.items()}
    if isinstance(payload, Claim):
        content = payload.to_json().encode()
        domain_ref[STORED] = 1
    else:
        content = payload.content
    content_type = _content_type(payload)
    return [
        AcceptedEvent(
            message.event_type,
            event_version=message.event_version,
            tenant_id=message.tenant_id,
            message_id=delivery_id(message.idempotency_key, endpoint_id),
            payload=content,
            content_type=content_type,
            occurred_at=message.occurred_at or message.published_at,
            correlation_id=message.correlation_id or message.message_id,
            domain_ref={**domain_ref, ENDPOINT: endpoint_id},
            group_id=endpoint_id,  # lets SQS fair queuing share capacity between endpoints
        )
        for endpoint_id in endpoint_ids
    ]


def _content_type(payload: Inline | Claim) -> str:
    """Return a delivery's content type. Only JSON travels in the request; the receiver downloads anything else."""
    if isinstance(payload, Claim) or is_json_type(payload.content_type):
        return "application/json"
    if parsed(payload.body) is not None:  # senders often mislabel JSON, and receivers expect it in the request
        return "application/json"
    return payload.content_type if is_content_type(payload.content_type) else "application/octet-stream"


def read_delivery(message: Message, payload: Inline | Claim) -> WebhookMessage | None:
    """Return a delivery's content, or None if the message is an original event, meant for all endpoints."""
    if not is_webhook_delivery(message.message_id, message.idempotency_key, message.domain_ref):
        return None
    if isinstance(payload, Inline) and STORED in message.domain_ref:
        payload = Claim.from_json(payload.body)
    return WebhookMessage(
        endpoint_id=str(message.domain_ref[ENDPOINT]),
        payload=payload,
        domain_ref={_unescape(name): value for name, value in message.domain_ref.items() if name not in _MARKERS},
    )


def _escape(name: str) -> str:
    return _ESCAPE + name if name.lstrip(_ESCAPE) in _MARKERS else name


def _unescape(name: str) -> str:
    return name.removeprefix(_ESCAPE) if name.lstrip(_ESCAPE) in _MARKERS else name
