"""The ``dlq redrive`` and ``dlq stop`` commands."""

from __future__ import annotations

import secrets
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from dataclasses import asdict, replace
from functools import partial
from typing import Annotated, Final, cast

import typer
from rich.console import Console
from rich.filesize import decimal
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

from claim_check_ops.cli.dlq.invocation import (
    checked_selection,
    exit_if_incomplete,
    ids_of,
    open_dlq,
    receive_sample,
    report_unmatched,
    unambiguous,
    warn_of_unseen,
)
from claim_check_ops.cli.dlq.options import (
    Archive,
    ArchiveBucket,
    Causes,
    DlqUrl,
    Errors,
    Ids,
    Ingest,
    Older,
    Reasons,
    Since,
    SourceQueue,
)
from claim_check_ops.operations.dlq import redrive_views, views
from claim_check_ops.operations.dlq.announcement import Announcement, stop_all
from claim_check_ops.operations.dlq.bodies import without_body
from claim_check_ops.operations.dlq.order import order_warning, out_of_order, overwrite_warning, with_waiting_groups
from claim_check_ops.operations.dlq.pace import Limit
from claim_check_ops.operations.dlq.planner import ROW_EXPIRED, Planned, RedrivePlanner
from claim_check_ops.operations.dlq.queue import AT_LIMIT, DeadLetterQueue, Sample, no_match
from claim_check_ops.operations.dlq.redrive import OnProgress, Redrive, RedriveOptions, Stopped
from claim_check_ops.operations.dlq.report import Report
from claim_check_ops.operations.dlq.role import ConsumerRole
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.shell import terminal
from claim_check_ops.shell.options import (
    BytesPerSecond,
    Consumer,
    DryRun,
    Function,
    Rate,
    Tenants,
    Types,
    parse_duration,
)
from claim_check_ops.shell.progress_line import ProgressLine, can_animate
from claim_check_ops.shell.terminal import AsJson

DEFAULT_RATE: Final = 10.0


def redrive(
    context: typer.Context,
    *,
    reason: Reasons = None,
    error: Errors = None,
    cause: Causes = None,
    tenant: Tenants = None,
    event_type: Types = None,
    identity: Ids = None,
    older_than: Older = None,
    since: Since = None,
    dry_run: DryRun = True,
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

    A message stays in the dead-letter queue if the consumer would reject it before calling the handler, or if its
    payload is missing, inaccessible, changed, or about to expire. Messages whose events are already completed are
    deleted. A skipped event's message that SQS moved is first copied to the inbox, and stays if you can't write there.

    Messages that arrive during the redrive are listed and left, unless you name them with --id. They don't change the
    exit code. Those that SQS moves to the dead-letter queue can't be dated, and may be sent. If they arrive faster than
    --rate, add --limit so that the redrive ends.

    Each message is sent as a copy with the same body, attributes, trace header, and message group, except that the
    `redrive` attribute replaces `deadLettered`. The original is deleted once SQS has accepted the copy. To continue an
    interrupted redrive, run the same command again.

    By default, the command first redrives one message as a test (the canary), and waits until it completes. With
    --ingest, the command skips this test, and does not wait to see whether any message succeeds. If a message had
    crashed its process, another crash shows only when its lease runs out. The command waits for that too, unless you
    pass --settle or --no-canary.

    If several consumers share a dead-letter queue, the `dlq` commands select only the messages from your consumer's
    queue, and count the rest. If --dlq-url names a dead-letter queue other than the consumer's, all of its messages can
    be selected. The consumer's settings then decode them, but the outcome of those that go to another queue is unknown.
    A message has no known source queue if it was sent straight to the dead-letter queue, or was too large to carry its
    dead-letter reason. Such a message can be selected for any of the consumers.

    Archived messages are sent first, in order within each FIFO group. Each is removed from the archive once SQS has
    accepted its copy.

    A running redrive announces itself with a tag on the dead-letter queue. If the process is killed, `status` lists the
    redrive for five more minutes. The messages that it was holding also stay hidden for five minutes, during which
    another redrive can't receive them.

    --older-than and --since count back from the start of the command. A message that SQS moves to the dead-letter queue
    can keep the time when it was sent, so it's dated by its last attempt. Only SQS's time is used if the inbox has no
    attempt for it, or if its event has since been completed, rerun, replaced, or received in another message. It can
    then count as old even though it has just arrived.

    If the filters match nothing, the command lists the values that do exist, and exits with a usage error. An --id that
    several tenants use is also a usage error, unless you add --tenant.

    Exits with 0 if all selected messages were handled; 1 if some were left, failed, or could not be received, an --id
    matches nothing, or the redrive stopped; 2 on a usage error, before anything is changed; and 130 if interrupted.
    An outcome that is still unknown after --settle is not a failure, so check `claim-check status` afterward.
    """
    selection = Selection(
        reasons=reason or (),
        errors=error or (),
        causes=cause or (),
        tenants=tenant or (),
        types=event_type or (),
        ids=identity or (),
        older_than=older_than,
        newer_than=since,
    )
    options = RedriveOptions(
        selection=selection,
        limit=Limit(rate=rate, bytes_per_second=max_bytes_per_second),
        max_messages=limit,
        canary_seconds=canary_timeout if canary else None,
        max_failures=max_failures,
        settle_seconds=settle if _was_given(context, "settle") else None,
        if_canary_is_slow="increase --canary-timeout",
    )
    with open_dlq(
        function, consumer, ingest, dlq_url, archive_bucket, archive=archive, source_queue=source_queue
    ) as named_dlq:
        began_at = named_dlq.runtime.now()
        dlq = named_dlq if check_role else replace(named_dlq, role=ConsumerRole())
        planner = _RecordingPlanner(dlq, selection, to=to, dry_run=dry_run)
        if dlq.ingest is not None:  # outcomes are read from an inbox
            options = replace(options, canary_seconds=None, settle_seconds=0.0)
        run = secrets.token_hex(6)
        if dry_run:
            _plan(dlq, planner, options, now=began_at, as_json=as_json)
        else:
            with closing(Announcement(dlq, run)) as tag:
                heartbeat = partial(tag.beat, Report(run=run))
                with suppress(Stopped):  # the redrive then stops at its first heartbeat, and reports why
                    options = replace(options, selection=unambiguous(dlq, selection, now=began_at, heartbeat=heartbeat))
                with progress_bar(min(planner.queue.total, limit or planner.queue.total)) as on_progress:
                    report = Redrive(
                        dlq, planner, options, run=run, began_at=began_at, on_progress=on_progress, heartbeat=tag.beat
                    ).run()
            if report.not_selected and report.did_nothing:
                raise no_match(selection, report.not_selected, unseen=report.unseen, at_limit=report.at_limit)
            read_all = report.stopped is None and len(report.moved) != limit
            unmatched = report_unmatched(selection, planner.seen_ids, is_partial=report.at_limit) if read_all else []
            show_report(report, as_json=as_json, unmatchedIds=unmatched, warnings=planner.warnings)
            if unmatched:
                raise typer.Exit(terminal.FAILED)


def stop(
    *,
    function: Function = None,
    consumer: Consumer = None,
    ingest: Ingest = None,
    dlq_url: DlqUrl = None,
    as_json: AsJson = False,
) -> None:
    """Stop all redrives from a dead-letter queue, including those that other operators started.

    The redrives stop within seconds, release the messages that they hold, and print their reports. To list the running
    redrives, use `claim-check status`.

    Exits with 0 on success, 1 if an AWS request fails, and 2 on a usage error.
    """
    with open_dlq(function, consumer, ingest, dlq_url, None, archive=False) as dlq:
        try:
            redrives = stop_all(dlq)
        except KeyboardInterrupt:
            terminal.echo("Some redrives may still be running. To stop them, run the same command again.", err=True)
            raise
    lines = [f"Stopping {redrive}." for redrive in redrives] or ["No redrive is running."]
    terminal.show({"stopping": [asdict(redrive) for redrive in redrives]}, *lines, as_json=as_json)


def _was_given(context: typer.Context, parameter: str) -> bool:
    source = context.get_parameter_source(parameter)
    return source is not None and source.name != "DEFAULT"


class _RecordingPlanner(RedrivePlanner):
    """A planner that records which ``--id`` values it has seen, and warns about messages before they're sent."""

    def __init__(self, dlq: DeadLetterQueue, selection: Selection, *, to: str | None, dry_run: bool) -> None:
        super().__init__(dlq, to=to, named_ids=selection.ids)
        self._wanted = selection.ids
        self._dry_run = dry_run
        self.seen_ids: set[str] = set()
        self.warnings: list[str] = []

    def plan(self, messages: Sequence[DeadLetteredMessage]) -> list[Planned]:
        self.seen_ids |= ids_of(messages).intersection(self._wanted)
        planned = super().plan(messages)
        for step in planned:
            if step.action == "send" and step.code == ROW_EXPIRED:
                self._warn(f"You named {step.message.event_id}, but {step.text}.")
        if not self._dry_run:  # a dry run prints this warning under its plan
            self._warn(overwrite_warning(self._dlq, planned))
        return planned

    def _warn(self, warning: str) -> None:
        if warning and warning not in self.warnings:
            self.warnings.append(warning)
            terminal.echo(f"Warning: {warning}", err=True)


def _plan(
    dlq: DeadLetterQueue, planner: _RecordingPlanner, options: RedriveOptions, *, now: float, as_json: bool
) -> None:
    sample, steps = _read_enough(dlq, planner, options, now)
    selected = checked_selection(dlq, sample, options.selection, now)
    planned = with_waiting_groups(steps or planner.plan(selected), fifo=planner.queue.fifo)
    within_limit = _first(planned, options.max_messages)
    document = redrive_views.plan(within_limit, options.limit)
    ahead = out_of_order(sample.messages, within_limit, retry_for=dlq.settings.retry_for_seconds)
    role = [str(dlq.role)] if any(message.claim for message in selected) else []
    summary = views.summary(sample, to_read_all="to preview them too, leave out --limit")
    fifo_warnings = list(filter(None, [order_warning(ahead), overwrite_warning(dlq, within_limit)]))
    lines = summary, *role, *fifo_warnings, redrive_views.dry_run(document)
    unmatched = report_unmatched(options.selection, ids_of(selected), is_partial=sample.is_partial)
    result = {
        "dryRun": True,
        **document,
        "unmatchedIds": unmatched,
        "outOfOrder": ahead,
        "unseen": sample.unseen if sample.complete else 0,  # as with --go, messages beyond --limit don't count
        "otherQueues": dict(sample.other_queues),
        "warnings": list(filter(None, [*planner.warnings, dlq.role.warning, *fifo_warnings])),
    }
    tables = [redrive_views.plan_table(document)] if planned else []
    terminal.show(result, *tables, *lines, as_json=as_json)
    warn_of_unseen(sample, as_json=as_json)
    some_stay = any(step.action == "stay" for step in planned)
    exit_if_incomplete(sample, failed=bool(unmatched) or some_stay or sample.at_limit)


def _read_enough(
    dlq: DeadLetterQueue, planner: RedrivePlanner, options: RedriveOptions, now: float
) -> tuple[Sample, list[Planned]]:
    """Read until ``--limit`` messages can be sent, as the redrive does. Also return any plan that this required."""
    limit = options.max_messages
    if limit is None or options.selection.ids:  # any message could make an ID ambiguous
        return receive_sample(dlq, None, bodies=False), []
    steps: dict[str, Planned] = {}

    def has_enough(_: object, messages: Sequence[DeadLetteredMessage]) -> bool:
        new = (message for message in messages if message.id not in steps)  # one can be both archived and queued
        selected = [without_body(message) for message in new if options.selection.matches(message, now=now)]
        steps.update((step.message.id, step) for step in planner.plan(selected))
        if len(steps) < limit:
            return False
        planned = with_waiting_groups(steps.values(), fifo=planner.queue.fifo)
        return sum(step.action == "send" for step in planned) >= limit

    sample = receive_sample(dlq, None, visit=has_enough, bodies=False)
    return sample, list(steps.values())


def _first(planned: Sequence[Planned], count: int | None) -> list[Planned]:
    """Trim a plan so that it sends at most ``count`` messages."""
    sent = [step for step in planned if step.action == "send"]
    beyond = {step.message.id for step in sent[count:]} if count is not None else set()
    return [step for step in planned if step.message.id not in beyond]


def show_report(report: Report, *, as_json: bool, verb: views.Verb = "redrive", **document: object) -> None:
    """Print a redrive's report, and exit with a nonzero code unless it succeeded."""
    stayed = [redrive_views.stayed_table(report.stayed, verb)] if report.stayed else []
    lines = redrive_views.report_lines(report, verb)
    advice = "To continue, run the same command again."
    if report.canary_lost_place:
        advice = "Run the same command again only once the canary is completed, or its group loses its order."
    interruption = ""
    if report.interrupted:
        interruption = f"The {verb} was interrupted. {advice}"
    elif report.stopped is not None or report.canary_lost_place:
        lines.append(advice)
    result = {"dryRun": False, **document, **report.document()}
    terminal.show(result, *stayed, *lines, as_json=as_json, interruption=interruption)
    if as_json and report.at_limit:
        terminal.echo(f"{AT_LIMIT}.", err=True)
    if report.interrupted:
        raise typer.Exit(terminal.INTERRUPTED)
    if not report.succeeded:
        raise typer.Exit(terminal.FAILED)


def progress_bar(messages: int) -> AbstractContextManager[OnProgress]:
    """Show progress as a bar on a terminal, and otherwise as a line every few seconds."""
    console = Console(stderr=True)
    return _bar(console, messages) if can_animate(console) else _lines(console, messages)


@contextmanager
def _lines(console: Console, total: int) -> Iterator[OnProgress]:
    with terminal.progress(console, "") as show:
        sent = 0

        def update(step: str, messages: int, _: int) -> None:
            nonlocal sent
            sent += messages
            count = f"Sent {sent:,} of about {terminal.counted(max(sent, total), 'message')}"
            show(count if step == "sent" else f"{count} ({step})")

        yield update


@contextmanager
def _bar(console: Console, messages: int) -> Iterator[OnProgress]:
    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TextColumn("{task.fields[size]}"))
    progress = Progress(*columns, TimeRemainingColumn(), console=console)
    with ProgressLine(console, progress) as display:
        task = progress.add_task("starting", total=messages or None, size="")
        sent_bytes = 0

        def update(step: str, messages: int, payload_bytes: int) -> None:
            nonlocal sent_bytes
            sent_bytes += payload_bytes
            progress.update(task, description=step, advance=messages, size=decimal(sent_bytes))
            display.start()

        yield update
