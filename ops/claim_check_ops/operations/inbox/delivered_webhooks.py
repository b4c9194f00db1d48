"""Explains why rerunning a webhook event makes no request.

The event's handler only queues one delivery for each endpoint. A delivery is an event of its own, so the inbox drops a
second one as a duplicate.
"""

from __future__ import annotations

import json
from collections.abc import Container, Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from claim_check.aws.session import shared
from claim_check.errors import ReadRefused
from claim_check.inbox import message_of
from claim_check.spec.tables import inbox_key
from claim_check.webhooks import delivery_id
from claim_check.webhooks.table import DynamoDbEndpoints
from claim_check_ops.shell import terminal
from claim_check_ops.shell.suggestions import suggest

if TYPE_CHECKING:
    from claim_check.inbox import InboxRow
    from claim_check.settings import WebhookSettings
    from claim_check_ops.operations.inbox.rerun import KeptMessages


def name_delivered(events: KeptMessages, webhooks: WebhookSettings) -> bool:
    """Print how to repeat the events' completed deliveries. Return whether any event would make no request at all."""
    endpoints = DynamoDbEndpoints(shared().dynamodb, webhooks.table)
    selected = {row.key for row in events.rows}
    try:
        in_vain = [_name_deliveries_of(row, events, endpoints, selected) for row in events.rows if message_of(row)]
    except ReadRefused as error:
        terminal.echo(f"Warning: An endpoint that already has the event gets no new request. {error}", err=True)
        return False
    return any(in_vain)


def _name_deliveries_of(
    row: InboxRow, events: KeptMessages, endpoints: DynamoDbEndpoints, selected: Container[str]
) -> bool:
    event = json.loads(message_of(row))
    endpoint_ids = {}
    for endpoint in endpoints.of(event["tenantId"]):
        if endpoint.wants(event["eventType"]):
            identity = delivery_id(event["idempotencyKey"], endpoint.endpoint_id)
            key = inbox_key(consumer=row.consumer, tenant_id=event["tenantId"], idempotency_key=identity)
            endpoint_ids[key] = endpoint.endpoint_id
    deliveries = events.inbox.rows([key for key in endpoint_ids if key not in selected]).values()
    completed = [delivery for delivery in deliveries if delivery.state == "COMPLETED"]
    for delivery in completed:
        text = (
            f"{row.message_id}: endpoint {endpoint_ids[delivery.key]} gets no new request, because its delivery is "
            "completed. To send the request again, with the same webhook-id, rerun the delivery:"
        )
        for line in (text, *_rerun_command(delivery, events)):
            terminal.echo(line, err=True)
    return bool(completed) and len(completed) == len(endpoint_ids)


def _rerun_command(delivery: InboxRow, events: KeptMessages) -> Sequence[str]:
    now = datetime.fromtimestamp(events.runtime.now(), UTC).isoformat()
    command = suggest("inbox rerun", id=delivery.key, before=now, go=True, consumer=events.settings.service)
    return terminal.wrapped_command(command, indent=2)
