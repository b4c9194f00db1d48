"""The ``claim-check webhooks`` commands, which manage the HTTPS endpoints and show how they responded."""

from collections.abc import Sequence
from typing import Annotated, Final

import typer
lazy from rich.table import Table

from claim_check_ops.cli.targets import WebhooksTarget, with_option_groups
from claim_check_ops.shell import terminal
from claim_check_ops.shell.account_label import name_account
from claim_check_ops.shell.options import DryRun
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.terminal import WRONG_USE, AsJson, exit_codes
lazy from claim_check_ops.discovery.catalog import discover
lazy from claim_check_ops.discovery.components import Webhooks
lazy from claim_check_ops.operations import webhooks

app = typer.Typer(no_args_is_help=True, help="List, add, and remove the HTTPS endpoints that receive events.")


_NO_DELIVERY: Final = (
    "No delivery has been attempted to the tenant's current endpoints for this ID. If the event isn't still in the "
    "queue, check the ID: a CloudEvent's is source#id."
)

_Tenant = Annotated[str, typer.Argument(help="Tenant that the endpoint belongs to.")]


@app.command("list")
@with_option_groups
def list_endpoints(
    *,
    failing: Annotated[
        bool,
        typer.Option(
            "--failing", help="Only endpoints that seem to be down. One that rejects events with a 4xx status isn't."
        ),
    ] = False,
    target: WebhooksTarget,
    as_json: AsJson = False,
) -> None:
    """List the endpoints and their last responses.

    While an endpoint's circuit breaker is open, its events wait.

    Exits with 0 on success, and 2 on a usage or AWS error.
    """
    with exit_codes(failed=WRONG_USE):
        endpoints = webhooks.list_endpoints(discover().one(Webhooks, target), failing=failing)
    none = "No endpoints are failing." if failing else "There are no endpoints."
    text = _endpoints_table(endpoints) if endpoints else none
    terminal.show(lambda: {"endpoints": [endpoint.document() for endpoint in endpoints]}, text, as_json=as_json)


def _endpoints_table(endpoints: Sequence[webhooks.EndpointSummary]) -> Table:
    headings = "tenant", "id", "url", "event types", "breaker", ">failures", "last response", "at"
    rows = (
        (one.tenant_id, one.id, one.url, one.event_types, one.breaker, one.failures, one.last_answer, one.answered_at)
        for one in endpoints
    )
    return terminal.table(None, headings, rows)


@app.command()
@with_option_groups
def show(
    tenant: _Tenant,
    identity: Annotated[str, typer.Argument(help="Event ID, or its idempotency key if it has one.", metavar="ID")],
    *,
    target: WebhooksTarget,
    as_json: AsJson = False,
) -> None:
    """Show an event's delivery to each of its tenant's endpoints, with its `webhook-id` and any error responses.

    Exits with 0 on success, and 2 on a usage or AWS error.
    """
    with exit_codes(failed=WRONG_USE):
        deliveries = webhooks.deliveries(discover().one(Webhooks, target), tenant, identity)
    rows = (
        (one.endpoint.endpoint_id, one.endpoint.url, one.row and one.row.display.label, one.attempts, one.answers)
        for one in deliveries
    )
    text = terminal.table(None, ("id", "url", "state", ">attempts", "responses"), rows)
    # A table would wrap these IDs, and they couldn't be copied or searched for.
    ids = [f"webhook-id for {one.endpoint.endpoint_id}: {one.webhook_id}" for one in deliveries if one.webhook_id]
    notes = ids if any(one.row for one in deliveries) else [_NO_DELIVERY]
    terminal.show(lambda: {"deliveries": [one.document() for one in deliveries]}, text, *notes, as_json=as_json)


@app.command()
@with_option_groups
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
    target: WebhooksTarget,
    as_json: AsJson = False,
) -> None:
    """Add an endpoint, and print the secret that its requests are signed with.

    An existing endpoint with the same ID keeps its event types, unless you pass --type, which replaces all of them.
    During a secret rotation, the new secret is printed first, then the old one.

    Exits with 0 on success, 1 on an AWS error, and 2 on a usage error.
    """
    consumer = discover().one(Webhooks, target)
    endpoint, secrets = webhooks.add_endpoint(
        consumer, tenant, url, endpoint_id=endpoint_id, event_types=event_types or ()
    )
    name = endpoint.endpoint_id
    received = (
        f"only these event types: {', '.join(endpoint.event_types)}" if endpoint.event_types else "all event types"
    )
    terminal.warn(f"Endpoint {name} now receives {received}")
    terminal.show(
        lambda: {"id": name, "secrets": secrets}, f"id: {name}", f"secret: {' '.join(secrets)}", as_json=as_json
    )


@app.command()
@with_option_groups
def remove(
    tenant: _Tenant,
    endpoint_id: Annotated[str, typer.Argument(help="Endpoint ID, as printed by `list`.", metavar="ID")],
    *,
    dry_run: DryRun = True,
    target: WebhooksTarget,
) -> None:
    """Remove an endpoint, so that events still waiting for it are not delivered. Without --go, show the endpoint.

    Exits with 0 if the endpoint was removed, 1 if it was not, even in a preview, and 2 on a usage error.
    """
    consumer = discover().one(Webhooks, target)
    name_account(consumer.function.role or "")
    endpoint = webhooks.find_endpoint(consumer, tenant, endpoint_id)
    if endpoint is None:
        listing = suggest("webhooks list", consumer=consumer.service)
        terminal.warn(f"Tenant {tenant} has no endpoint {endpoint_id}. Fix: see `{listing}`")
        raise typer.Exit(terminal.FAILED)
    if dry_run:
        advice = "Nothing was removed. To remove this endpoint, and drop the events that are waiting for it, add --go."
        terminal.show_text(_endpoints_table([endpoint]), advice)
        raise typer.Exit(terminal.FAILED)
    webhooks.remove_endpoint(consumer, tenant, endpoint_id)
