"""The ``claim-check inbox rerun`` command, which resends the message copies that an inbox keeps."""

from __future__ import annotations

import os
import secrets
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Any

import typer

from claim_check.errors import InvalidSetting
from claim_check.inbox.kept_messages import has_message
from claim_check.settings import ConsumerSettings, OutboxSettings, WebhookSettings
from claim_check_ops.cli.dlq import redriving as redrive_commands
from claim_check_ops.discovery.deployments import consumer_function, settings_of
from claim_check_ops.discovery.inventory import current_inventory
from claim_check_ops.operations.dlq import redrive_views
from claim_check_ops.operations.dlq.order import with_waiting_groups
from claim_check_ops.operations.dlq.pace import Limit
from claim_check_ops.operations.dlq.redrive import RedriveOptions
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.operations.inbox import rerun_views
from claim_check_ops.operations.inbox.delivered_webhooks import name_delivered
from claim_check_ops.operations.inbox.rerun import CompletedEvents, KeptMessages, Rerun, RerunPlanner
from claim_check_ops.operations.inbox.restore import restore_check
from claim_check_ops.operations.inbox.restore.recovery import Recovery, RecoveryPlanner
from claim_check_ops.shell import terminal
from claim_check_ops.shell.account_label import name_account
from claim_check_ops.shell.options import (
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
from claim_check_ops.shell.signals import exit_on_sigterm
from claim_check_ops.shell.terminal import AsJson

if TYPE_CHECKING:
    from claim_check.inbox import InboxRow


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
    last completed. It sends a dead-lettered event only if you name the event with --id.

    With --from, an event is left out if either inbox records it as erased, skipped, or deleted. If the live inbox has
    no row for such an event, --go copies the row from the former inbox. The copied row makes the consumer ignore an
    erased or skipped event that is published again. If an outbox is about to send the event, its row is copied even if
    your filters exclude it.

    With --from, an event is also left out if its ID has been reused for other content, if an outbox has staged its
    content again under a new ID, or if it would overtake an event of its FIFO group that's waiting in an outbox. The
    command warns you, and exits with 1, if a FIFO group loses its order, or if an outbox sends to this consumer and
    doesn't have an event. It still sends those events, so read the preview first.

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
    twice, unless its row has expired, by default after 40 days. An outbox event whose payload, domainRef, or attributes
    have changed needs a new ID and idempotency key, and its consumers then process it in addition to the first. For an
    event that the live inbox has never completed, the handler gets `AlreadyStaged` as it would on a first delivery.

    If an event fails again and blocks its FIFO group, the command prints the `inbox skip` command that frees the
    group. If someone skips or erases an event while the command is waiting, it's reported as `failed: Skipped` or
    `failed: Erased`. You can rerun a skipped event again right away.

    Exits with 0 if all selected events are done, 1 if some are not, if some may be doubled or out of order, or on an
    AWS error, 2 on a usage error, and 130 if interrupted.
    """
    if before is None and not identity and former is None:
        raise typer.BadParameter("pass --before, or name a skipped or dead-lettered event with --id, or pass --from")
    with terminal.exit_codes(), exit_on_sigterm():
        deployment = consumer_function(current_inventory(), os.environ, function, consumer)
        settings = ConsumerSettings.from_environment(deployment.variables)
        name_account(settings.queue_url)
        selection = Selection(
            consumers=[settings.consumer], tenants=tenant or (), types=event_type or (), ids=identity or ()
        )
        wanted = CompletedEvents(selection=selection, after=since or 0.0, before=before)
        events = KeptMessages.of(settings, url=settings.dlq_url or settings.queue_url)
        notes = {}
        if former is None:
            rows, unknown = _find_in_live_inbox(wanted, events)
            leaves_work_undone = before is None and not rows
            if identity and (webhooks := settings_of(WebhookSettings, [deployment])):
                leaves_work_undone |= name_delivered(replace(events, rows=rows), webhooks[0])
        else:
            missing = restore_check.find_missing(former, wanted, events)
            rows, unknown = missing.rows, missing.unknown_ids
            events = replace(events, is_former=True, replaced=missing.replaced)
            notes["leftOut"] = rerun_views.name_events("left out:", missing.left_out)
            stages_events = OutboxSettings.variable("table") in deployment.variables
            leaves_work_undone = restore_check.warn_of_risks(missing, stages_events=stages_events)
            leaves_work_undone |= not restore_check.restore_records(missing.records, events, dry_run=dry_run)
            leaves_work_undone |= missing.risks_loss_or_repeat or bool(identity and missing.left_out)
        for name in unknown:
            terminal.echo(f"--id {name}: no such event is selected. Fix: check its ID, tenant, and type", err=True)
        notes["notKept"] = rerun_views.name_not_kept(rows, events)
        leaves_work_undone |= bool(notes["notKept"] or unknown)
        events = replace(events, rows=list(filter(has_message, rows)))
        limit = Limit(rate=rate, bytes_per_second=max_bytes_per_second)
        finish = _preview if dry_run else _send
        finish(events, limit, notes, leaves_work_undone=leaves_work_undone, as_json=as_json)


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


def _planner(events: KeptMessages) -> RerunPlanner:
    return RecoveryPlanner(events) if events.is_former else RerunPlanner(events)


def _preview(
    events: KeptMessages, limit: Limit, notes: Mapping[str, Any], *, leaves_work_undone: bool, as_json: bool
) -> None:
    """Print the plan, and exit with 1 if it leaves anything undone."""
    planner = _planner(events)
    planned = with_waiting_groups(planner.plan(events.sample().messages), fifo=planner.queue.fifo)
    staying = [step for step in planned if step.action == "stay"]
    document = redrive_views.plan(planned, limit) | {"dryRun": True, **notes}
    parts = (
        redrive_views.plan_table(document, "rerun"),
        *rerun_views.preview(planned, events),
        redrive_views.dry_run(document, "rerun"),
    )
    rerun_views.name_unsent(staying, events)
    terminal.show(document, *parts, as_json=as_json)
    if staying or leaves_work_undone:
        raise typer.Exit(terminal.FAILED)


def _send(
    events: KeptMessages, limit: Limit, notes: Mapping[str, Any], *, leaves_work_undone: bool, as_json: bool
) -> None:
    """Send the messages and print the report. Exit with a nonzero code if anything is left undone."""
    options = RedriveOptions(selection=Selection(), limit=limit)
    sender = Recovery if events.is_former else Rerun
    with redrive_commands.progress_bar(len(events.rows)) as on_progress:
        report = sender(events, _planner(events), options, run=secrets.token_hex(6), on_progress=on_progress).run()
    rerun_views.name_unsent(report.stayed, events)
    is_unfinished = events.is_former and rerun_views.name_unfinished(report, events)
    report.leaves_work_undone = leaves_work_undone or is_unfinished
    try:
        redrive_commands.show_report(report, as_json=as_json, verb="rerun", **notes)
    finally:
        rerun_views.warn_of_blocked_groups(report, events)
