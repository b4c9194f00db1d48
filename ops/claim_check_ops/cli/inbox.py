"""The ``claim-check inbox`` commands, which show an event's state, list unfinished events, and skip failed ones."""

from __future__ import annotations

import heapq
import os
import time
from itertools import islice
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from claim_check.aws import wiring
from claim_check.inbox.kept_messages import has_message
from claim_check.inbox.rows import is_stuck
from claim_check.spec.backoff import DEFAULT_BACKOFF
from claim_check.spec.limits import DEFAULT_STUCK_SECONDS
from claim_check_ops.cli.rerun import rerun
from claim_check_ops.discovery.deployments import consumer_settings
from claim_check_ops.discovery.inventory import current_inventory
from claim_check_ops.operations.dlq.inbox_copies import export_command, how_to_process
from claim_check_ops.operations.events.completed_rows import find_completed
from claim_check_ops.operations.events.loads import committed_items, what_stays
from claim_check_ops.operations.events.lookup import MAX_ROWS, find
from claim_check_ops.operations.events.row_advice import MAY_BE_MOVED, after_skip
from claim_check_ops.operations.events.row_views import row_document, row_table, state_in_words
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.operations.inbox.deadlines import copy_notice, deadlines_of
from claim_check_ops.operations.inbox.skip import skip_event
from claim_check_ops.shell import terminal
from claim_check_ops.shell.account_label import name_account
from claim_check_ops.shell.options import (
    Consumer,
    DryRun,
    Function,
    Note,
    parse_stuck_after,
)
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.terminal import AsJson, counted, format_duration, iso, wrapped_command

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rich.table import Table

    from claim_check.inbox import InboxRow
    from claim_check.settings import ConsumerSettings

OpenState = Literal["IN_PROGRESS", "FAILED", "DEAD_LETTERING", "DEAD_LETTERED"]

MaxRows = Annotated[int, typer.Option(help="Maximum number of inbox rows to read.", min=1)]

Identity = Annotated[
    str,
    typer.Argument(
        help="Idempotency key of an event (its ID, unless the producer set another key), SQS message ID, or inbox row "
        "key. To find a completed event in a large inbox, pass the idempotency key and --tenant.",
        metavar="ID",
    ),
]
Tenant = Annotated[str | None, typer.Option(help="Tenant of the event.")]

app = typer.Typer(no_args_is_help=True, help="Show, list, skip, and rerun the events in a consumer's inbox.")


@app.command()
def show(
    identity: Identity,
    *,
    tenant: Tenant = None,
    consumer: Consumer = None,
    function: Function = None,
    max_rows: MaxRows = MAX_ROWS,
    as_json: AsJson = False,
) -> None:
    """Show what the inbox knows about an event or message.

    Exits with 0 if the event was found, 1 if not, and 2 on a usage error or if the inbox can't be read.
    """
    with terminal.exit_codes(failed=terminal.WRONG_USE):
        settings = consumer_settings(current_inventory(), os.environ, function=function, consumer=consumer)
        reader = wiring.inbox_table(settings.inbox_table)
        matching = find(
            reader,
            identity,
            consumer=settings.consumer,
            tenant=tenant,
            max_rows=max_rows,
            with_rejections=settings.dlq_url is None,
        ) or find_completed(reader, identity, consumer=settings.consumer, tenant=tenant, max_rows=max_rows)
    now = time.time()
    tables = [row_table(row, now=now) for row in matching]
    terminal.show({"rows": [row_document(row, now=now) for row in matching]}, *tables, as_json=as_json)
    if not as_json:
        _mention_moved_messages(matching, settings, now)
    if not matching:
        text = f"No event with this ID was found in the inbox of {settings.service or settings.consumer}."
        if not tenant:
            text += " Completed events are only partly searched without --tenant and the idempotency key."
        if settings.foreign is not None:
            text += " The idempotency key of a CloudEvent is SOURCE#ID."
        terminal.echo(f"{text} To search all rows, outboxes, and dead-letter queues:", err=True)
        _echo_command(suggest("find", tenant=tenant, id=identity, selector=""))
        raise typer.Exit(terminal.FAILED)


@app.command("list")
def list_rows(
    *,
    state: Annotated[
        OpenState | None, typer.Option(help="Only rows in this state. FAILED includes paused loads.")
    ] = None,
    reason: Annotated[str | None, typer.Option(help="Only rows whose last attempt failed with this code.")] = None,
    stuck: Annotated[bool, typer.Option("--stuck", help="Only rows that `claim-check status` calls stuck.")] = False,
    stuck_after: Annotated[
        float,
        typer.Option(
            parser=parse_stuck_after,
            metavar="SECONDS",
            help="A row is stuck this long after its lease ends or its last attempt fails: 600, 10m, 1h.",
        ),
    ] = DEFAULT_STUCK_SECONDS,
    tenant: Annotated[str | None, typer.Option(help="Only rows of this tenant.")] = None,
    limit: Annotated[int, typer.Option(help="Maximum number of rows to print.", min=1)] = 50,
    consumer: Consumer = None,
    function: Function = None,
    max_rows: MaxRows = MAX_ROWS,
    as_json: AsJson = False,
) -> None:
    """List unfinished events, starting with those that have been idle the longest.

    To include completed events, use `claim-check find`.

    Exits with 0 on success, and 2 on a usage error or if the inbox can't be read.
    """

    def wanted(row: InboxRow) -> bool:
        return selection.has_row(row) and (not stuck or is_stuck(row, now, after_seconds=stuck_after))

    selection = Selection(tenants=[tenant] if tenant else [], reasons=[reason] if reason else [])
    now = time.time()
    with terminal.exit_codes(failed=terminal.WRONG_USE):
        settings = consumer_settings(current_inventory(), os.environ, function=function, consumer=consumer)
        open_rows = wiring.inbox_table(settings.inbox_table).open_rows(settings.consumer, state=state)
        read = list(islice(open_rows, max_rows + 1))
    matching = list(filter(wanted, read[:max_rows]))
    complete = len(read) <= max_rows
    rows = heapq.nsmallest(limit, matching, key=lambda row: (row.updated_at, row.key))
    document = {
        "matching": len(matching),
        "complete": complete,
        "rows": [row_document(row, now=now) for row in rows],
    }
    tables = [_rows_table(rows, now)] if rows else []
    terminal.show(document, *tables, as_json=as_json)
    if as_json:
        return
    is_filtered = bool(state or reason or stuck or tenant)
    terminal.echo(
        _listed(len(rows), len(matching), filtered=is_filtered, cut_at=None if complete else max_rows), err=True
    )
    _mention_moved_messages(rows, settings, now)
    _suggest_commands(rows, settings, tenant)


def _rows_table(rows: Sequence[InboxRow], now: float) -> Table:
    headings = ["!event", "tenant", "type", "state", "code", ">attempts", ">idle", "SQS message"]
    cells = [_cells(row, now) for row in rows]
    if any(map(committed_items, rows)):
        headings.append(">committed items")
        cells = [
            (*line, f"{row.position.items:,}" if row.position.items else None)
            for line, row in zip(cells, rows, strict=True)
        ]
    return terminal.table(None, headings, cells)


def _mention_moved_messages(rows: Sequence[InboxRow], settings: ConsumerSettings, now: float) -> None:
    if settings.dlq_url and any(is_stuck(row, now, after_seconds=DEFAULT_BACKOFF.cap) for row in rows):
        terminal.echo(f"Note: {MAY_BE_MOVED}. To check:", err=True)
        _echo_command(suggest("dlq list --messages", consumer=settings.service))


def _suggest_commands(rows: Sequence[InboxRow], settings: ConsumerSettings, tenant: str | None) -> None:
    if blocking := [row for row in rows if settings.dlq_url is None and row.last_code and has_message(row)]:
        terminal.echo("To save the first failed message and run your handler on it:", err=True)
        _echo_command(export_command(blocking[0], settings))
        terminal.echo("To see what skipping it would do:", err=True)
        _echo_command(suggest("inbox skip", blocking[0].key, note="REASON", consumer=settings.service))
    if tenant or not rows:
        terminal.echo("This command lists only unfinished events. To include completed ones:", err=True)
        _echo_command(suggest("find", tenant=tenant, since="24h", consumer=settings.service))


def _echo_command(command: str) -> None:
    terminal.echo(f"  {terminal.pasteable(command)}", err=True)


@app.command()
def skip(
    identity: Identity,
    *,
    tenant: Tenant = None,
    dry_run: DryRun = True,
    note: Note = "",
    consumer: Consumer = None,
    function: Function = None,
    as_json: AsJson = False,
) -> None:
    """Skip a failed event that blocks its message group. Without --go, print its group, error, and next attempt.

    The inbox records the event as completed. At its next attempt the message is deleted, and the group continues.

    The inbox row keeps a copy of the message for `dlq export` and `inbox rerun --id`. Run this command without --go
    first. It tells you how long an export and a rerun will remain possible, or warns you if they won't be possible.

    Skipping doesn't undo the items that tx.load has committed, so sending the file again as a new event would load
    those items twice. A rerun resumes after the committed items.

    The time allowed for a rerun counts from when the event was published, not from the skip. For an inline payload,
    that time is the inbox TTL. For a payload in S3, it's the inbox TTL minus the retention of the queue and of its
    dead-letter queue, if there is one. To work out the deadline, the command needs permission to read the queue's
    attributes and check the payload. --go skips the event even if the deadline is unknown or has passed, or if the row
    has no copy of the message.

    Exits with 0 on success, 1 on an AWS error, and 2 if there is no such event.
    """
    with terminal.exit_codes():
        settings = consumer_settings(current_inventory(), os.environ, function=function, consumer=consumer)
        now = time.time()
        row = skip_event(settings, identity, tenant=tenant, note=note, dry_run=True)
        deadlines = deadlines_of(row, settings, now=now)
        notice = copy_notice(row, settings, deadlines)
        warns = deadlines is None or deadlines.no_rerun is not None
        if warns:  # warn before anything is lost, even with --json
            terminal.echo(notice, err=True)
        name_account(settings.queue_url)
        if not dry_run:
            row = skip_event(settings, row.key, note=note)
    lines = [] if warns else [notice]
    if warning := what_stays([row], replaceable=dry_run and settings.dlq_url is not None):
        lines.append(warning)
    if dry_run:
        lines.append(f"Nothing was skipped. To skip it, add {'' if note else '--note REASON '}--go.")
    else:
        lines.append(f"Skipped. {after_skip(row)}")
    if deadlines is not None:
        lines += ["To save it and run your handler on it:", *wrapped_command(export_command(row, settings), indent=4)]
        if not dry_run and deadlines.no_rerun is None:
            lines += how_to_process(row, settings)
    document = {
        "dryRun": dry_run,
        "row": row_document(row, now=now),
        "copyKeptUntil": iso(deadlines.copy) if deadlines else None,
        "rerunUntil": iso(deadlines.rerun) if deadlines and deadlines.rerun else None,
    }
    terminal.show(document, row_table(row, now=now), *lines, as_json=as_json)


app.command()(rerun)


def _listed(shown: int, matching: int, *, filtered: bool, cut_at: int | None) -> str:
    text = counted(matching, "unfinished event") if matching else "No unfinished events"
    if filtered:
        text += " matches" if matching == 1 else " match"
    if cut_at is not None:
        text += f" in the {counted(cut_at, 'row that was', 'rows that were')} read. To read more, raise --max-rows"
    if shown < matching:
        text += f". Showing the oldest {shown:,}; to see more, raise --limit"
    return f"{text}."


def _cells(row: InboxRow, now: float) -> tuple[object, ...]:
    state = state_in_words(row, now=now)
    attempts = row.attempts or row.attempts_spent
    idle = format_duration(now - row.updated_at)
    return row.message_id, row.tenant_id, row.event_type, state, row.last_code, attempts, idle, row.sqs_message_id
