"""Publishes a file."""

from pathlib import Path

from claim_check import Event, Producer

event = Event("SalesReported", tenant_id="acme", message_id="2026-07", payload=Path("july.csv"))
Producer.from_stack("Sales").publish(event)
