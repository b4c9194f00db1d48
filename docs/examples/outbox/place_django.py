"""Commit an order in Django together with its message."""

from django.db import connection, transaction
from django.db.models import Model

from claim_check import Event
from claim_check.outbox import Outbox


def place(outbox: Outbox, tenant: str, order: Model, request_id: str) -> None:
    """Place an order. A repeated request rolls back and raises AlreadyStaged, or Conflict if order.pk differs."""
    with transaction.atomic():
        order.save()  # save first, so that the database assigns order.pk
        event = Event.json(
            {"orderId": order.pk},
            tenant_id=tenant,
            event_type="OrderPlaced",
            message_id=request_id,  # the same on every attempt, unlike order.pk
        )
        outbox.stage(event, connection)
