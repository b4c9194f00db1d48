"""Manages a webhook consumer's HTTPS endpoints, and reports how they responded."""

from collections.abc import Sequence
from dataclasses import asdict, replace
from itertools import product
from typing import Any, Final
from urllib.parse import urlsplit

from claim_check.aws.secrets import secret
from claim_check.aws.session import shared
from claim_check.errors import InvalidSetting
from claim_check.inbox import InboxRow
from claim_check.inbox_stores import inbox_table
from claim_check.spec.object_keys import id_hash, is_name
from claim_check.spec.tables import inbox_key
from claim_check.states.query import idempotency_keys
from claim_check.webhooks import delivery_id, signing_secrets
from claim_check.webhooks.deliveries import webhook_id
from claim_check.webhooks.endpoints import FAILURES, Endpoint
from claim_check.webhooks.table import DynamoDbEndpoints
from claim_check_ops.discovery.components import Consumer, Webhooks
from claim_check_ops.shell.text import iso

_ALL_TYPES: Final = "*"


def list_endpoints(webhooks: Webhooks, *, failing: bool) -> list[dict[str, Any]]:
    return [_document(endpoint) for endpoint in _endpoints(webhooks).every(failures=int(failing))]


def deliveries(webhooks: Webhooks, tenant: str, identity: str) -> list[tuple[dict[str, Any], InboxRow | None]]:
    """Describe an event's delivery to each of its tenant's endpoints, with its inbox row if it was attempted."""
    _check_tenant(tenant)
    endpoints = _endpoints(webhooks)
    consumer = Consumer(webhooks.functions).settings
    of_tenant = endpoints.of(tenant)
    names = {
        inbox_key(consumer=consumer.consumer, tenant_id=tenant, idempotency_key=delivery_id(key, name)): name
        for key, name in product(idempotency_keys(identity), [endpoint.endpoint_id for endpoint in of_tenant])
    }
    rows = {names[key]: row for key, row in inbox_table(consumer.inbox_table).rows([*names]).items()}
    pairs = [(endpoint, rows.get(endpoint.endpoint_id)) for endpoint in of_tenant]
    return [(_delivery_document(endpoints, endpoint, row), row) for endpoint, row in pairs]


def add_endpoint(
    webhooks: Webhooks, tenant: str, url: str, *, endpoint_id: str | None, event_types: Sequence[str]
) -> tuple[Endpoint, Sequence[str]]:
    """Add or update an endpoint, and return it with its signing secrets. Without types, it keeps those that it has."""
    endpoints = _endpoints(webhooks)
    name = endpoint_id or id_hash(url)[:12]
    types = () if _ALL_TYPES in event_types else tuple(event_types)
    endpoint = Endpoint(key=tenant, endpoint_id=name, url=url, event_types=types)
    _check_host(url)
    if not event_types and (existing := endpoints.find(tenant, name)):
        endpoint = replace(endpoint, event_types=existing.event_types)
    secrets = signing_secrets(secret(shared().client("secretsmanager"), webhooks.settings.secret), endpoint)
    endpoints.add(endpoint)
    return endpoint, secrets


def find_endpoint(webhooks: Webhooks, tenant: str, endpoint_id: str) -> dict[str, Any] | None:
    _check_tenant(tenant)
    endpoint = _endpoints(webhooks).find(tenant, endpoint_id)
    return None if endpoint is None else _document(endpoint)


def remove_endpoint(webhooks: Webhooks, tenant: str, endpoint_id: str) -> None:
    _check_tenant(tenant)
    _endpoints(webhooks).remove(tenant, endpoint_id)


def _endpoints(webhooks: Webhooks) -> DynamoDbEndpoints:
    return DynamoDbEndpoints(shared().dynamodb, webhooks.settings.table)


def _delivery_document(endpoints: DynamoDbEndpoints, endpoint: Endpoint, row: InboxRow | None) -> dict[str, Any]:
    event_id = row.message_id if row else None
    error = row.display.text if row else None
    history = endpoints.history(endpoint.key, endpoint.endpoint_id, event_id) if event_id else []
    answers = ", ".join(entry.answer for entry in history)
    return {
        "id": endpoint.endpoint_id,
        "url": endpoint.url,
        "state": row.display.state if row else None,
        "attempts": row.attempts_made if row else 0,
        "answers": f"endpoint {endpoint.endpoint_id} answered {answers}" if history else error,
        "lastError": error,
        "history": [{**asdict(entry), "at": iso(entry.at)} for entry in history],
        "webhookId": webhook_id(event_id, endpoint) if event_id else None,
    }


def _check_tenant(tenant: str) -> None:
    """Reject an invalid tenant name, which could match the keys of the table's tombstone and history rows."""
    if not is_name(tenant):
        raise InvalidSetting(f"tenant {tenant!r}: must be 1 to 128 letters, digits and . _ -")


def _check_host(url: str) -> None:
    """Reject a host that Python's IDNA 2003 codec maps to another domain, as it maps ``straße`` to ``strasse``."""
    host = urlsplit(url).hostname or ""
    if host != host.casefold():
        raise InvalidSetting(
            f"the URL of the endpoint: requests for {host} would go to {host.casefold()}. Fix: write the host in its "
            "ASCII form, which contains xn--. If you've already added this URL, remove that endpoint"
        )


def _document(endpoint: Endpoint) -> dict[str, Any]:
    return {
        "tenantId": endpoint.key,
        "id": endpoint.endpoint_id,
        "url": endpoint.url,
        "eventTypes": ", ".join(endpoint.event_types) or "all",
        "breaker": "open" if endpoint.failures >= FAILURES else "closed",
        "failures": endpoint.failures,
        "lastAnswer": endpoint.last_answer,
        "answeredAt": iso(endpoint.answered_at) if endpoint.answered_at else None,
    }
