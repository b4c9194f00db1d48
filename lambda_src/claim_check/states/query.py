"""Validates the arguments of `EventStates.get`, and turns them into a query."""

import re
from dataclasses import dataclass

from claim_check.errors import InvalidEvent
from claim_check.messages.event import Id, id_text, invalid_text, shown
from claim_check.outbox.adding import Staged
from claim_check.publish.sender import Published
from claim_check.spec.object_keys import is_name
from claim_check.uploads.grants import IDENTITY_PREFIX


@dataclass(frozen=True, slots=True, kw_only=True)
class Query:
    """The event to look up, and any known details of its message.

    Attributes:
        idempotency_keys: The keys that the event could have. The first one that has an inbox row is used.
        published_at: When the event was published, in epoch seconds, or 0 if that is unknown.
    """

    tenant_id: str
    idempotency_keys: tuple[str, ...]
    sqs_message_id: str | None = None
    fingerprint: str | None = None
    published_at: float = 0.0


def idempotency_keys(event_id: str) -> tuple[str, str]:
    """Return the default idempotency keys that an event could have: a producer's, and a direct upload's."""
    return event_id, f"{IDENTITY_PREFIX}{event_id}"


def query_for(event: Published | Staged | Id, *, tenant_id: Id | None, sqs_message_id: str | None) -> Query:
    """Build a query from the arguments of `EventStates.get`. Raise `InvalidEvent` if one is invalid."""
    if sqs_message_id is not None:
        _checked_name("sqs_message_id", sqs_message_id, fix="pass the ID that publishing returned, or leave it out")
    if isinstance(event, Published):
        return _published_query(event, tenant_id)
    keys = (event.idempotency_key,) if isinstance(event, Staged) else idempotency_keys(_checked_id(event))
    return Query(tenant_id=_checked_tenant(tenant_id), idempotency_keys=keys, sqs_message_id=sqs_message_id)


def _published_query(published: Published, tenant_id: Id | None) -> Query:
    keys = (published.idempotency_key,)
    envelope = published.envelope
    if envelope is None:
        tenant = _checked_tenant(tenant_id)
        return Query(tenant_id=tenant, idempotency_keys=keys, sqs_message_id=published.sqs_message_id)
    if tenant_id is not None and id_text(tenant_id) != envelope.tenant_id:
        problem = f"{shown(tenant_id)} has not published this event"
        raise InvalidEvent("tenant_id", problem, limit="the event's tenant", fix="leave it out")
    return Query(
        tenant_id=envelope.tenant_id,
        idempotency_keys=keys,
        sqs_message_id=published.sqs_message_id,
        fingerprint=envelope.fingerprint,
        published_at=envelope.published_at.timestamp() if envelope.published_at else 0.0,
    )


def _checked_tenant(tenant_id: Id | None) -> str:
    return _checked_name("tenant_id", id_text(tenant_id), fix="pass the event's tenant")


def _checked_name(field: str, value: object, *, fix: str) -> str:
    if isinstance(value, str) and is_name(value):
        return value
    raise invalid_text(field, value, limit="1 to 128 letters, digits, and . _ -", fix=fix)


def _checked_id(event: object) -> str:
    text = id_text(event)
    if isinstance(text, str) and text and not re.search("[\ud800-\udfff]", text):
        return text
    limit = "a Published, a UUID, an integer, or a well-formed string"
    fix = "pass the result of publish(), or the event's ID"
    if isinstance(text, str):
        raise invalid_text("event", text, limit=limit, fix=fix)
    raise InvalidEvent("event", f"of type {type(event).__name__}", limit=limit, fix=fix)
