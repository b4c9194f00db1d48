"""The options and output of ``claim-check dlq redrive``, and of ``dlq stop``, which ends a redrive."""

from dataclasses import asdict, replace
from functools import partial
from typing import Annotated, Any, cast

import typer
lazy from rich.table import Table

from claim_check_ops.cli.dlq.options import DlqUrl, Filters, Queue, QueueOptions
from claim_check_ops.cli.targets import ConsumerOrIngestTarget, with_option_groups
from claim_check_ops.operations.defaults import (
    DEFAULT_CANARY_MINUTES,
    DEFAULT_MAX_FAILURES,
    DEFAULT_RATE,
    DEFAULT_SETTLE_SECONDS,
)
from claim_check_ops.shell import terminal
from claim_check_ops.shell.options import BytesPerSecond, DryRun, Rate, age_option
from claim_check_ops.shell.terminal import AsJson
lazy from claim_check_ops.cli.dlq.queue import exit_if_incomplete, opened, warn_of_unseen
lazy from claim_check_ops.cli.resending import how_to_start, leads_to_staying, plan_table, sending_progress, show_report
lazy from claim_check_ops.operations.dlq import views
lazy from claim_check_ops.operations.dlq.announcement import stop_all
lazy from claim_check_ops.operations.dlq.pace import Limit
lazy from claim_check_ops.operations.dlq.redrive import Plan, Preview, plan_document
lazy from claim_check_ops.operations.dlq.redrive import plan as plan_redrive
lazy from claim_check_ops.operations.dlq.role import ConsumerRole
lazy from claim_check_ops.operations.dlq.sending import RedriveOptions


@with_option_groups
def redrive(
    context: typer.Context,
    *,
    selection: Filters,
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
    # `parse_duration` parses the defaults, too.
    canary_timeout: Annotated[float, age_option("How long the first message may take.")] = cast(
        "float", f"{DEFAULT_CANARY_MINUTES}m"
    ),
    check_role: Annotated[bool, typer.Option(help="Ask IAM whether the consumer's role may read the payloads.")] = True,
    max_failures: Annotated[
        int, typer.Option(min=0, help="Stop when more messages than this fail again.")
    ] = DEFAULT_MAX_FAILURES,
    settle: Annotated[float, age_option("How long to wait for the outcome of the last messages.")] = cast(
        "float", f"{DEFAULT_SETTLE_SECONDS}s"
    ),
    target: ConsumerOrIngestTarget,
    queue: Queue,
    as_json: AsJson = False,
) -> None:
    """Redrive dead-lettered messages to the queues they came from. Without --go, print what would be done.

    A message stays in the dead-letter queue if the consumer would reject it before calling the handler, or if its
    payload is missing, inaccessible, changed, or about to expire. Messages whose events are already completed are
    deleted. A skipped event's message that SQS moved is first copied to the inbox, and stays if you can't write there.

    In a FIFO queue, a message also stays if your filters leave out an earlier one of its group that isn't obsolete.
    Only --id sends it ahead of that one.

    Messages that arrive during the redrive are listed and left, unless you name them with --id. They don't change the
    exit code. Those that SQS moves to the dead-letter queue can't be dated, and may be sent. If they arrive faster than
    --rate, add --limit so that the redrive ends.

    Each message is sent as a copy with the same body, attributes, trace header, and message group, except that the
    `redrive` attribute replaces `deadLettered`. The original is deleted once SQS has accepted the copy. To continue an
    interrupted redrive, run the same command again.

    By default, the command first redrives one message as a test (the canary), and waits until it completes, even
    if that takes a retry. With --ingest, the command skips this test, and does not wait to see whether any message
    succeeds. If a message had crashed its process, another crash shows only when its lease runs out. The command waits
    for that too, unless you pass --settle or --no-canary.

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
    source = context.get_parameter_source("settle")
    options = RedriveOptions(
        selection=selection,
        limit=Limit(rate=rate, bytes_per_second=max_bytes_per_second),
        max_messages=limit,
        canary_seconds=canary_timeout if canary else None,
        max_failures=max_failures,
        settle_seconds=None if source is None or source.name == "DEFAULT" else settle,
        if_canary_is_slow="increase --canary-timeout",
    )
    with opened(target, queue) as dlq:
        plan = plan_redrive(dlq if check_role else replace(dlq, role=ConsumerRole()), options, to=to)
        if dry_run:
            _show_preview(plan, plan.preview(), as_json=as_json)
        else:
            report = plan.run(sending_progress)
            show_report(report, as_json=as_json, unmatchedIds=report.unmatched_ids, warnings=plan.warnings)


def _show_preview(plan: Plan, preview: Preview, *, as_json: bool) -> None:
    sample = preview.sample
    tables = [plan_table(preview.steps)] if preview.steps else []
    summary = views.summary(sample, to_read_all="to preview them too, leave out --limit")
    role = [str(plan.dlq.role)] if preview.has_claims else []
    start = how_to_start(preview, plan.options.limit)
    parts: list[Table | str] = [*tables, *leads_to_staying(preview), summary, *role, *preview.fifo_warnings, start]
    terminal.show(partial(_preview_document, plan, preview), *parts, as_json=as_json)
    warn_of_unseen(sample, as_json=as_json)
    exit_if_incomplete(sample, failed=not preview.succeeded)


def _preview_document(plan: Plan, preview: Preview) -> dict[str, Any]:
    sample = preview.sample
    return {
        "dryRun": True,
        **plan_document(preview.steps, plan.options.limit),
        "unmatchedIds": preview.unmatched_ids,
        "outOfOrder": preview.out_of_order,
        "unseen": sample.unseen if sample.complete else 0,  # as with --go, messages beyond --limit don't count
        "otherQueues": dict(sample.other_queues),
        "warnings": list(filter(None, [*plan.warnings, plan.dlq.role.warning, *preview.fifo_warnings])),
    }


@with_option_groups
def stop(*, target: ConsumerOrIngestTarget, dlq_url: DlqUrl = None, as_json: AsJson = False) -> None:
    """Stop all redrives from a dead-letter queue, including those that other operators started.

    The redrives stop within seconds, release the messages that they hold, and print their reports. To list the running
    redrives, use `claim-check status`.

    Exits with 0 on success, 1 if an AWS request fails, and 2 on a usage error.
    """
    with opened(target, QueueOptions(dlq_url=dlq_url, archive=False)) as dlq:
        try:
            redrives = stop_all(dlq)
        except KeyboardInterrupt:
            terminal.warn("Some redrives may still be running. To stop them, run the same command again.")
            raise
    lines = [f"Stopping {redrive}." for redrive in redrives] or ["No redrive is running."]
    terminal.show(lambda: {"stopping": [asdict(redrive) for redrive in redrives]}, *lines, as_json=as_json)
