"""Publishes the order that it's invoked with."""

from typing import Any

from claim_check import Event, Producer

producer = Producer.from_environment()


def handler(order: dict[str, Any], _context: object) -> None:
    # A retry has the same ID, so the consumer processes the order once.
    event = Event.json(order, event_type="OrderPlaced", tenant_id="acme", message_id=order["id"])
    producer.publish(event)
