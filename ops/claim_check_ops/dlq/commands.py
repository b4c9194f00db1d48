"""``claim-check dlq``: inspect the messages of a dead-letter queue, and redrive them."""

from __future__ import annotations

import secrets
import shlex
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final, cast

import typer
from rich.console import Console
from rich.filesize import decimal
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn
from rich.table import Table

from claim_check.errors import ErrorCode, InvalidSetting
from claim_check_ops import terminal
from claim_check_ops.deployments import for_consumer
from claim_check_ops.dlq import views
from claim_check_ops.dlq.announcement import Announcement, stop_all
from claim_check_ops.dlq.deletion import Deletion
from claim_check_ops.dlq.export import check_new, export_message
from claim_check_ops.dlq.messages import DeadLetteredMessage, Unreadable
from claim_check_ops.dlq.options import (
    Archive,
    ArchiveBucket,
    Causes,
    Count,
    DlqUrl,
    Errors,
    Everything,
    Ids,
    Ingest,
    Newer,
    Older,
    Reasons,
    SourceQueue,
)
from claim_check_ops.dlq.order import order_warning, out_of_order
from claim_check_ops.dlq.pace import Limit
from claim_check_ops.dlq.planner import Planned, RedrivePlanner
from claim_check_ops.dlq.queue import DeadLetterQueue, Sample, find_dlq, selected_messages
from claim_check_ops.dlq.redrive import OnProgress, Redrive, RedriveOptions
from claim_check_ops.dlq.replacement import Replacement
from claim_check_ops.dlq.replacement_views import show_plan, show_result, show_warnings
from claim_check_ops.dlq.report import Report
from claim_check_ops.dlq.role import ConsumerRole
from claim_check_ops.dlq.tenants import check_other_tenants, require_certain_tenant
from claim_check_ops.inbox.copies import messages_to_export
from claim_check_ops.inbox.loads import what_stays
from claim_check_ops.options import (
    BytesPerSecond,
    Consumer,
    Function,
    Go,
    Note,
    Rate,
    Tenants,
    Types,
    parse_duration,
)
from claim_check_ops.selection import Selection
from claim_check_ops.signals import exit_on_sigterm
from claim_check_ops.terminal import AsJson, counted, wrapped_command

DEFAULT_SAMPLE: Final = 1000
DEFAULT_RATE: Final = 10.0

Identity = Annotated[str, typer.Argument(help="Event ID or SQS message ID.", metavar="ID")]

app = typer.Typer(
    help="Inspect and redrive dead-lettered messages. Run `list` to see why they failed, and fix the cause. Then "
    "preview the redrive with `redrive`, and start it with `redrive --go`.",
    short_help="Inspect and redrive dead-lettered messages.",
    no_args_is_help=True,
)


@app.command(name="list")
def list_(
    context: typer.Context,
    *,
    reason: Reasons = None,
    error: Errors = None,
    cause: Causes = None,
    tenant: Tenants = None,
    event_type: Types = None,
    identity: Ids = None,
    older_than: Older = None,
    newer_than: Newer = None,
    limit: Count = DEFAULT_SAMPLE,
    everything: Everything = False,
    messages: Annotated[bool, typer.Option("--messages", help="Also print a line for each message.")] = False,
    function: Function = None,
    consumer: Consumer = None,
    ingest: Ingest = None,
    dlq_url: DlqUrl = None,
    source_queue: SourceQueue = None,
    archive: Archive = True,
    archive_bucket: ArchiveBucket = None,
    as_json: AsJson = False,
) -> None:
    """List dead-lettered messages, grouped by error, with the next command to run for each group.

    Listing changes nothing. Messages are received and made visible again right away, even after Ctrl-C. From a FIFO
    queue, SQS returns at most ten messages per message group.

    The filters are the same as for `redrive`, and apply only to the messages that were read (see --all).

    Whether a group can be redriven is judged from its first ten messages; `redrive` without --go checks every message.
    When retention ends, the payload is deleted and the inbox row expires. If SQS itself moved a message, its reason
    comes from the inbox, and is `Untraced` if the inbox has no record of it.

    Exits with 0 on success, 1 if an AWS request fails, and 2 on a usage error.
    """
    selection = Selection(
        reasons=reason or (),
        errors=error or (),
        causes=cause or (),
        tenants=tenant or (),
        types=event_type or (),
        ids=identity or (),
        older_than=older_than,
        newer_than=newer_than,
    )
    with _dlq(function, consumer, ingest, dlq_url, archive_bucket, archive=archive, source_queue=source_queue) as dlq:
        by_cause = views.Groups(dlq)
        rows = []
        claims = []
        seen_ids: set[str] = set()

        def count(message: DeadLetteredMessage) -> None:
            if not selection.matches(message, now=dlq.runtime.now()):
                return
            seen_ids.update(message.ids.intersection(selection.ids))
            by_cause.add(message)
            if messages and message.claim is not None:
                claims.append(message)
            if messages or as_json:
                rows.append(
                    views.message_document(
                        message, now=dlq.runtime.now(), retention_seconds=dlq.settings.inbox_ttl_seconds
                    )
                )

        sample = _sample(dlq, None if everything else limit, keep=count)
        rows = views.with_missing_payloads(rows, claims, dlq)
        groups = list(by_cause.documents(partial(_command, context), _filters(selection)))
        selected = sum(group["messages"] for group in groups)
        document = {
            "seen": sample.seen,
            "selected": selected,
            "about": sample.totals,
            "countedAll": sample.counted_all,
            "complete": sample.complete,
            "hidden": sorted(sample.hidden),
            "otherQueues": dict(sample.other_queues),
            "groups": groups,
            "messages": rows,
        }
        lines = [line for group in groups for line in views.group_lines(group)]
        tables = [views.messages_table(rows)] if messages and rows else []
        summary = views.summary(sample)
        if selection != Selection():
            summary = f"{counted(selected, 'message matches', 'messages match')}. {summary}"
        terminal.show(document, *lines, *tables, summary, as_json=as_json)
        _report_unmatched(selection, seen_ids)
        _exit(sample)


@app.command()
def show(
    context: typer.Context,
    identity: Identity,
    *,
    details: Annotated[
        bool, typer.Option("--details", help="Also print all fields of the message, its envelope and its inbox row.")
    ] = False,
    reveal: Annotated[bool, typer.Option("--reveal", help="Print the body, with its payload or object key.")] = False,
    function: Function = None,
    consumer: Consumer = None,
    ingest: Ingest = None,
    dlq_url: DlqUrl = None,
    source_queue: SourceQueue = None,
    archive: Archive = True,
    archive_bucket: ArchiveBucket = None,
    as_json: AsJson = False,
) -> None:
    """Show why a message was dead-lettered, and what to run next.

    The payload and the object key are printed only with --reveal. For all other fields, use --details or --json.

    Exits with 0 on success, 1 if the message was not found, and 2 on a usage error.
    """
    with _dlq(function, consumer, ingest, dlq_url, archive_bucket, archive=archive, source_queue=source_queue) as dlq:
        sample = _sample(dlq, None, visit=lambda _, messages: any(identity in message.ids for message in messages))
        named = _named(context, sample, identity)
        check_other_tenants(dlq, [identity], named)
        now = dlq.runtime.now()
        retention = dlq.settings.inbox_ttl_seconds
        rows = [views.details(message, now=now, retention_seconds=retention, reveal=reveal) for message in named]
        parts: list[Table | str] = []
        for step, row in zip([] if as_json else RedrivePlanner(dlq).plan(named), rows, strict=False):
            is_missing = step.code == ErrorCode.MISSING_PAYLOAD
            facts = views.summary_table(step.message, now=now, retention_seconds=retention, is_missing=is_missing)
            parts += [views.headline(step.message), facts]
            if details:
                parts += ["", views.details_table(row)]
            elif reveal:
                parts += ["", terminal.fields({"body": row["body"]})]
            parts += ["", *_next_commands(context, step), ""]
        if sample.hidden:
            parts.append(views.summary(sample))
        terminal.show({"messages": rows}, *parts, as_json=as_json)
        _exit(sample)


@app.command()
def export(
    context: typer.Context,
    identity: Identity,
    folder: Annotated[Path, typer.Argument(help="A folder that does not exist yet.", metavar="FOLDER")],
    *,
    function: Function = None,
    consumer: Consumer = None,
    ingest: Ingest = None,
    dlq_url: DlqUrl = None,
    source_queue: SourceQueue = None,
    archive: Archive = True,
    archive_bucket: ArchiveBucket = None,
    as_json: AsJson = False,
) -> None:
    """Write a failed message and its payload to private files, so that you can run your handler on it.

    The message can be dead-lettered, blocking its FIFO group, or skipped with `inbox skip`. The last two are read from
    the inbox, so the order of the group and the message's receive count are not affected.

    The message stays where it is. The payload is read with your credentials, from locations that the consumer trusts,
    and is saved only if it matches its claim. Pass the folder to `claim_check.testing.run_exported`.

    Exits with 0 on success, 1 if the message was not found, its payload could not be saved, or an AWS request fails,
    2 on a usage error, and 130 if interrupted.
    """
    with terminal.exit_codes():
        check_new(folder)
    with _dlq(
        function, consumer, ingest, dlq_url, archive_bucket, archive=archive, source_queue=source_queue, required=False
    ) as dlq:
        sample, named = _to_export(context, dlq, identity)
        message = _only_one(named, identity)
        check_other_tenants(dlq, [identity], [message])
        with terminal.progress(Console(stderr=True), f"Exporting {decimal(message.payload_bytes)}"):
            written = export_message(dlq, message, folder)
        document = {
            "sqsMessageId": message.id,
            "tenantId": message.known_tenant,
            "folder": str(folder),
            **terminal.camel_case(asdict(written)),
        }
        lines = list(views.export_lines(message, written, folder))
        if sample.hidden:
            lines.append(views.summary(sample))
        terminal.show(document, *lines, as_json=as_json)
        _exit(sample, failed=written.problem is not None)


@app.command()
def redrive(
    *,
    reason: Reasons = None,
    error: Errors = None,
    cause: Causes = None,
    tenant: Tenants = None,
    event_type: Types = None,
    identity: Ids = None,
    older_than: Older = None,
    newer_than: Newer = None,
    dry_run: Go = True,
    rate: Rate = DEFAULT_RATE,
    max_bytes_per_second: BytesPerSecond = None,
    limit: Annotated[int | None, typer.Option(min=1, help="Maximum number of messages to redrive.")] = None,
    to: Annotated[
        str | None, typer.Option(help="Name of the queue to send to. Default: the queue that each message came from.")
    ] = None,
    canary: Annotated[
        bool, typer.Option("--canary/--no-canary", help="Redrive one message first, and wait until it completes.")
    ] = True,
    canary_timeout: Annotated[
        float, typer.Option(parser=parse_duration, metavar="AGE", help="How long the first message may take.")
    ] = cast("float", "2m"),  # `parse_duration` parses the default, too
    check_role: Annotated[bool, typer.Option(help="Ask IAM whether the consumer's role may read the payloads.")] = True,
    max_failures: Annotated[int, typer.Option(min=0, help="Stop when more messages than this fail again.")] = 5,
    settle: Annotated[
        float,
        typer.Option(
            parser=parse_duration, metavar="AGE", help="How long to wait for the outcome of the last messages."
        ),
    ] = cast("float", "30s"),
    function: Function = None,
    consumer: Consumer = None,
    ingest: Ingest = None,
    dlq_url: DlqUrl = None,
    source_queue: SourceQueue = None,
    archive: Archive = True,
    archive_bucket: ArchiveBucket = None,
    as_json: AsJson = False,
) -> None:
    """Redrive dead-lettered messages to the queues they came from. Without --go, print what would be done.

    A message stays in the dead-letter queue if the consumer would reject it before calling the handler, if its payload
    is missing, inaccessible, changed, or about to expire, or if it was dead-lettered after the redrive began. Messages
    whose events are already completed are deleted.

    Each message is sent as a copy with the same body, attributes, trace header, and message group, except that the
    `redrive` attribute replaces `deadLettered`. The original is deleted once SQS has accepted the copy. To continue an
    interrupted redrive, run the same command again.

    With --ingest, there is no canary, and the command does not wait for outcomes.

    Exits with 0 if all selected messages were handled; 1 if some were left, failed, or could not be received, an --id
    matches nothing, or the redrive stopped; 2 on a usage error, before anything is changed; and 130 if interrupted.
    """
    selection = Selection(
        reasons=reason or (),
        errors=error or (),
        causes=cause or (),
        tenants=tenant or (),
        types=event_type or (),
        ids=identity or (),
        older_than=older_than,
        newer_than=newer_than,
    )
    options = RedriveOptions(
        selection=selection,
        limit=Limit(rate=rate, bytes_per_second=max_bytes_per_second),
        max_messages=limit,
        canary_seconds=canary_timeout if canary else None,
        max_failures=max_failures,
        settle_seconds=settle,
    )
    with _dlq(
        function, consumer, ingest, dlq_url, archive_bucket, archive=archive, source_queue=source_queue
    ) as named_dlq:
        dlq = named_dlq if check_role else replace(named_dlq, role=ConsumerRole())
        planner = _RecordingPlanner(dlq, selection, to=to)
        if dlq.ingest is not None:  # outcomes are read from an inbox
            options = replace(options, canary_seconds=None, settle_seconds=0.0)
        run = secrets.token_hex(6)
        if dry_run:
            _plan(dlq, planner, options, as_json=as_json)
        else:
            options = replace(options, selection=_unambiguous(dlq, selection))
            with (
                progress_bar(min(planner.queue.total, limit or planner.queue.total)) as on_progress,
                closing(Announcement(dlq, run)) as tag,
            ):
                report = Redrive(dlq, planner, options, run=run, on_progress=on_progress, heartbeat=tag.beat).run()
            if report.not_selected and report.did_nothing:
                raise selection.without_match(report.not_selected, unseen=report.unseen)
            read_all = report.stopped is None and len(report.moved) != limit
            unmatched = _report_unmatched(selection, planner.seen_ids) if read_all else []
            show_report(report, as_json=as_json, unmatchedIds=unmatched)
            if unmatched:
                raise typer.Exit(terminal.FAILED)


@app.command(name="replace")
def replace_(
    context: typer.Context,
    identity: Identity,
    file: Annotated[
        Path, typer.Argument(help="The corrected or restored file.", metavar="FILE", exists=True, dir_okay=False)
    ],
    *,
    tenant: Annotated[str | None, typer.Option(help="The event's tenant, if others may use the same ID.")] = None,
    dry_run: Go = True,
    content_type: Annotated[
        str | None, typer.Option(help="Media type. Default: the event's, unless the file's extension implies another.")
    ] = None,
    settle: Annotated[
        float, typer.Option(parser=parse_duration, metavar="AGE", help="How long to wait for the outcome.")
    ] = cast("float", "2m"),
    function: Function = None,
    consumer: Consumer = None,
    dlq_url: DlqUrl = None,
    source_queue: SourceQueue = None,
    archive: Archive = True,
    archive_bucket: ArchiveBucket = None,
    as_json: AsJson = False,
) -> None:
    """Give a dead-lettered event a corrected or restored file. Without --go, print what would be done.

    The event keeps its IDs, tenant, type, domainRef, attributes, and message group. Its old message is deleted, and the
    consumer ignores any copy of it. The old object stays in S3, and other consumers are not affected.

    A partial load resumes after its committed items. If the file changes any of them, the consumer writes nothing and
    dead-letters the event again; you can then replace the file with another one.

    With an event ID and no --tenant, it searches the inbox, and stops unless it can rule out other tenants.

    If the command is interrupted, run it again. It needs the permissions of `redrive`, those of a publisher, and write
    access to the inbox.

    Exits with 0 if the event is completed or its load is advancing; 1 if it was not found, failed again, has no outcome
    yet, or an AWS request fails; 2 if the file cannot be replaced and nothing was changed; and 130 if interrupted.
    """
    with _dlq(function, consumer, None, dlq_url, archive_bucket, archive=archive, source_queue=source_queue) as dlq:
        sample = _sample(
            dlq, None, keep=lambda message: identity in message.ids and tenant in {None, message.known_tenant}
        )
        if not sample.messages:
            outcome = for_consumer(f"find --id {shlex.quote(identity)}", dlq.settings)
            terminal.echo(f"If you have already replaced its file, `{outcome}` shows the outcome.", err=True)
        named = _named(context, sample, identity)
        if tenant is None:
            require_certain_tenant(dlq, identity, named, unseen=sample.unseen)
        with Replacement.of(dlq, named, file, content_type=content_type) as replacement:
            if dry_run:
                show_plan(replacement, as_json=as_json)
                return
            show_warnings(replacement)
            with terminal.progress(Console(stderr=True), "") as on_step:
                result = replacement.run(settle_seconds=settle, on_step=on_step)
        show_result(replacement, result, as_json=as_json)
        _exit(sample, failed=not result.succeeded)


@app.command()
def stop(
    *,
    function: Function = None,
    consumer: Consumer = None,
    ingest: Ingest = None,
    dlq_url: DlqUrl = None,
    as_json: AsJson = False,
) -> None:
    """Stop all redrives from a dead-letter queue, including other operators'. `claim-check status` lists them.

    They stop within seconds, release the messages that they hold, and print their reports.

    Exits with 0 on success, 1 if an AWS request fails, and 2 on a usage error.
    """
    with _dlq(function, consumer, ingest, dlq_url, None, archive=False) as dlq:
        redrives = stop_all(dlq)
    lines = [f"Stopping {redrive}." for redrive in redrives] or ["No redrive is running."]
    terminal.show({"stopping": [asdict(redrive) for redrive in redrives]}, *lines, as_json=as_json)


@app.command()
def delete(
    *,
    reason: Reasons = None,
    error: Errors = None,
    cause: Causes = None,
    tenant: Tenants = None,
    event_type: Types = None,
    identity: Ids = None,
    older_than: Older = None,
    newer_than: Newer = None,
    dry_run: Go = True,
    note: Note = "",
    function: Function = None,
    consumer: Consumer = None,
    ingest: Ingest = None,
    dlq_url: DlqUrl = None,
    source_queue: SourceQueue = None,
    archive: Archive = True,
    archive_bucket: ArchiveBucket = None,
    as_json: AsJson = False,
) -> None:
    """Delete dead-lettered messages, including archived ones. Without --go, print what would be deleted.

    Each message is first backed up to a new JSON Lines file in the current folder. Payloads stay in S3 until they
    expire. If you have write access to the inbox, each message's row records your note and expires after a day.
    The row of a partial load keeps its original expiry time.

    Items that tx.load has committed stay, and sending the file again as a new event would load them twice. Use
    `replace` to correct the file instead.

    Exits with 0 on success; 1 if some messages could not be received or deleted, an --id matches nothing, or an AWS
    request fails; 2 on a usage error, before anything is deleted; and 130 if interrupted.
    """
    selection = Selection(
        reasons=reason or (),
        errors=error or (),
        causes=cause or (),
        tenants=tenant or (),
        types=event_type or (),
        ids=identity or (),
        older_than=older_than,
        newer_than=newer_than,
    )
    if selection == Selection():
        raise typer.BadParameter("select the messages to delete, for example with --reason or --id")
    with _dlq(function, consumer, ingest, dlq_url, archive_bucket, archive=archive, source_queue=source_queue) as dlq:
        exact = selection if dry_run else _unambiguous(dlq, selection)
        deletion = Deletion(dlq, exact, note)
        copies = deletion.copies
        refused = deletion.refused
        try:
            sample = _sample(dlq, None) if dry_run else _sample(dlq, None, visit=deletion.visit)
        except KeyboardInterrupt:
            if copies.exists():
                terminal.echo(f"Copies of the deleted messages are in {copies}.", err=True)
            raise
        selected = _selected(dlq, sample, exact) if dry_run else selected_messages(sample, exact, deletion.now)
        rows = [(*kind, count) for kind, count in Counter(message.kind for message in selected).most_common()]
        table = terminal.table(None, ("reason", "tenant", "type", ">messages"), rows)
        unmatched = _report_unmatched(selection, _ids_of(selected))
        document = {
            "dryRun": dry_run,
            "unmatchedIds": unmatched,
            "messages": [message.id for message in selected],
            "notDeleted": sorted(refused),
            "unseen": sample.unseen,
        }
        where = str(copies) if copies.exists() else None
        done = f"Deleted {len(selected) - len(refused):,} of {counted(len(selected), 'selected message')}."
        if where:
            done += f" A backup is in {where}."
        todo = f"Nothing was deleted. To delete {counted(len(selected), 'message')}, add --go."
        lines = [what_stays(message.row for message in selected), views.summary(sample)]
        parts = [table, *filter(None, lines), todo if dry_run else done] if selected else lines[1:]
        terminal.show({**document, "copies": where}, *parts, as_json=as_json)
        found_all = identity and set(identity) <= {message.id for message in selected}
        _exit(sample, failed=bool(refused or unmatched or (sample.unseen and not found_all)))


class _RecordingPlanner(RedrivePlanner):
    """Records which ids of a selection a redrive has come across."""

    def __init__(self, dlq: DeadLetterQueue, selection: Selection, *, to: str | None) -> None:
        super().__init__(dlq, to=to)
        self._wanted = selection.ids
        self.seen_ids: set[str] = set()

    def plan(self, messages: Sequence[DeadLetteredMessage]) -> list[Planned]:
        self.seen_ids |= _ids_of(messages).intersection(self._wanted)
        return super().plan(messages)


def _ids_of(messages: Iterable[DeadLetteredMessage]) -> set[str]:
    return {identity for message in messages for identity in message.ids}


def _report_unmatched(selection: Selection, seen_ids: Collection[str]) -> list[str]:
    """Print and return the values of --id that selected nothing."""
    unmatched = selection.ids_not_among(seen_ids)
    for identity in unmatched:
        terminal.echo(
            f"--id {identity}: no selected message has this ID. Fix: check the ID and the other options", err=True
        )
    return unmatched


def _filters(selection: Selection) -> list[str]:
    """The options of a selection that the reason and the cause of a group do not imply."""
    values = {
        "--tenant": selection.tenants,
        "--type": selection.types,
        "--id": selection.ids,
        "--error": selection.errors,
    }
    words = [word for option, given in values.items() for value in given for word in (option, value)]
    for option, seconds in (("--older-than", selection.older_than), ("--newer-than", selection.newer_than)):
        if seconds is not None:
            words += [option, f"{seconds:.3f}".rstrip("0").rstrip(".") + "s"]
    return words


def _named(context: typer.Context, sample: Sample, identity: str) -> list[DeadLetteredMessage]:
    """The messages with an id; exits if there is none."""
    named = [message for message in sample.messages if identity in message.ids]
    if named:
        return named
    unseen = f" About {sample.unseen:,} more could not be received: {views.WHY_UNSEEN}." if sample.unseen else ""
    fix = f" Fix: take an ID from `{_command(context, 'list', '--messages')}`" if sample.seen else ""
    terminal.echo(
        f"{identity} is not among the dead-lettered messages ({sample.seen:,} searched).{unseen}{fix}", err=True
    )
    raise typer.Exit(terminal.FAILED)


def _to_export(context: typer.Context, dlq: DeadLetterQueue, identity: str) -> tuple[Sample, list[DeadLetteredMessage]]:
    """The messages with an ID in the dead-letter queue, or else in the inbox; exits if there is none."""
    sample = Sample()
    if not dlq.is_missing:
        sample = _sample(
            dlq,
            None,
            keep=lambda message: identity in message.ids,
            visit=lambda _, messages: any(message.id == identity for message in messages),  # other IDs are not unique
        )
    if not sample.messages and dlq.ingest is None and (kept := messages_to_export(dlq, identity)):
        return sample, kept
    if dlq.is_missing:
        terminal.echo(
            f"No blocking or skipped event has the ID {identity}. "
            f"Fix: take an ID from `{for_consumer('inbox list', dlq.settings)}`. Consumers up to version 0.3 "
            "do not record a message that they reject, such as an invalid one; their log has the reason",
            err=True,
        )
        raise typer.Exit(terminal.FAILED)
    return sample, _named(context, sample, identity)


def _only_one(named: Sequence[DeadLetteredMessage], identity: str) -> DeadLetteredMessage:
    """The message that an id means: the latest, if they are copies of one.

    Raises:
        InvalidSetting: They differ.
    """
    candidates = [message for message in named if message.id == identity] or named
    if len({(message.inbox_key, message.delivery.body) for message in candidates}) > 1:
        choices = ", ".join(f"{message.id} (tenant {message.tenant_id}, {message.reason})" for message in candidates)
        raise InvalidSetting(f"{identity}: {len(candidates)} messages have this ID. Fix: name one of these: {choices}")
    return max(candidates, key=lambda message: message.dead_lettered_at)


def _next_commands(context: typer.Context, step: Planned) -> Iterator[str]:
    """The commands that can work for a message; none of them changes anything."""
    message = step.message
    if step.action == "stay":
        yield f"It cannot be redriven: {step.text}."
    if not isinstance(message.refusal, Unreadable):
        has_payload = message.refusal is None and step.code not in {
            ErrorCode.MISSING_PAYLOAD,
            ErrorCode.CHECKSUM_MISMATCH,
        }
        yield "To run your handler on it:" if has_payload else "To save the message:"
        yield from wrapped_command(_command(context, "export", message.id, "FOLDER"), indent=4)
    replacing = []
    if views.suggests_replace(step):
        replacing = ["To continue with a corrected or restored file:"]
        replacing += wrapped_command(_command(context, "replace", message.id, "FILE"), indent=4)
    replace_first = bool(replacing) and message.reason == ErrorCode.INVALID_PAYLOAD
    if replace_first:
        yield from replacing
    if step.action != "stay":
        if replace_first:
            yield views.REDRIVE_NEEDS_A_CHANGE
        yield "To preview a redrive:" if step.action == "send" else f"It is obsolete: {step.text}. To remove it:"
        yield from wrapped_command(_command(context, "redrive", "--id", message.id), indent=4)
    if not replace_first:
        yield from replacing


def _plan(dlq: DeadLetterQueue, planner: RedrivePlanner, options: RedriveOptions, *, as_json: bool) -> None:
    sample = _sample(dlq, None)
    selected = _selected(dlq, sample, options.selection)
    planned = planner.plan(selected)
    within_limit = _first(planned, options.max_messages)
    document = views.plan(within_limit, options.limit)
    ahead = out_of_order(sample.messages, within_limit)
    role = [str(dlq.role)] if any(message.claim for message in selected) else []
    lines = views.summary(sample), *role, *filter(None, [order_warning(ahead)]), views.dry_run(document)
    unmatched = _report_unmatched(options.selection, _ids_of(selected))
    result = {"dryRun": True, **document, "unmatchedIds": unmatched, "outOfOrder": ahead}
    tables = [views.plan_table(document)] if planned else []
    terminal.show(result, *tables, *lines, as_json=as_json)
    _exit(sample, failed=bool(unmatched) or any(step.action == "stay" for step in planned))


def _first(planned: Sequence[Planned], count: int | None) -> list[Planned]:
    """A plan in which at most ``count`` messages are sent."""
    sent = [step for step in planned if step.action == "send"]
    beyond = {step.message.id for step in sent[count:]} if count is not None else set()
    return [step for step in planned if step.message.id not in beyond]


def show_report(report: Report, *, as_json: bool, verb: views.Verb = "redrive", **document: object) -> None:
    """Print what a redrive did, and exit with the code for it."""
    stayed = [views.stayed_table(report.stayed, verb)] if report.stayed else []
    lines = views.report_lines(report, verb)
    if report.stopped is not None:
        lines.append("To continue, run the same command again.")
    terminal.show({"dryRun": False, **document, **report.document()}, *stayed, *lines, as_json=as_json)
    if report.interrupted:
        raise typer.Exit(terminal.INTERRUPTED)
    if not report.succeeded:
        raise typer.Exit(terminal.FAILED)


@contextmanager
def progress_bar(messages: int) -> Iterator[OnProgress]:
    """A progress bar, on a terminal only."""
    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TextColumn("{task.fields[size]}"))
    console = Console(stderr=True)
    with Progress(
        *columns, TimeRemainingColumn(), console=console, transient=True, disable=not console.is_terminal
    ) as progress:
        task = progress.add_task("starting", total=messages or None, size="")
        sent_bytes = 0

        def update(step: str, messages: int, payload_bytes: int) -> None:
            nonlocal sent_bytes
            sent_bytes += payload_bytes
            progress.update(task, description=step, advance=messages, size=decimal(sent_bytes))

        yield update


@contextmanager
def _dlq(
    function: str | None,
    consumer: str | None,
    ingest: str | None,
    url: str | None,
    archive_bucket: str | None,
    *,
    archive: bool,
    source_queue: str | None = None,
    required: bool = True,
) -> Iterator[DeadLetterQueue]:
    """The dead-letter queue that the options name; errors become exit codes."""
    with terminal.exit_codes(), exit_on_sigterm():
        dlq = find_dlq(function, consumer, url, archive_bucket, archive=archive, ingest=ingest, required=required)
        try:
            yield replace(dlq, source_queue=source_queue)
        except KeyboardInterrupt:
            terminal.echo("Interrupted. The messages that this command was holding are visible again.", err=True)
            raise typer.Exit(terminal.INTERRUPTED) from None


def _command(context: typer.Context, name: str, *arguments: str) -> str:
    """A command for the same queue as the current one."""
    options = []
    for parameter in ("consumer", "ingest", "function", "dlq_url", "source_queue", "archive_bucket"):
        if value := context.params.get(parameter):
            options += [f"--{parameter.replace('_', '-')}", value]
    if not context.params["archive"]:
        options.append("--no-archive")
    local = ["--local"] if context.find_root().params.get("local") else []
    return shlex.join(["claim-check", *local, "dlq", name, *arguments, *options])


def _unambiguous(dlq: DeadLetterQueue, selection: Selection) -> Selection:
    """Look up ids without a tenant before anything is changed; returns a selection of the messages that have them."""
    if not selection.can_be_ambiguous:
        return selection
    selected = _selected(dlq, _sample(dlq, None), selection)
    return replace(selection, sqs_ids={message.id for message in selected} or selection.ids)


def _selected(dlq: DeadLetterQueue, sample: Sample, selection: Selection) -> list[DeadLetteredMessage]:
    """The selected messages of a sample, with their IDs checked against the events of other tenants."""
    selected = selected_messages(sample, selection, dlq.runtime.now())
    if selection.can_be_ambiguous:
        check_other_tenants(dlq, list(selection.ids), selected, unseen=sample.unseen)
    return selected


def _sample(dlq: DeadLetterQueue, limit: int | None, **options: Any) -> Sample:  # noqa: ANN401 - of `sample`
    with Console(stderr=True).status("Receiving") as status:
        return dlq.sample(
            limit,
            **options,
            on_progress=lambda number, total: status.update(f"Receiving: {number} of {total}"),
        )


def _exit(sample: Sample, *, failed: bool = False) -> None:
    if failed or sample.hidden:
        raise typer.Exit(terminal.FAILED)
