"""The ``claim-check inbox`` commands."""

import time
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Annotated, Final, Literal

import typer
lazy from rich.table import Table

from claim_check.settings import ConsumerSettings
from claim_check.spec.backoff import DEFAULT_BACKOFF
from claim_check.spec.limits import DEFAULT_STUCK_SECONDS
from claim_check_ops.cli.targets import ConsumerTarget, with_option_groups
from claim_check_ops.operations.defaults import DEFAULT_RATE, MAX_LOOKUP_ROWS
from claim_check_ops.shell import terminal
from claim_check_ops.shell.account_label import name_account
from claim_check_ops.shell.options import (
    BytesPerSecond,
    DryRun,
    Note,
    Rate,
    Tenants,
    Types,
    moment,
    parse_stuck_after,
    seconds_option,
    time_option,
)
from claim_check_ops.shell.signals import exit_on_sigterm
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.terminal import AsJson, offer
from claim_check_ops.shell.text import counted, format_duration, iso, pasteable
lazy from claim_check.inbox import InboxRow, Status
lazy from claim_check_ops.cli.observer import TerminalObserver
lazy from claim_check_ops.cli.resending import how_to_start, plan_table, sending_progress, show_report
lazy from claim_check_ops.discovery.catalog import discover
lazy from claim_check_ops.discovery.components import Consumer
lazy from claim_check_ops.operations.dlq.inbox_copies import export_command
lazy from claim_check_ops.operations.dlq.pace import Limit
lazy from claim_check_ops.operations.dlq.planner import Planned
lazy from claim_check_ops.operations.dlq.redrive import Preview, plan_document
lazy from claim_check_ops.operations.events.advice import (
    MAY_BE_MOVED,
    after_skip,
    before_skip,
    committed_items,
    what_stays,
)
lazy from claim_check_ops.operations.events.row_views import row_document, row_facts
lazy from claim_check_ops.operations.events.selection import Selection
lazy from claim_check_ops.operations.inbox.backfill.plan import plan_backfill
lazy from claim_check_ops.operations.inbox.listing import rows_with_id, unfinished_rows
lazy from claim_check_ops.operations.inbox.next_steps import next_steps
lazy from claim_check_ops.operations.inbox.rerun import CompletedEvents
lazy from claim_check_ops.operations.inbox.rerun_plan import RerunPlan, plan_rerun, warn_of_blocked_groups
lazy from claim_check_ops.operations.inbox.restore.plan import plan_restore
lazy from claim_check_ops.operations.inbox.skip import can_be_skipped, plan_skip

_LISTED: Final = 20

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
@with_option_groups
def show(
    identity: Identity,
    *,
    tenant: Tenant = None,
    target: ConsumerTarget,
    max_rows: MaxRows = MAX_LOOKUP_ROWS,
    as_json: AsJson = False,
) -> None:
    """Show what the inbox knows about an event or message.

    Exits with 0 if the event was found, 1 if not, and 2 on a usage error or if the inbox can't be read.
    """
    with terminal.exit_codes(failed=terminal.WRONG_USE):
        settings = discover().one(Consumer, target).settings
        matching = rows_with_id(settings, identity, tenant=tenant, max_rows=max_rows)
    now = time.time()
    tables = [terminal.fields(row_facts(row, now=now)) for row in matching]
    terminal.show(lambda: {"rows": [row_document(row, now=now) for row in matching]}, *tables, as_json=as_json)
    if not as_json:
        _mention_moved_messages(matching, settings, now)
        for row in matching:
            _advise_on(row, settings, now)
    if not matching:
        text = f"No event with this ID was found in the inbox of {settings.service or settings.consumer}."
        if not tenant:
            text += " Completed events are only partly searched without --tenant and the idempotency key."
        if settings.foreign is not None:
            text += " The idempotency key of a CloudEvent is SOURCE#ID."
        _advise(
            f"{text} To search all rows, outboxes, and dead-letter queues:",
            suggest("find", tenant=tenant, id=identity, selector=""),
        )
        raise typer.Exit(terminal.FAILED)


@app.command("list")
@with_option_groups
def list_rows(
    *,
    state: Annotated[
        OpenState | None, typer.Option(help="Only rows in this state. FAILED includes paused loads.")
    ] = None,
    reason: Annotated[str | None, typer.Option(help="Only rows whose last attempt failed with this code.")] = None,
    stuck: Annotated[bool, typer.Option("--stuck", help="Only rows that `claim-check status` calls stuck.")] = False,
    stuck_after: Annotated[
        float,
        seconds_option(
            "A row is stuck this long after its lease ends or its last attempt fails: 600, 10m, 1h.", parse_stuck_after
        ),
    ] = DEFAULT_STUCK_SECONDS,
    tenant: Annotated[str | None, typer.Option(help="Only rows of this tenant.")] = None,
    limit: Annotated[int, typer.Option(help="Maximum number of rows to print.", min=1)] = 50,
    target: ConsumerTarget,
    max_rows: MaxRows = MAX_LOOKUP_ROWS,
    as_json: AsJson = False,
) -> None:
    """List unfinished events, starting with those that have been idle the longest.

    To include completed events, use `claim-check find`.

    Exits with 0 on success, and 2 on a usage error or if the inbox can't be read.
    """
    selection = Selection(tenants=[tenant] if tenant else [], reasons=[reason] if reason else [])
    with terminal.exit_codes(failed=terminal.WRONG_USE):
        settings = discover().one(Consumer, target).settings
        found = unfinished_rows(
            settings, selection, state=state, stuck_after=stuck_after if stuck else None, limit=limit, max_rows=max_rows
        )
    rows, now = found.rows, found.now
    tables = [_rows_table(rows, now)] if rows else []
    terminal.show(found.document, *tables, as_json=as_json)
    if as_json:
        return
    is_filtered = bool(state or reason or stuck or tenant)
    terminal.warn(_listed(len(rows), found.matching, filtered=is_filtered, cut_at=None if found.complete else max_rows))
    _mention_moved_messages(rows, settings, now)
    failed = [row for row in rows if can_be_skipped(row, now) and row.last_outcome in {None, Status.FAILED}]
    if failed and settings.dlq_url is None:
        for row in reversed(failed):  # the oldest comes last, right above its advice
            facts = row_facts(row, now=now)
            terminal.warn(f"{facts['event'] or facts['SQS message']} holds up the group {row.group_id or '-'}.")
        if len(failed) > 1:
            terminal.warn("These steps are for the last of those. For another's, pass its ID to `inbox show`.")
        _advise_on(failed[0], settings, now)
    if tenant or not rows:
        _advise(
            "This command lists only unfinished events. To include completed ones:",
            suggest("find", tenant=tenant, since="24h", consumer=settings.service),
        )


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


def _cells(row: InboxRow, now: float) -> tuple[object, ...]:
    facts = row_facts(row, now=now)
    named = (facts[label] for label in ("event", "tenant", "type", "state"))
    return *named, row.display.code, row.attempts_made, format_duration(now - row.updated_at), row.sqs_message_id


def _listed(shown: int, matching: int, *, filtered: bool, cut_at: int | None) -> str:
    text = counted(matching, "unfinished event") if matching else "No unfinished events"
    if filtered:
        text += " matches" if matching == 1 else " match"
    if cut_at is not None:
        text += f" in the {counted(cut_at, 'row that was', 'rows that were')} read. To read more, raise --max-rows"
    if shown < matching:
        text += f". Showing the oldest {shown:,}; to see more, raise --limit"
    return f"{text}."


def _mention_moved_messages(rows: Sequence[InboxRow], settings: ConsumerSettings, now: float) -> None:
    if settings.dlq_url and any(row.is_stuck(now, after_seconds=DEFAULT_BACKOFF.cap) for row in rows):
        _advise(f"Note: {MAY_BE_MOVED}. To check:", suggest("dlq list --messages", consumer=settings.service))


def _advise_on(row: InboxRow, settings: ConsumerSettings, now: float) -> None:
    for line in _next_steps(row, settings, now):
        terminal.warn(line)
    if can_be_skipped(row, now) and settings.dlq_url is None:
        _advise(
            f"{before_skip(row, settings)} To preview a skip:",
            suggest("inbox skip", row.key, note="REASON", consumer=settings.service),
        )


def _next_steps(row: InboxRow, settings: ConsumerSettings, now: float) -> Iterator[str]:
    for text, command in next_steps(row, settings, partial(suggest, consumer=settings.service), now=now):
        yield text
        if command:
            yield f"  {pasteable(command)}"


def _advise(text: str, command: str) -> None:
    terminal.warn(text)
    terminal.warn(f"  {pasteable(command)}")


@app.command()
@with_option_groups
def skip(
    identity: Identity,
    *,
    tenant: Tenant = None,
    dry_run: DryRun = True,
    note: Note = "",
    target: ConsumerTarget,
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
    settings = discover().one(Consumer, target).settings
    plan = plan_skip(settings, identity, tenant=tenant)
    if plan.is_warning:  # warn before anything is lost, even with --json
        terminal.warn(plan.notice)
    name_account(settings.queue_url)
    if not dry_run:
        plan = plan.run(note)
    row, deadlines = plan.row, plan.deadlines
    lines = [*_next_steps(row, settings, plan.now), before_skip(row, settings)] if dry_run and not as_json else []
    if not plan.is_warning:
        lines.append(plan.notice)
    if warning := what_stays([row], replaceable=dry_run and settings.dlq_url is not None):
        lines.append(warning)
    if dry_run:
        lines.append(f"Nothing was skipped. To skip it, add {'' if note else '--note REASON '}--go.")
    else:
        lines.append(f"Skipped. {after_skip(row, skipped_at=plan.now)}")
    if deadlines is not None and not dry_run:
        lines += offer("To save it and run your handler on it:", export_command(row, settings))
        if deadlines.no_rerun is None:
            purpose = "To process it once the consumer accepts it:" if row.is_rejection else "To process it after all:"
            lines += offer(purpose, suggest("inbox rerun", id=row.key, consumer=settings.service))
    if not dry_run:
        lines += offer("To find it later:", suggest("find --skipped", consumer=settings.service))
    terminal.show(
        lambda: {"dryRun": dry_run, **plan.document()},
        terminal.fields(row_facts(row, now=plan.now)),
        *lines,
        as_json=as_json,
    )


@app.command()
@with_option_groups
def rerun(
    *,
    before: Annotated[
        float | None,
        time_option(
            "Only events completed before this time. Pass the time when you deployed the corrected handler, "
            "such as 2026-07-06T10:00Z. Not needed for skipped or dead-lettered events, or with --from "
            "or --from-consumer.",
            moment,
        ),
    ] = None,
    since: Annotated[
        float | None, time_option("Only events completed since this age or time, such as 2h or 2026-07-06T10:00Z.")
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
    from_consumer: Annotated[
        str | None,
        typer.Option(
            metavar="CONSUMER",
            help="Send a new subscriber the events that this consumer has completed, and that it has never received.",
        ),
    ] = None,
    dry_run: DryRun = True,
    rate: Rate = DEFAULT_RATE,
    max_bytes_per_second: BytesPerSecond = None,
    target: ConsumerTarget,
    as_json: AsJson = False,
) -> None:
    """Process events again, using the messages that are stored in the inbox. Without --go, list the events.

    With --before, completed events are processed again, for example after a handler failed to do its work. Counters are
    incremented again, and a resumable load starts again at its first item. `message.effect_token`, the idempotency
    token for a handler's calls to external services, is the same as in the first run.

    With only --id, a skipped or dead-lettered event is processed, even if its message has expired from the dead-letter
    queue. A partial load resumes after its last committed item.

    After you restore a database from a backup, --from processes the events that the backup lacks. Follow "Restore a
    database" in docs/operate/recovery.md. Don't erase or delete events before its last step, or they could come back.

    With --from-consumer, a new subscriber gets the earlier events of its topic or event bus from another subscriber's
    inbox. Name their types with --type, unless its subscription lists them. --since and --before refer to when the
    other consumer completed an event. See "Send earlier events to a new consumer" in docs/guides/fan-out.md.

    One message is sent first, as a test. On a FIFO queue, each message joins the end of its message group. To continue
    after an interruption, run the same command again. Unless you pass both --id and --tenant, the whole inbox is read.

    By default, an event whose payload is in S3 can be rerun for 21 days after it was published. The payload must
    outlast the resent message, which could wait in the queue and then in the dead-letter queue. An event with an inline
    payload can be rerun until its inbox row expires.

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
    if from_consumer is not None and (identity or former is not None):
        raise typer.BadParameter(
            "can't be used with --id or --from. Fix: select events with --type, --tenant, --since, and --before",
            param_hint="--from-consumer",
        )
    if before is None and not identity and former is None and from_consumer is None:
        raise typer.BadParameter(
            "pass --before, or name a skipped or dead-lettered event with --id, or pass --from or --from-consumer"
        )
    with exit_on_sigterm():
        consumer = discover().one(Consumer, target)
        name_account(consumer.settings.queue_url)
        selection = Selection(
            consumers=[consumer.settings.consumer], tenants=tenant or (), types=event_type or (), ids=identity or ()
        )
        wanted = CompletedEvents(selection=selection, after=since or 0.0, before=before)
        limit = Limit(rate=rate, bytes_per_second=max_bytes_per_second)
        if from_consumer is not None:
            plan = plan_backfill(consumer, wanted, limit, TerminalObserver(), old=from_consumer)
        elif former is not None:
            plan = plan_restore(consumer, wanted, limit, TerminalObserver(), former=former, dry_run=dry_run)
        else:
            plan = plan_rerun(consumer, wanted, limit, TerminalObserver())
        if dry_run:
            _show_preview(plan, plan.preview(), as_json=as_json)
            return
        report = plan.run(sending_progress)
        try:
            show_report(report, as_json=as_json, verb="rerun", **plan.notes)
        finally:
            warn_of_blocked_groups(report, plan.source.dlq)


def _show_preview(plan: RerunPlan, preview: Preview, *, as_json: bool) -> None:
    limit = plan.limit
    parts: list[Table | str] = [plan_table(preview.steps, "rerun")]
    if steps := preview.with_action("send"):
        cells = [_rerun_cells(step, plan) for step in steps[:_LISTED]]
        parts.append(terminal.table(None, ("!event", "tenant", "type", "state", "!since"), cells))
        if len(steps) > _LISTED:
            parts.append(f"These are the first {_LISTED} of {len(steps):,} events. To list all, add --json.")
        parts += plan.consequences(steps)
    parts.append(how_to_start(preview, limit, "rerun"))
    terminal.show(lambda: plan_document(preview.steps, limit) | {"dryRun": True, **plan.notes}, *parts, as_json=as_json)
    if plan.leaves_work_undone or not preview.succeeded:
        raise typer.Exit(terminal.FAILED)


def _rerun_cells(step: Planned, plan: RerunPlan) -> tuple[object, ...]:
    message = step.message
    since = iso(plan.source.row_with(message).updated_at)
    return message.event_id or message.id, message.known_tenant, message.known_type, plan.former_state(step), since
