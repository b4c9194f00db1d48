"""Publish a file: the payload goes to S3, a small message to SQS."""

from pathlib import Path

from claim_check import Event, Producer

event = Event(
    "OrdersUploaded",
    tenant_id="acme",
    message_id="orders-2026-07",
    payload=Path("orders.csv"),
)
Producer.from_environment().publish(event)
