"""The ``claim-check inbox rerun`` command, which resends the message copies that an inbox keeps."""

from __future__ import annotations

import os
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from claim_check.aws import wiring
from claim_check.errors import InvalidSetting
from claim_check_ops import terminal
from claim_check_ops.deployments import consumer_settings
from claim_check_ops.dlq import redrive_commands, views
from claim_check_ops.dlq.order import with_waiting_groups
from claim_check_ops.dlq.pace import Limit
from claim_check_ops.dlq.redrive import RedriveOptions
from claim_check_ops.inbox import rerun_views
from claim_check_ops.inbox.copies import has_message
from claim_check_ops.inbox.former import InboxComparison
from claim_check_ops.inbox.recovery import Recovery, RecoveryPlanner, copy_records
from claim_check_ops.inbox.rerun import CompletedEvents, KeptMessages, Rerun, RerunPlanner
from claim_check_ops.inventory import current_inventory
from claim_check_ops.options import (
    BytesPerSecond,
    Consumer,
    DryRun,
    Function,
    Rate,
    Tenants,
    Types,
    age_or_time,
    moment,
)
from claim_check_ops.selection import Selection
from claim_check_ops.signals import exit_on_sigterm
from claim_check_ops.terminal import AsJson, counted

if TYPE_CHECKING:
    from claim_check.consume.inbox import InboxRow
    from claim_check_ops.inbox.former import MissingEvents

_ERASED_SINCE: Final = (
    "Warning: An event that you erased or deleted after the restore can come back, because the live inbox had no row "
    "in which to record that. If there are any, select only the other events with --tenant or --id."
)


def rerun(
    *,
    before: Annotated[
        float | None,
        typer.Option(
            parser=moment,
            metavar="TIME",
            help="Only events completed before this time. Pass the time when you deployed the corrected handler, "
            "such as 2026-07-06T10:00Z. Not needed for skipped or dead-lettered events, or with --from.",
        ),
    ] = None,
    since: Annotated[
        float | None,
        typer.Option(
            parser=age_or_time,
            metavar="TIME",
            help="Only events completed since this age or time, such as 2h or 2026-07-06T10:00Z.",
        ),
    ] = None,
    tenant: Tenants = None,
    event_type: Types = None,
    identity: Annotated[list[str] | None, typer.Option("--id", help="Event ID or idempotency key. Repeatable.")] = None,
    former: Annotated[
        str | None,
        typer.Option(
            "--from",
            metavar="FORMER_INBOX",
            help="After a restore, the DynamoDB table name or PostgreSQL URL of the inbox that was in use before.",
        ),
    ] = None,
    dry_run: DryRun = True,
    rate: Rate = 10.0,
    max_bytes_per_second: BytesPerSecond = None,
    consumer: Consumer = None,
    function: Function = None,
    as_json: AsJson = False,
) -> None:
    """Process events again, using the messages that are stored in the inbox. Without --go, list the events.

    With --before, completed events are processed again, for example after a handler failed to do its work. Counters are
    incremented again, and a resumable load starts again at its first item. `message.effect_token`, the idempotency
    token for a handler's calls to external services, is the same as in the first run.

    With only --id, a skipped or dead-lettered event is processed, even if its message has expired from the dead-letter
    queue. A partial load resumes after its last committed item.

    Use --from after you restore a database from a backup, to process the events that the backup lacks. Pass the former
    inbox, which the consumer used until the restore. The former inbox is read in full, and isn't changed. The command
    sends the events that are completed in the former inbox but not in the live inbox, in the order in which they were
    completed. It sends a dead-lettered event only if you name the event with --id.

    With --from, an event is left out if either inbox records it as erased, skipped, or deleted. If the live inbox has
    no row for such an event, --go copies the row from the former inbox. The copied row makes the consumer ignore an
    erased or skipped event that is published again.

    After a restore, run this command before you erase or delete any events. An erasure or deletion is recorded in the
    event's row, and the restored inbox may lack that row. Without that record, this command could bring the event back.

    One message is sent first, as a test. On a FIFO queue, each message joins the end of its message group. To continue
    after an interruption, run the same command again. Unless you pass both --id and --tenant, the whole inbox is read.

    By default, an event whose payload is in S3 can be rerun for 21 days after it was published. The payload is kept for
    39 days, but the resent message may need 18 of them: 4 in the queue and 14 in the dead-letter queue. An event with
    an inline payload can be rerun for all 39 days.

    An event whose message isn't stored in the inbox is listed with the reason. For example, the pipeline may have
    keep_messages=False. The inbox also doesn't keep a completed message that is larger than 2 KiB, or that was accepted
    without a checksum because of `allow_unverified`.

    If the handler of a completed event stages the same outbox event again in its `tx`, the outbox event isn't sent
    twice. An outbox event whose content has changed needs a new ID. For an event that the live inbox has never
    completed, the handler gets `AlreadyStaged` as it would on a first delivery.

    If an event fails again and blocks its FIFO group, the command prints the `inbox skip` command that frees the
    group. If someone skips or erases an event while the command is waiting, it's reported as `failed: Skipped` or
    `failed: Erased`. You can rerun a skipped event again right away.

    Exits with 0 if all selected events are done, 1 if some are not or on an AWS error, 2 on a usage error, and 130 if
    interrupted.
    """
    if before is None and not identity and former is None:
        raise typer.BadParameter("pass --before, or name a skipped or dead-lettered event with --id, or pass --from")
    with terminal.exit_codes(), exit_on_sigterm():
        settings = consumer_settings(current_inventory(), os.environ, function=function, consumer=consumer)
        selection = Selection(
            consumers=[settings.consumer], tenants=tenant or (), types=event_type or (), ids=identity or ()
        )
        wanted = CompletedEvents(selection=selection, after=since or 0.0, before=before)
        events = KeptMessages.of(settings, url=settings.dlq_url or settings.queue_url)
        notes = {}
        if former is None:
            rows, unknown = _find_in_live_inbox(wanted, events)
        else:
            missing = _find_in_former_inbox(former, wanted, events)
            rows, unknown = missing.rows, missing.unknown_ids
            events = replace(events, is_former=True, replaced=missing.replaced)
            notes["leftOut"] = rerun_views.name_events("left out:", missing.left_out)
            if rows or any(map(has_message, missing.records)):
                terminal.echo(_ERASED_SINCE, err=True)
            _restore_records(missing.records, events, dry_run=dry_run)
        for name in unknown:
            terminal.echo(f"--id {name}: no such event is selected. Fix: check its ID, tenant, and type", err=True)
        notes["notKept"] = rerun_views.name_not_kept(rows, events)
        events = replace(events, rows=list(filter(has_message, rows)))
        limit = Limit(rate=rate, bytes_per_second=max_bytes_per_second)
        if dry_run:
            _preview(events, limit, notes, as_json=as_json)
        else:
            _send(events, limit, notes, as_json=as_json)
        none_is_due = former is None and before is None and not rows
        if notes["notKept"] or unknown or none_is_due or (identity and notes.get("leftOut")):
            raise typer.Exit(terminal.FAILED)


def _find_in_live_inbox(wanted: CompletedEvents, events: KeptMessages) -> tuple[list[InboxRow], list[str]]:
    if wanted.before is not None and wanted.before > events.runtime.now():
        raise InvalidSetting(
            "--before: is in the future, so the next call would select the same events again. "
            "Fix: pass the time when the corrected handler was deployed; without an offset it is in UTC"
        )
    rows, unknown, passed_over = wanted.find(events.inbox)
    for name, reason in passed_over.items():
        terminal.echo(f"--id {name}: {reason}", err=True)
    return rows, unknown


def _find_in_former_inbox(former: str, wanted: CompletedEvents, events: KeptMessages) -> MissingEvents:
    if not former:
        raise InvalidSetting("--from: is empty. Fix: pass the former inbox's table name or database URL")
    if former == events.settings.inbox_table:
        raise InvalidSetting(
            "--from: the consumer still uses this inbox. Fix: deploy the consumer with the restored database first, "
            "and pass the one that it used before"
        )
    comparison = InboxComparison(events.settings, wanted, now=events.runtime.now())
    return comparison.missing(wiring.inbox_table(former), events.inbox)


def _restore_records(records: Sequence[InboxRow], events: KeptMessages, *, dry_run: bool) -> None:
    if not records:
        return
    kinds = "of erased, skipped, or deleted events"
    if dry_run:
        terminal.echo(
            f"With --go, {counted(len(records), 'record')} {kinds} will be copied to the live inbox.", err=True
        )
        return
    overtaken = copy_records(records, events.inbox)
    terminal.echo(f"Copied {counted(len(records) - len(overtaken), 'record')} {kinds} to the live inbox.", err=True)
    reason = "it has just arrived again, and may have been processed. Fix: check it with `claim-check find`"
    rerun_views.name_events("could not be recorded:", [(row, reason) for row in overtaken])


def _planner(events: KeptMessages) -> RerunPlanner:
    return RecoveryPlanner(events) if events.is_former else RerunPlanner(events)


def _preview(events: KeptMessages, limit: Limit, notes: Mapping[str, Any], *, as_json: bool) -> None:
    """Print the plan, and exit with 1 if any message would not be sent."""
    planner = _planner(events)
    planned = with_waiting_groups(planner.plan(events.sample().messages), fifo=planner.queue.fifo)
    staying = [step for step in planned if step.action == "stay"]
    document = views.plan(planned, limit) | {"dryRun": True, **notes}
    parts = views.plan_table(document, "rerun"), *rerun_views.preview(planned, events), views.dry_run(document, "rerun")
    rerun_views.name_unsent(staying, events)
    terminal.show(document, *parts, as_json=as_json)
    if staying:
        raise typer.Exit(terminal.FAILED)


def _send(events: KeptMessages, limit: Limit, notes: Mapping[str, Any], *, as_json: bool) -> None:
    """Send the messages and print the report. Exit with a nonzero code if any of them failed."""
    options = RedriveOptions(selection=Selection(), limit=limit)
    sender = Recovery if events.is_former else Rerun
    with redrive_commands.progress_bar(len(events.rows)) as on_progress:
        report = sender(events, _planner(events), options, run=secrets.token_hex(6), on_progress=on_progress).run()
    rerun_views.name_unsent(report.stayed, events)
    try:
        redrive_commands.show_report(report, as_json=as_json, verb="rerun", **notes)
    finally:
        rerun_views.warn_of_blocked_groups(report, events)
