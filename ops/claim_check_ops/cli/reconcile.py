"""The ``claim-check reconcile`` command, which reports orphaned payloads and events whose payload is missing."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final

import typer
lazy from rich.table import Table

from claim_check.settings import ReconcilerSettings
from claim_check.spec.object_keys import key_hash
from claim_check_ops.shell import terminal
from claim_check_ops.shell.options import age_option, parse_whole_seconds
from claim_check_ops.shell.signals import exit_on_sigterm
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.text import camel_case, counted, format_size, iso
lazy from claim_check.reconciliation import Finding
lazy from claim_check.reconciliation.unreceived import UnreceivedPayload
lazy from claim_check_ops.discovery.catalog import discover
lazy from claim_check_ops.operations.events.advice import REPEAT_CALL
lazy from claim_check_ops.operations.reconcile import Reconciled, compare, find_scope

_MEANINGS: Final = {
    "open": "its event is not finished yet",
    "completed": "completed by all consumers that got it",
    "unknown": "no row: not received yet, or never sent",
    "foreign": "not written by this library",
    "young": "younger than --grace, so not checked",
}

_RESUMED: Final = "This finished an earlier run, whose samples weren't saved. To see them, run the command again."

_INCOMPLETE: Final = (
    "This report is incomplete, because the warnings name an outbox or function that was skipped. Its pending events "
    "weren't checked for missing payloads, and their payloads may be counted as unknown."
)


def reconcile(
    *,
    prefix: Annotated[str | None, typer.Option(help="Only keys under a prefix, such as payloads/tenants/t-1/.")] = None,
    grace: Annotated[
        int | None,
        age_option("Skip payloads newer than this, such as 6h. Default: the deployed setting.", parse_whole_seconds),
    ] = None,
    keep_completed: Annotated[
        float | None,
        age_option(
            "Count the payloads that a reconciler with this setting would delete. Default: the deployed setting."
        ),
    ] = None,
    checkpoint: Annotated[
        Path | None, typer.Option(help="Save progress to this file, so that running the command again resumes.")
    ] = None,
    reveal: Annotated[
        bool, typer.Option("--reveal", help="Show object keys, and list every event that may have been lost.")
    ] = False,
    consumer: Annotated[
        str | None,
        typer.Option(
            help="Check this consumer's bucket. With --reveal, list the events that it lacks, even if others have them."
        ),
    ] = None,
    reconciler: Annotated[str | None, typer.Option(help="Reconciler to use if you have several.")] = None,
    function: Annotated[str | None, typer.Option(help="Select the reconciler by its Lambda function.")] = None,
    bucket: Annotated[str | None, typer.Option(help="Payload bucket to check if you have several.")] = None,
    as_json: terminal.AsJson = False,
) -> None:
    """Report orphaned payloads, and unfinished events whose payload is missing. Nothing is deleted.

    A payload is orphaned if no inbox or outbox row refers to it. The command uses the settings of your deployed
    `Reconciler`. If you don't have one, it reads all inboxes that use the bucket, and finds the bucket's outboxes
    through their Lambda functions. It names any of those outboxes that it skips, for example because access is denied
    or PostgreSQL can't be reached. An outbox with no Lambda function in this account and Region is neither checked nor
    named.

    If a topic's subscribers have more than about 30 combinations of tenant and event type, --keep-completed counts too
    few payloads until the `Reconciler` has `keep_completed`, because it ignores which events each subscriber excludes.

    With --reveal, it reads the bucket a second time, and lists the IDs of all events that have a payload but were never
    received, or are still waiting for another attempt. If several consumers receive each event, check each of them with
    --consumer. After a purge, a long outage, or a restore, give the list to the senders to publish again. Add
    --grace 0 to include recent events, once the queue is empty. Events with inline payloads can't be found this way.
    Events whose rows may have expired are listed separately (`mayHaveBeenProcessed` in the JSON), because publishing
    them again could apply them twice.

    If `resumed` is true in the JSON, `samples` lacks the findings from before the checkpoint.

    Exits with 0 if no payload is missing, 1 if one is missing or couldn't be checked, 2 on a usage or AWS error, and
    130 if interrupted. A skipped outbox doesn't change the exit code, but makes `complete` false in the JSON. So does
    a function of the library whose environment variables you can't decrypt, unless a `Reconciler` is used.
    """
    skipped: list[str] = []

    def skip(warning: str) -> None:
        terminal.warn(warning)
        skipped.append(warning)

    resume = (
        "Run the same command again to resume." if checkpoint else "To make a run resumable, add --checkpoint FILE."
    )
    try:
        with terminal.exit_codes(failed=terminal.WRONG_USE, hint=f". {resume}"), exit_on_sigterm():
            scope = find_scope(
                discover(),
                function=function,
                bucket=bucket,
                reconciler=reconciler,
                consumer=consumer,
                on_skipped=skip,
                payload_prefix=prefix,
                grace_seconds=grace,
                keep_completed_seconds=None if keep_completed is None else int(keep_completed),
            )
            with terminal.progress("Checking unfinished events") as show:
                report = compare(
                    discover(),
                    scope,
                    checkpoint=checkpoint,
                    with_unreceived=reveal,
                    on_skipped=skip,
                    on_progress=lambda counts: show(_progress(counts)),
                )
    except KeyboardInterrupt:
        terminal.warn(f"Interrupted. {resume}")
        raise typer.Exit(terminal.INTERRUPTED) from None
    counts = report.counts
    settings, recent, old = scope.settings, report.unreceived, report.may_have_been_processed
    terminal.show(
        partial(_document, report, bucket=settings.bucket, complete=not skipped, reveal=reveal),
        _payloads_table(counts),
        _samples_table(report.samples, reveal=reveal),
        *_unreceived_parts(recent, old),
        *(_scope_notes(scope.consumer, settings, found=bool(recent or old)) if reveal else ()),
        *_hints(counts, consumer, reveal=reveal),
        f"This covers only the bucket {settings.bucket}. To check another one, pass --bucket.",
        _summary(counts),
        *([_RESUMED] if report.resumed else []),
        *([_INCOMPLETE] if skipped else []),
        as_json=as_json,
    )
    if counts["dead_pointers"] or counts["unchecked_pointers"]:
        raise typer.Exit(terminal.FAILED)


def _document(report: Reconciled, *, bucket: str, complete: bool, reveal: bool) -> dict[str, Any]:
    document: dict[str, Any] = {
        "bucket": bucket,
        "complete": complete,
        "resumed": report.resumed,
        **report.counts,
        "samples": [_finding_document(finding, reveal=reveal) for finding in report.samples],
    }
    if reveal:
        document["unreceived"] = list(map(_unreceived_document, report.unreceived))
        document["mayHaveBeenProcessed"] = list(map(_unreceived_document, report.may_have_been_processed))
    return document


def _finding_document(finding: Finding, *, reveal: bool) -> dict[str, str | None]:
    document = {
        "kind": finding.kind,
        "payloadKeyHash": key_hash(finding.key),
        "key": finding.key,
        "consumer": finding.consumer,
        "messageId": finding.message_id,
    }
    if not reveal:
        del document["key"]
    return document


def _unreceived_document(payload: UnreceivedPayload) -> dict[str, object]:
    return camel_case(asdict(payload)) | {"storedAt": iso(payload.stored_at)}


def _events_table(title: str, payloads: Sequence[UnreceivedPayload]) -> Table:
    rows = [
        (payload.message_id or payload.key, payload.tenant_id, payload.event_type, iso(payload.stored_at))
        for payload in payloads
    ]
    return terminal.table(title, ("!event", "tenant", "type", "!stored"), rows)


def _unreceived_parts(recent: Sequence[UnreceivedPayload], old: Sequence[UnreceivedPayload]) -> Iterator[Table | str]:
    if recent:
        yield _events_table("Events that may have been lost", recent)
        yield (
            f"Ask the senders to check {counted(len(recent), 'event')} against their own records. For each valid one, "
            f"{REPEAT_CALL}. A payload doesn't prove that its event happened: the sender may have "
            "rolled back. Leave out any that you removed with `dlq delete`, whose rows expire after a day. "
            "A sender with an outbox must publish them with a Producer, because staging an event again sends nothing."
        )
    if old:
        yield _events_table("Events that may have been processed", old)
        yield (
            "These events are old enough for their inbox rows to have expired, so publishing one again could apply it "
            "twice. First check that your tables lack it, and that you didn't remove it with `dlq delete`."
        )
    if any(payload.message_id is None for payload in (*recent, *old)):
        yield "Where an event ID could not be read, the key is shown. Reading it needs s3:GetObject on the payload."


def _scope_notes(consumer: str | None, settings: ReconcilerSettings, *, found: bool) -> Iterator[str]:
    if len(settings.inboxes) <= 1:
        return
    if consumer is None:
        names = ", ".join(sorted(settings.inboxes))
        yield f"This misses events that only some consumers received. Repeat it with --consumer for each of {names}."
    elif found:
        yield (
            f"Leave out events that were never meant for {consumer}: those that its subscription filters out, that "
            "were sent to another queue, or that were published before it subscribed."
        )


def _hints(counts: Mapping[str, int], consumer: str | None, *, reveal: bool) -> Iterator[str]:
    if reveal and counts["young"]:
        yield f"To check {counted(counts['young'], 'young payload')} as well, add --grace 0."
    if reveal and counts["open"]:
        listing = suggest("inbox list --state DEAD_LETTERED", selector="", consumer=consumer)
        rerun = suggest("inbox rerun --id ID --go", selector="", consumer=consumer)
        yield (
            f"This leaves out dead-lettered events, even if you have redriven them. If `{listing}` shows one that "
            f"isn't in the DLQ, process it with `{rerun}`. But an event is listed if SQS itself moved its message to "
            "the DLQ, and then only needs a redrive."
        )
    if not reveal and (consumer or counts["unknown"] or counts["open"]):
        yield "To list the events that may have been lost, add --reveal."


def _payloads_table(counts: Mapping[str, int]) -> Table:
    rows = [
        (name, f"{counts[name]:,}", format_size(counts[f"{name}_bytes"]), meaning)
        for name, meaning in _MEANINGS.items()
    ]
    return terminal.table("Payloads", ("class", ">objects", ">size", "meaning"), rows)


def _samples_table(findings: Iterable[Finding], *, reveal: bool) -> Table:
    rows = []
    for finding in findings:
        key = finding.key if reveal else key_hash(finding.key)
        rows.append((finding.kind, key, finding.consumer, finding.message_id))
    key_heading = "key" if reveal else "key hash"
    return terminal.table("Samples", ("finding", key_heading, "consumer", "event"), rows)


def _summary(counts: Mapping[str, int]) -> str:
    missing = counted(counts["dead_pointers"], "dead pointer")
    pointers = f"Found {missing} in {counted(counts['pointers'], 'open row')}."
    if "deleted" not in counts:
        return pointers
    size = format_size(counts.get("deleted_bytes", 0))
    return f"{counted(counts['deleted'], 'payload')} ({size}) would be deleted. {pointers}"


def _progress(counts: Mapping[str, int]) -> str:
    objects = sum(counts[name] for name in _MEANINGS)
    missing = counted(counts["dead_pointers"], "dead pointer")
    return f"{counted(objects, 'object')}, {counts['unknown']:,} unknown, {missing}"
