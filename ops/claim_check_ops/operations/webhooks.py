"""Manages a webhook consumer's HTTPS endpoints, and reports how they responded."""

from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from itertools import product
from typing import Any, Final, Literal, NamedTuple, Self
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
from claim_check.webhooks.endpoints import FAILURES, Endpoint, HistoryEntry
from claim_check.webhooks.table import DynamoDbEndpoints
from claim_check_ops.discovery.components import Consumer, Webhooks
from claim_check_ops.shell.text import camel_case, iso

_ALL_TYPES: Final = "*"


@dataclass(frozen=True, kw_only=True)
class EndpointSummary:
    """An endpoint, and how it last responded. The fields' names are the keys of the JSON."""

    tenant_id: str
    id: str
    url: str
    event_types: str
    breaker: Literal["open", "closed"]
    failures: int
    last_answer: str | None
    answered_at: str | None

    @classmethod
    def of(cls, endpoint: Endpoint) -> Self:
        return cls(
            tenant_id=endpoint.key,
            id=endpoint.endpoint_id,
            url=endpoint.url,
            event_types=", ".join(endpoint.event_types) or "all",
            breaker="open" if endpoint.failures >= FAILURES else "closed",
            failures=endpoint.failures,
            last_answer=endpoint.last_answer,
            answered_at=iso(endpoint.answered_at) if endpoint.answered_at else None,
        )

    def document(self) -> dict[str, Any]:
        return camel_case(vars(self))


class Delivery(NamedTuple):
    """An event's delivery to one endpoint. It has an inbox ``row`` once it has been attempted."""

    endpoint: Endpoint
    row: InboxRow | None
    history: Sequence[HistoryEntry] = ()
    webhook_id: str | None = None

    @property
    def attempts(self) -> int:
        return self.row.attempts_made if self.row else 0

    @property
    def last_error(self) -> str | None:
        return self.row.display.text if self.row else None

    @property
    def answers(self) -> str | None:
        if not self.history:
            return self.last_error
        return f"endpoint {self.endpoint.endpoint_id} answered {', '.join(entry.answer for entry in self.history)}"

    def document(self) -> dict[str, Any]:
        return {
            "id": self.endpoint.endpoint_id,
            "url": self.endpoint.url,
            "state": self.row.display.state if self.row else None,
            "attempts": self.attempts,
            "answers": self.answers,
            "lastError": self.last_error,
            "history": [{**asdict(entry), "at": iso(entry.at)} for entry in self.history],
            "webhookId": self.webhook_id,
        }


def list_endpoints(webhooks: Webhooks, *, failing: bool) -> list[EndpointSummary]:
    return [EndpointSummary.of(endpoint) for endpoint in _endpoints(webhooks).every(failures=int(failing))]


def deliveries(webhooks: Webhooks, tenant: str, identity: str) -> list[Delivery]:
    """Return an event's delivery to each of its tenant's endpoints."""
    _check_tenant(tenant)
    endpoints = _endpoints(webhooks)
    consumer = Consumer(webhooks.functions).settings
    of_tenant = endpoints.of(tenant)
    names = {
        inbox_key(consumer=consumer.consumer, tenant_id=tenant, idempotency_key=delivery_id(key, name)): name
        for key, name in product(idempotency_keys(identity), [endpoint.endpoint_id for endpoint in of_tenant])
    }
    rows = {names[key]: row for key, row in inbox_table(consumer.inbox_table).rows([*names]).items()}
    return [_delivery(endpoints, endpoint, rows.get(endpoint.endpoint_id)) for endpoint in of_tenant]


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


def find_endpoint(webhooks: Webhooks, tenant: str, endpoint_id: str) -> EndpointSummary | None:
    _check_tenant(tenant)
    endpoint = _endpoints(webhooks).find(tenant, endpoint_id)
    return None if endpoint is None else EndpointSummary.of(endpoint)


def remove_endpoint(webhooks: Webhooks, tenant: str, endpoint_id: str) -> None:
    _check_tenant(tenant)
    _endpoints(webhooks).remove(tenant, endpoint_id)


def _endpoints(webhooks: Webhooks) -> DynamoDbEndpoints:
    return DynamoDbEndpoints(shared().dynamodb, webhooks.settings.table)


def _delivery(endpoints: DynamoDbEndpoints, endpoint: Endpoint, row: InboxRow | None) -> Delivery:
    if row is None or not row.message_id:
        return Delivery(endpoint, row)
    history = endpoints.history(endpoint.key, endpoint.endpoint_id, row.message_id)
    return Delivery(endpoint, row, history, webhook_id(row.message_id, endpoint))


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
