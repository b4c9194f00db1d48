"""The ``claim-check ingest`` commands, which compare a bucket with its ledger and show an object's ledger row."""

from dataclasses import asdict
from typing import Annotated, Final

import typer

from claim_check_ops.cli.targets import IngestTarget, with_option_groups
from claim_check_ops.shell import terminal
from claim_check_ops.shell.account_label import name_account
from claim_check_ops.shell.options import parse_whole_seconds, seconds_option
from claim_check_ops.shell.signals import exit_on_sigterm
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.text import camel_case, counted, format_duration, iso
lazy from claim_check.aws.session import shared
lazy from claim_check.ingest.reconciliation import Difference
lazy from claim_check.ingest.table import DynamoDbLedger
lazy from claim_check.ingest.wiring import ledger_reconciliation
lazy from claim_check.runtime import Runtime
lazy from claim_check_ops.discovery.catalog import discover
lazy from claim_check_ops.discovery.components import Ledger

app = typer.Typer(no_args_is_help=True, help="Compare an ingest's bucket with its ledger, or look up one object.")

_TIMES: Final = ("modified_at", "applied_at", "ttl")


@app.command()
@with_option_groups
def reconcile(
    *,
    target: IngestTarget,
    dry_run: Annotated[
        bool, typer.Option("--dry-run/--queue", help="Only count differences, or queue an event for each.")
    ] = True,
    restart: Annotated[
        bool, typer.Option("--restart", help="Start over instead of resuming an interrupted run.")
    ] = False,
    rate: Annotated[int | None, typer.Option(help="Events to queue per second. Default: the deployed setting.")] = None,
    grace: Annotated[
        int | None, seconds_option("Skip objects newer than this, such as 600, 10m, or 1h.", parse_whole_seconds)
    ] = None,
    reveal: Annotated[bool, typer.Option("--reveal", help="Print the object key of each difference.")] = False,
    as_json: terminal.AsJson = False,
) -> None:
    """Find new, changed, and deleted objects that the ledger has missed.

    With --queue, the command sends an event for each difference to the ingest's queue. The ingest checks each
    difference again before applying it. Objects that appear to be deleted are checked twice, a minute apart.

    An archived object, such as one in Glacier, is counted but not queued until you restore it, unless the ingest reads
    no content.

    Exits with 0 if the whole bucket was compared, 1 on an AWS error or if another comparison is running, and 2 on a
    usage error.
    """

    def print_key(difference: Difference) -> None:
        if reveal:
            terminal.warn(f"{difference.kind}\t{difference.key}")

    with (
        terminal.exit_codes(hint="" if dry_run else ". To resume, run the command again without --restart."),
        exit_on_sigterm(),
        terminal.progress() as progress,
    ):
        settings = discover().one(Ledger, target).settings_with(rate=rate, grace_seconds=grace)
        name_account(settings.queue_url)
        report = ledger_reconciliation(
            settings, clients=shared(), runtime=Runtime(), dry_run=dry_run, on_difference=print_key
        ).run(restart=restart, on_progress=lambda counts: progress(f"Compared {counted(counts['listed'], 'object')}"))
    if report.status == "busy":
        terminal.show(report.to_json, f"{settings.bucket} is already being compared. Try again later.", as_json=as_json)
        raise typer.Exit(terminal.FAILED)
    counts = report.counts
    differences = ", ".join(f"{counts[kind]:,} {kind}" for kind in ("new", "changed", "gone"))
    queued = "nothing was queued" if dry_run else f"{counted(counts['queued'], 'event was', 'events were')} queued"
    text = f"{settings.bucket}: {counted(counts['listed'], 'object')}. {differences}; {queued}."
    if report.resumed:
        text += " This finished an earlier run. To recheck the objects that it had passed, run the command again."
    if counts["young"]:
        grace_period = format_duration(settings.grace_seconds)
        text += f" Skipped {counted(counts['young'], 'object')} newer than {grace_period}; see --grace."
    if counts["archived"]:
        text += (
            f" Skipped {counted(counts['archived'], 'archived object')}. Fix: list them with --reveal, and restore "
            "them with `aws s3api restore-object`."
        )
    terminal.show(report.to_json, text, as_json=as_json)


@app.command()
@with_option_groups
def show(
    key: Annotated[str, typer.Argument(help="Object key or `s3://BUCKET/KEY`, not URL-encoded.")],
    *,
    target: IngestTarget,
) -> None:
    """Print an object's ledger row as JSON.

    Exits with 0 on success, 1 if there is no row or DynamoDB fails, and 2 on a usage error.
    """
    settings = discover().one(Ledger, target).settings
    key = key.removeprefix(f"s3://{settings.bucket}/")
    row = DynamoDbLedger(shared().dynamodb, settings.ledger_table).read(bucket=settings.bucket, key=key)
    if row is None and key.startswith("s3://"):
        fix = "select that bucket's ingest with --ingest"
        terminal.warn(f"{key} is not an object in this ingest's bucket, {settings.bucket}. Fix: {fix}")
        raise typer.Exit(terminal.FAILED)
    if row is None:
        terminal.warn(
            f"The ledger has no row for {key}. Fix: check the key. If it is correct, "
            f"`{suggest('ingest reconcile --grace 0 --queue')}` picks up the object"
        )
        raise typer.Exit(terminal.FAILED)
    values = {name: value for name, value in asdict(row).items() if value is not None}
    times = {name: iso(values[name]) for name in _TIMES if name in values}
    terminal.show_json(camel_case(values | times))
