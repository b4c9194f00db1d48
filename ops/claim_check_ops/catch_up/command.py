"""The options and the output of ``claim-check catch-up``."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Annotated, get_args

import typer
from rich.console import Console

from claim_check.aws import wiring
from claim_check.aws.session import shared
from claim_check.aws.sqs import SqsQueue
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings
from claim_check_ops import terminal
from claim_check_ops.catch_up.missed_files import CatchUp, File, State
from claim_check_ops.deployments import consumer_settings, for_consumer
from claim_check_ops.inventory import current_inventory
from claim_check_ops.options import Consumer, Function, Go, moment
from claim_check_ops.signals import exit_on_sigterm
from claim_check_ops.terminal import counted


def catch_up(
    *,
    prefix: Annotated[str | None, typer.Option(help="Only files whose keys start with this prefix.")] = None,
    after: Annotated[
        float | None,
        typer.Option(parser=moment, metavar="TIME", help="Only files written since, for example, 2026-07-06T10:00Z."),
    ] = None,
    loading_since: Annotated[
        float | None,
        typer.Option(
            parser=moment,
            metavar="TIME",
            help="When load_from was first deployed for these files. If the inbox's records go back that far, "
            "files of any age are enqueued.",
        ),
    ] = None,
    show_keys: Annotated[bool, typer.Option("--show-keys", help="Print each file's state, ID, and key.")] = False,
    dry_run: Go = True,
    consumer: Consumer = None,
    function: Function = None,
    as_json: terminal.AsJson = False,
) -> None:
    """Enqueue files in a `load_from` location that the consumer never received. Without --go, only count them.

    The command compares the current version of each file with the inbox. A file older than the inbox's retention may
    already have been loaded, so it's reported but not enqueued. You can safely interrupt the command and run it again.

    Exits with 0 on success, 1 if some files are too old to check or on an AWS error, 2 on a usage error, and 130 if
    interrupted.
    """
    if prefix is not None and not prefix.strip():  # an unset variable must not select every file
        raise typer.BadParameter("must not be empty. Fix: give a value, or leave it out", param_hint="--prefix")
    counts: dict[str, int] = dict.fromkeys(get_args(State), 0)
    with (
        terminal.exit_codes(hint=". It is safe to run the command again."),
        exit_on_sigterm(),
        terminal.progress(Console(stderr=True), "") as progress,
    ):
        settings = consumer_settings(current_inventory(), os.environ, function=function, consumer=consumer)
        run = CatchUp(
            settings=settings,
            s3=shared().s3,
            inbox=wiring.inbox_table(settings.inbox_table),
            queue=SqsQueue(shared().sqs),
            runtime=Runtime(),
            prefix=prefix or "",
            after=after,
            loading_since=loading_since,
        )
        for files in run.pages():
            for file in files:
                counts[file.state] += 1
                if show_keys:
                    _print_key(file)
            if not dry_run:
                run.enqueue([file for file in files if file.state == "missed"])
            progress(f"Compared {counted(sum(counts.values()), 'file')}")
    remembered_since = terminal.iso(run.remembered_since())
    document = {"dryRun": dry_run, **counts, "rememberedSince": remembered_since}
    terminal.show(document, _summary(settings, counts, remembered_since, dry_run=dry_run), as_json=as_json)
    if counts["tooOld"]:
        raise typer.Exit(terminal.FAILED)


def _print_key(file: File) -> None:
    terminal.echo(f"{file.state:<10}  {file.event.message_id}  s3://{file.claim.bucket}/{file.claim.key}", err=True)


def _summary(settings: ConsumerSettings, counts: Mapping[str, int], remembered_since: str, *, dry_run: bool) -> str:
    sentences = [f"{counted(sum(counts.values()), 'file')}: {counts['loaded']:,} loaded, {counts['missed']:,} missed."]
    if counts["missed"]:
        sentences.append("To enqueue the missed files, add --go." if dry_run else "The missed files were enqueued.")
    if counts["unfinished"]:
        unfinished = counted(counts["unfinished"], "is in progress or has failed", "are in progress or have failed")
        sentences.append(f"{unfinished}; see `{for_consumer('inbox list', settings)}`.")
        sentences.append(
            "To correct a dead-lettered file, use `claim-check dlq replace`: "
            "uploading it again creates a new event, which repeats what a partial load has committed."
        )
    if counts["tooOld"]:
        sentences.append(
            f"{counted(counts['tooOld'], 'was', 'were')} written before {remembered_since} and left out, because the "
            "inbox does not remember files that old. Fix: if load_from was first deployed after that, pass the time "
            "as --loading-since; otherwise exclude older files with --after."
        )
    return " ".join(sentences)
