"""The options and output of the ``claim-check catch-up`` command."""

from __future__ import annotations

import os
import shlex
from functools import cache, partial
from itertools import accumulate
from typing import Annotated

import typer
from rich.console import Console

from claim_check.aws import wiring
from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import shared
from claim_check.aws.sqs import SqsQueue
from claim_check.errors import ReadRefused
from claim_check.inbox import Inbox
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings, ProducerSettings
from claim_check_ops.discovery.deployments import consumer_settings
from claim_check_ops.discovery.former_retention import former_retention_of
from claim_check_ops.discovery.inventory import DeploymentNotFound, current_inventory
from claim_check_ops.discovery.producer_lookup import producer_output
from claim_check_ops.operations.catch_up.findings import Findings
from claim_check_ops.operations.catch_up.missed_files import CatchUp, File
from claim_check_ops.shell import terminal
from claim_check_ops.shell.account_label import name_account
from claim_check_ops.shell.aws import get_queue
from claim_check_ops.shell.options import Consumer, DryRun, Function, age_or_time, moment
from claim_check_ops.shell.signals import exit_on_sigterm
from claim_check_ops.shell.terminal import counted


def catch_up(
    *,
    prefix: Annotated[str | None, typer.Option(help="Only files whose keys start with this prefix.")] = None,
    since: Annotated[
        float | None,
        typer.Option(parser=age_or_time, metavar="TIME", help="Only uploads begun since then: 2h, 2026-07-06T10:00Z."),
    ] = None,
    loading_since: Annotated[
        float | None,
        typer.Option(
            parser=moment,
            metavar="TIME",
            help="When load_from was first deployed for these files. If the inbox's records go back that far, "
            "files of any age are enqueued. If the consumer has already received files, use --prefix to select "
            "one load_from location at a time.",
        ),
    ] = None,
    reveal: Annotated[bool, typer.Option("--reveal", help="Print each file's state, ID, and key.")] = False,
    dry_run: DryRun = True,
    consumer: Consumer = None,
    function: Function = None,
    as_json: terminal.AsJson = False,
) -> None:
    """Enqueue files in a `load_from` location that the consumer never received. Without --go, only count them.

    The command compares the current version of each file with the inbox. You can safely interrupt and repeat it.

    --since goes by when an upload began, so go back far enough to include your slowest upload.

    A file older than the inbox's retention may already have been loaded, so it's reported but not enqueued.

    If you have increased the inbox's retention, rows from before the increase still expire at their original time. A
    file whose row may have expired in this way is also only reported. To enqueue such a file anyway, pass its whole key
    as --prefix.

    The command also reports these files without enqueuing them:

    - A version that was overwritten or deleted before the consumer received it.
    - A partly loaded file that was skipped or deleted.
    - New content under a file name that is already loaded.
    - An archived file, such as one in Glacier, until you restore it.

    With --go, the command also removes the expiry from the inbox rows of files that were loaded before you added
    `once_per`. Changing those rows needs write access to the inbox.

    Exits with 0 on success; 1 if it reports a file without enqueuing it, including a file too old to check, or on an
    AWS error; 2 on a usage error; and 130 if interrupted. An overwritten version doesn't affect the exit code if the
    overwrite happened before the pipeline began to load files from that location.
    """
    if prefix is not None and not prefix.strip():  # an unset variable must not select every file
        raise typer.BadParameter("must not be empty. Fix: give a value, or leave it out", param_hint="--prefix")
    if prefix is not None and prefix.startswith("s3://"):  # it would match no key, so nothing would seem missed
        key = prefix.removeprefix("s3://").partition("/")[2]
        fix = f"pass --prefix {shlex.quote(key)}" if key else "leave it out"
        raise typer.BadParameter(f"must be the start of a key, without s3://BUCKET/. Fix: {fix}", param_hint="--prefix")
    findings = Findings()
    with (
        terminal.exit_codes(hint=". It is safe to run the command again."),
        exit_on_sigterm(),
        terminal.progress(Console(stderr=True), "") as progress,
    ):
        settings = consumer_settings(current_inventory(), os.environ, function=function, consumer=consumer)
        name_account(settings.queue_url)
        store = wiring.inbox_table(settings.inbox_table)
        inbox = Inbox(store, consumer=settings.consumer, ttl_seconds=settings.inbox_ttl_seconds)
        run = CatchUp(
            settings=settings,
            s3=shared().s3,
            inbox=store,
            queue=SqsQueue(shared().sqs),
            runtime=Runtime(),
            objects=S3ObjectStore(shared().s3, _head_checksums=False),  # a checksum would need the bucket's KMS key
            prefix=prefix or "",
            after=since,
            loading_since=loading_since,
            queue_created_at=cache(partial(_created_at, settings.queue_url)),
            former_retention=cache(partial(former_retention_of, settings)),
            has_fair_queues=cache(partial(_has_fair_queues, settings)),
        )
        for files in run.pages():
            for file in files:
                findings.add(file, run)
                if reveal and file.is_counted:
                    _print_key(file)
            progress(f"Compared {counted(sum(findings.counts.values()), 'file')}")
        if not dry_run and findings.has_work:  # a second pass, so that all warnings are printed first
            for enqueued in accumulate(run.repair(inbox)):
                progress(f"Enqueued {counted(enqueued, 'file')}")
    if since is not None and since > run.runtime.now():
        findings.warn(
            "Warning: --since is in the future, so this says nothing about the files uploaded so far. "
            "Fix: pass an earlier time; without an offset it is in UTC"
        )
    remembered_since = terminal.iso(run.remembered_since())
    document = {"dryRun": dry_run, **findings.document(), "rememberedSince": remembered_since}
    terminal.show(document, *findings.sentences(settings, remembered_since, dry_run=dry_run), as_json=as_json)
    if findings.needs_attention:
        raise typer.Exit(terminal.FAILED)


def _has_fair_queues(settings: ConsumerSettings) -> bool:
    try:
        variables = producer_output(current_inventory(), settings.service, settings.queue_url)
    except DeploymentNotFound as error:  # permission to read the stack is optional
        current_inventory().report_left_out(f"Warning: If the pipeline sets fair_queues, it's ignored. {error}")
        return False
    return variables.get(ProducerSettings.variable("fair_queues")) == "true"


def _created_at(queue_url: str) -> float:
    try:
        return get_queue(shared().sqs, queue_url).created_at
    except ReadRefused:  # this permission is optional
        return 0.0


def _print_key(file: File) -> None:
    line = f"{file.state:<11} {file.event.message_id}  s3://{file.claim.bucket}/{file.claim.key}"
    if not file.is_current:
        line += f"  (version {file.claim.version_id}, {terminal.iso(file.written_at)})"
    terminal.echo(line, err=True)
