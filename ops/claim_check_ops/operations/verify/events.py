"""Builds test events that a consumer accepts and that pass a subscription's filter."""

from __future__ import annotations

import uuid
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from claim_check.aws.wiring import producer
from claim_check.consume.payload_reader import check_content_type
from claim_check.errors import UnsupportedContentType
from claim_check.messages.delivery import is_event_bus, is_fifo
from claim_check.messages.event import Event
from claim_check.payloads.source import is_json_type
from claim_check.runtime import Runtime
from claim_check.spec.wire_format import ATTRIBUTE_EVENT_TYPE, ATTRIBUTE_TENANT_ID, TEST_PREFIX
from claim_check_ops.operations.verify.checks import NotTested

if TYPE_CHECKING:
    from claim_check.publish.producer import Producer
    from claim_check.settings import ConsumerSettings, ProducerSettings

TENANT: Final = "claim-check-verify"
"""The tenant of the test events, unless the consumer accepts only certain tenants."""

_FIELDS: Final = {ATTRIBUTE_EVENT_TYPE: "event_type", ATTRIBUTE_TENANT_ID: "tenant_id"}


def new_identity() -> str:
    """Return a new event ID with the test prefix, which tells consumers not to call their handlers."""
    return f"{TEST_PREFIX}{uuid.uuid4().hex}"


def producer_with(settings: ProducerSettings, identity: str) -> Producer:
    """Return a producer that assigns this ID to its events, because `Event` rejects a test ID passed directly."""
    return producer(settings, runtime=Runtime(new_id=lambda: identity))


def accepted_event(consumer: ConsumerSettings, others: Sequence[ConsumerSettings] = (), **fields: Any) -> Event:
    """Build a test event that ``consumer`` accepts. The event has no ID yet.

    Each consumer in ``others`` that would receive the event also accepts it.

    Raises:
        NotTested: The consumers have no event version or content type in common.
    """
    event_type = fields.pop("event_type", next(iter(consumer.event_types), "Verification"))
    tenant_id = fields.pop("tenant_id", next(iter(consumer.tenants), TENANT))
    receivers = [consumer, *(other for other in others if _selects(other, event_type, tenant_id))]
    return Event(
        event_type,
        tenant_id=tenant_id,
        event_version=_common_version(receivers, event_type),
        payload=b'{"test":true}',
        content_type=_common_content_type(receivers),
        group_id=uuid.uuid4().hex if is_fifo(consumer.queue_url) else None,
        **fields,
    )


def fields_matching(conditions: Mapping[str, Any], topic: str) -> dict[str, Any]:
    """Return the `Event` arguments that pass the filter of a topic or event bus subscription.

    Raises:
        NotTested: A condition has no literal string value, or filters on a field that a test event can't set.
    """
    fields: dict[str, Any] = {}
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
