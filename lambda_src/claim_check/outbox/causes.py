"""Turns a model into an event, and completes an event with what it takes from its cause.

The *cause* is the message that a handler is handling or, in ``outbox.transaction()``, the first event that has an ID.
A model without an ID gets one that's hashed from its cause, so every attempt stages it under the same ID. The hash
leaves out the content, or an event that changed between two attempts would be sent twice. It also leaves out the order
of the calls, which threads and savepoints change. So one cause gives one event of each type to a destination.

An `Event` without an ID gets one in the same way only in ``outbox.transaction()``, where a repeat has to compare it.
"""

import json
from collections.abc import Mapping
from copy import copy
from dataclasses import dataclass
from datetime import datetime
from enum import Enum
from functools import lru_cache
from typing import Any, Final, TypedDict
from uuid import UUID, uuid5

from claim_check.errors import InvalidEvent
from claim_check.handler.unit_of_work import UnitOfWork, current_unit, refuse
from claim_check.messages.event import Event, Id, id_text
from claim_check.serialization.models import IncompleteModel, is_model
from claim_check.spec import object_keys, tables
lazy from claim_check.handler.message import Message

_NAMESPACE: Final = UUID("6f1d2c0e-58a4-4b0f-9a57-c1a1c4ec0b24")
"""Part of every derived ID. Those are stored, so never change it, or anything else that `derived_id` hashes."""


class SharedFields(TypedDict, total=False):
    """The `Event` fields that several models can have in common."""

    tenant_id: Id
    event_type: str | Enum
    event_version: int
    content_type: str
    occurred_at: datetime | None
    correlation_id: Id | None
    domain_ref: Mapping[str, Id]
    attributes: Mapping[str, str]
    group_id: Id | None
    sensitive: bool


class Fields(SharedFields, total=False):
    """The `Event` fields that can be passed with one model."""

    message_id: Id | None
    idempotency_key: Id | None


@dataclass(frozen=True, slots=True)
class Cause:
    """A handled message, with its consumer's service name and its inbox row's key, or an event's outbox row."""

    service: str | None
    key: str
    tenant_id: str
    correlation_id: str | None


def derived_id(*, service: str | None, cause_key: str, destination: str, tenant_id: str, event_type: str) -> str:
    return str(uuid5(_NAMESPACE, json.dumps([service, cause_key, destination, tenant_id, event_type])))


def completed(
    item: Any, fields: Mapping[str, Any], destination: str, unit: UnitOfWork | None, first_event: Cause | None = None
) -> tuple[Event, bool]:
    """Return the event to stage for an `Event` or a model, and whether its ID was derived.

    ``unit`` is the transaction that it's staged in, or None for an application's own. ``first_event`` is the cause in
    ``outbox.transaction()``, once there is one.
    """
    for name in fields.keys() - Fields.__optional_keys__:
        refuse(_unknown_field(name), unit)
    event = _agreeing(item, fields) if isinstance(item, Event) else _event_of(item, fields, unit)
    cause = first_event or _message_as_cause(unit)
    added: dict[str, str] = {}
    if not (event.message_id or event.idempotency_key) and (first_event or not isinstance(item, Event)):
        if cause is None:
            refuse(_needs_id(event, unit), unit)
        added["message_id"] = derived_id(
            service=cause.service,
            cause_key=cause.key,
            destination=destination,
            tenant_id=event.tenant_id,
            event_type=event.event_type,
        )
    is_derived = bool(added)
    if not event.correlation_id:
        is_related = cause is not None and cause.tenant_id == event.tenant_id
        if inherited := _inherited_correlation(cause if is_related else None, unit):
            added["correlation_id"] = inherited
    if added:
        event = _with_fields(event, added)
    return event, is_derived


def handled_message(unit: UnitOfWork | None) -> Message | None:
    """Return the message of the handler that owns ``unit``, or else of the one that's running, if there is one."""
    calls = [one.call for one in (unit, current_unit()) if one and one.call]
    return calls[0].message if calls else None


def _unknown_field(name: str) -> InvalidEvent:
    return InvalidEvent(
        name,
        "is not an argument for staging",
        limit=f"destination, deliver_at, trace_header, and a model's {', '.join(sorted(Fields.__optional_keys__))}",
        fix="correct its name. To delay an event, pass the time to send it as deliver_at",
    )


def _event_of(model: object, fields: Mapping[str, Any], unit: UnitOfWork | None) -> Event:
    if not is_model(model):
        mistake = InvalidEvent(
            "event",
            f"of type {type(model).__name__}",
            limit="an Event, or an instance of a dataclass or a pydantic model",
            fix="pass Event.json(document, event_type=…, tenant_id=…, message_id=…)",
        )
        refuse(mistake, unit)
    if "tenant_id" in fields:
        return Event.json(model, **fields)
    if unit is None or unit.call is None:  # never the running handler's, whose code may work for other tenants too
        mistake = IncompleteModel(
            "tenant_id",
            f"missing for {type(model).__name__}",
            limit="a model takes the message's tenant only in the tx of a pipeline's handler",
            fix="pass tenant_id=… with the model",
        )
        refuse(mistake, unit)
    return Event.json(model, tenant_id=unit.call.message.tenant_id, **fields)


def _agreeing(event: Event, fields: Mapping[str, Any]) -> Event:
    """Return an event, unless a field that was passed for models would be ignored for it."""
    for name, value in fields.items():
        if getattr(event, name) not in (value, id_text(value)):
            raise InvalidEvent(
                name,
                "was passed with an Event that has another value",
                limit="fields apply only to models",
                fix=f"pass {name} when you create the Event",
            )
    return event


def _message_as_cause(unit: UnitOfWork | None) -> Cause | None:
    """A load's batch has no cause, because a load splits its items into batches differently on each attempt."""
    if unit is None or unit.call is None or unit.batch_items:
        return None
    message = unit.call.message
    return Cause(unit.call.service, message.effect_token, message.tenant_id, message.correlation_id)


def event_as_cause(event: Event, destination: str) -> Cause | None:
    identity = event.idempotency_key or event.message_id
    if identity is None:
        return None
    key = tables.outbox_key(destination=destination, tenant_id=event.tenant_id, id_hash=object_keys.id_hash(identity))
    return Cause(None, key, event.tenant_id, event.correlation_id)


def _needs_id(event: Event, unit: UnitOfWork | None) -> InvalidEvent:
    if unit is not None and unit.batch_items:
        reason, source = "a load stages many events for one message", "the message's ID and the item's"
    elif unit is not None and unit.is_standalone:
        reason, source = "no earlier event in this transaction has one", "the request"
    else:
        reason, source = "nothing in this transaction tells a repeat from a new event", "what caused the event"
    return IncompleteModel(
        "message_id",
        f"missing for {event.event_type}, and {reason}",
        limit="a model gets an ID in the tx of a pipeline's handler, or after an event with an ID in transaction()",
        fix=f"pass message_id=… to stage() or Event.json(), built from {source}, so that every attempt has the same",
    )


def _inherited_correlation(cause: Cause | None, unit: UnitOfWork | None) -> str | None:
    """The fingerprint doesn't cover this ID, so an event with it is a repeat of the same event without it."""
    inherited = cause.correlation_id if cause else None
    if not inherited and (handled := handled_message(unit)):
        inherited = handled.correlation_id
    return inherited if inherited and _fits_an_event(inherited) else None


@lru_cache(maxsize=64)
def _fits_an_event(correlation_id: str) -> bool:
    """Another producer's message can have an ID that `Event` rejects, such as one with control characters."""
    try:
        Event("Any", tenant_id="any", payload=b"", correlation_id=correlation_id)
    except InvalidEvent:
        return False
    return True


def _with_fields(event: Event, fields: Mapping[str, str]) -> Event:
    changed = copy(event)  # `replace` would forget which version of a file the event was created for
    slots = {name: getattr(event, name) for name in Event.__slots__ if name[:2] != "__" and hasattr(event, name)}
    for name, value in (slots | dict(fields)).items():
        object.__setattr__(changed, name, value)
    return changed
