"""The ``claim-check webhooks`` commands, which manage the HTTPS endpoints and show how they responded."""

from __future__ import annotations

import os
from dataclasses import asdict, replace
from itertools import product
from typing import Annotated, Any, Final
from urllib.parse import urlsplit

import typer

from claim_check.aws.secrets import secret
from claim_check.aws.session import shared
from claim_check.aws.wiring import inbox_table
from claim_check.errors import InvalidSetting
from claim_check.inbox import InboxRow
from claim_check.settings import ConsumerSettings, WebhookSettings
from claim_check.spec.object_keys import id_hash, is_name
from claim_check.spec.tables import inbox_key
from claim_check.states.lookup import idempotency_keys
from claim_check.webhooks import delivery_id, signing_secrets
from claim_check.webhooks.deliveries import webhook_id
from claim_check.webhooks.endpoints import FAILURES, Endpoint
from claim_check.webhooks.table import DynamoDbEndpoints
from claim_check_ops.discovery.deployments import webhook_settings
from claim_check_ops.discovery.inventory import current_inventory
from claim_check_ops.operations.events.loads import shown_state
from claim_check_ops.shell import terminal
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.terminal import WRONG_USE, AsJson, exit_codes

app = typer.Typer(no_args_is_help=True, help="List, add, and remove the HTTPS endpoints that receive events.")

_ALL_TYPES: Final = "*"

_NO_DELIVERY: Final = (
    "No delivery has been attempted to the tenant's current endpoints for this ID. If the event isn't still in the "
    "queue, check the ID: a CloudEvent's is source#id."
)

_Tenant = Annotated[str, typer.Argument(help="Tenant that the endpoint belongs to.")]
_Consumer = Annotated[
    str | None,
    typer.Option(help="Webhook consumer to use if you have several, such as Shop/hooks."),
]
_Table = Annotated[str | None, typer.Option(help="Select the consumer by its endpoint table.")]
_Function = Annotated[str | None, typer.Option(help="Select the consumer by its Lambda function.")]


@app.command("list")
def list_endpoints(
    *,
    failing: Annotated[
        bool,
        typer.Option(
            "--failing", help="Only endpoints that seem to be down. One that rejects events with a 4xx status isn't."
        ),
    ] = False,
    consumer: _Consumer = None,
    table: _Table = None,
    function: _Function = None,
    as_json: AsJson = False,
) -> None:
    """List the endpoints and their last responses.

    While an endpoint's circuit breaker is open, its events wait.

    Exits with 0 on success, and 2 on a usage or AWS error.
    """
    with exit_codes(failed=WRONG_USE):
        endpoints, *_ = _open(consumer, table, function)
        documents = [_document(endpoint) for endpoint in endpoints.every(failures=int(failing))]
    if not documents:
        text = "No endpoints are failing." if failing else "There are no endpoints."
        terminal.show({"endpoints": []}, text, as_json=as_json)
        return
    headings = ("tenant", "id", "url", "event types", "breaker", ">failures", "last response", "at")
    table_of_endpoints = terminal.table(None, headings, (document.values() for document in documents))
    terminal.show({"endpoints": documents}, table_of_endpoints, as_json=as_json)


@app.command()
def show(
    tenant: _Tenant,
    identity: Annotated[str, typer.Argument(help="Event ID, or its idempotency key if it has one.", metavar="ID")],
    *,
    consumer: _Consumer = None,
    table: _Table = None,
    function: _Function = None,
    as_json: AsJson = False,
) -> None:
    """Show an event's delivery to each of its tenant's endpoints, with its `webhook-id` and any error responses.

    Exits with 0 on success, and 2 on a usage or AWS error.
    """
    with exit_codes(failed=WRONG_USE):
        _check_tenant(tenant)
        endpoints, _, settings = _open(consumer, table, function)
        of_tenant = endpoints.of(tenant)
        keys = {
            inbox_key(consumer=settings.consumer, tenant_id=tenant, idempotency_key=delivery_id(key, name)): name
            for key, name in product(idempotency_keys(identity), [endpoint.endpoint_id for endpoint in of_tenant])
        }
        rows = {keys[key]: row for key, row in inbox_table(settings.inbox_table).rows([*keys]).items()}
        deliveries = [_delivery_document(endpoints, endpoint, rows.get(endpoint.endpoint_id)) for endpoint in of_tenant]
    states = {name: shown_state(row) for name, row in rows.items()}
    lines = ((one["id"], one["url"], states.get(one["id"]), one["attempts"], one["answers"]) for one in deliveries)
    text = terminal.table(None, ("id", "url", "state", ">attempts", "responses"), lines)
    # A table would wrap these IDs, and they couldn't be copied or searched for.
    ids = [f"webhook-id for {one['id']}: {one['webhookId']}" for one in deliveries if one["webhookId"]]
    terminal.show({"deliveries": deliveries}, text, *ids, *([] if rows else [_NO_DELIVERY]), as_json=as_json)


@app.command()
def add(
    tenant: _Tenant,
    url: Annotated[str, typer.Argument(help="Endpoint URL, starting with https://.")],
    *,
    event_types: Annotated[
        list[str] | None,
        typer.Option(
            "--type", help="Deliver only this event type, or '*' for all. Repeatable. Default: all, for a new endpoint."
        ),
    ] = None,
    endpoint_id: Annotated[str | None, typer.Option("--id", help="Endpoint ID. Default: a hash of the URL.")] = None,
    consumer: _Consumer = None,
    table: _Table = None,
    function: _Function = None,
    as_json: AsJson = False,
) -> None:
    """Add an endpoint, and print the secret that its requests are signed with.

    An existing endpoint with the same ID keeps its event types, unless you pass --type, which replaces all of them.
    During a secret rotation, the new secret is printed first, then the old one.

    Exits with 0 on success, 1 on an AWS error, and 2 on a usage error.
    """
    with exit_codes():
        endpoints, settings, _ = _open(consumer, table, function)
        name = endpoint_id or id_hash(url)[:12]
        types = tuple(event_types or ())
        endpoint = Endpoint(key=tenant, endpoint_id=name, url=url, event_types=() if _ALL_TYPES in types else types)
        _check_host(url)
        if not types and (existing := endpoints.find(tenant, name)):
            endpoint = replace(endpoint, event_types=existing.event_types)
        secrets = signing_secrets(secret(shared().client("secretsmanager"), settings.secret), endpoint)
        endpoints.add(endpoint)
    received = (
        f"only these event types: {', '.join(endpoint.event_types)}" if endpoint.event_types else "all event types"
    )
    terminal.echo(f"Endpoint {name} now receives {received}", err=True)
    terminal.show({"id": name, "secrets": secrets}, f"id: {name}", f"secret: {' '.join(secrets)}", as_json=as_json)


@app.command()
def remove(
    tenant: _Tenant,
    endpoint_id: Annotated[str, typer.Argument(help="Endpoint ID, as printed by `list`.", metavar="ID")],
    *,
    consumer: _Consumer = None,
    table: _Table = None,
    function: _Function = None,
) -> None:
    """Remove an endpoint at once, with no dry run. Events still waiting for it are not delivered.

    Exits with 0 on success, 1 if the endpoint doesn't exist or on an AWS error, and 2 on a usage error.
    """
    with exit_codes():
        _check_tenant(tenant)
        endpoints, _, settings = _open(consumer, table, function)
        removed = endpoints.remove(tenant, endpoint_id)
    if not removed:
        listing = suggest("webhooks list", consumer=settings.service)
        terminal.echo(f"Tenant {tenant} has no endpoint {endpoint_id}. Fix: see `{listing}`", err=True)
        raise typer.Exit(terminal.FAILED)


def _open(
    name: str | None, table: str | None, function: str | None
) -> tuple[DynamoDbEndpoints, WebhookSettings, ConsumerSettings]:
    settings, consumer = webhook_settings(
        current_inventory(), os.environ, function=function, table=table, consumer=name
    )
    return DynamoDbEndpoints(shared().dynamodb, settings.table), settings, consumer


def _check_tenant(tenant: str) -> None:
    """Reject an invalid tenant name.

    An invalid name could otherwise match the keys of the table's tombstone and history rows.
    """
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


def _delivery_document(endpoints: DynamoDbEndpoints, endpoint: Endpoint, row: InboxRow | None) -> dict[str, Any]:
    document: dict[str, Any] = {
        "id": endpoint.endpoint_id,
        "url": endpoint.url,
        "state": None,
        "attempts": 0,
        "answers": None,
        "lastError": None,
        "history": [],
        "webhookId": None,
    }
    if row is None:
        return document
    document["state"] = row.state
    document["attempts"] = row.attempts or row.attempts_spent
    document["answers"] = row.last_message
    document["lastError"] = row.last_message
    if row.message_id is None:
        return document
    document["webhookId"] = webhook_id(row.message_id, endpoint)
    if history := endpoints.history(endpoint.key, endpoint.endpoint_id, row.message_id):
        answers = ", ".join(entry.answer for entry in history)
        document["answers"] = f"endpoint {endpoint.endpoint_id} answered {answers}"
        document["history"] = [{**asdict(entry), "at": terminal.iso(entry.at)} for entry in history]
    return document


def _document(endpoint: Endpoint) -> dict[str, Any]:
    return {
        "tenantId": endpoint.key,
        "id": endpoint.endpoint_id,
        "url": endpoint.url,
        "eventTypes": ", ".join(endpoint.event_types) or "all",
        "breaker": "open" if endpoint.failures >= FAILURES else "closed",
        "failures": endpoint.failures,
        "lastAnswer": endpoint.last_answer,
        "answeredAt": terminal.iso(endpoint.answered_at) if endpoint.answered_at else None,
    }
