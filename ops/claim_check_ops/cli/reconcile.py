"""The ``claim-check reconcile`` command, which reports orphaned payloads and events whose payload is missing."""

from __future__ import annotations

import json
import os
import secrets
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import Annotated, Final

import typer
from rich.console import Console
from rich.filesize import decimal
from rich.table import Table

from claim_check.aws.wiring import outbox_table, payload_reconciliation
from claim_check.errors import ClaimCheckError, ReadRefused, Unavailable
from claim_check.reconciliation import Finding
from claim_check.reconciliation.progress import Progress
from claim_check.reconciliation.runs import MemoryCheckpoint
from claim_check.reconciliation.unreceived import UnreceivedPayload
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings, ReconcilerSettings
from claim_check.spec.object_keys import key_hash
from claim_check.spec.tables import is_database_url
from claim_check_ops.discovery.former_retention import SHORTEST_PLAN_SECONDS, former_retention_of
from claim_check_ops.discovery.inventory import current_inventory
from claim_check_ops.discovery.reconciler_lookup import BY_HAND, reconciler_settings
from claim_check_ops.operations.events.republishing import REPEAT_CALL
from claim_check_ops.shell import terminal
from claim_check_ops.shell.options import parse_duration, parse_whole_seconds
from claim_check_ops.shell.signals import exit_on_sigterm
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.terminal import counted

MAX_SAMPLES: Final = 20
"""The maximum number of findings of each kind to show."""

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
        typer.Option(
            parser=parse_whole_seconds,
            metavar="AGE",
            help="Skip payloads newer than this, such as 6h. Default: the deployed setting.",
        ),
    ] = None,
    keep_completed: Annotated[
        float | None,
        typer.Option(
            parser=parse_duration,
            metavar="AGE",
            help="Count the payloads that a reconciler with this setting would delete. Default: the deployed setting.",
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
    samples: dict[str, list[Finding]] = defaultdict(list)

    def keep(finding: Finding) -> None:
        if len(samples[finding.kind]) < MAX_SAMPLES:
            samples[finding.kind].append(finding)

    consumer_as_given = consumer
    skipped: list[str] = []
    skip = partial(_warn_and_keep, skipped)
    resume = "To make a run resumable, add --checkpoint FILE."
    if checkpoint:
        resume = "Run the same command again to resume."
    try:
        with terminal.exit_codes(failed=terminal.WRONG_USE, hint=f". {resume}"), exit_on_sigterm():
            if named := _named_consumer(consumer):
                bucket = bucket or (None if reconciler or function else named.bucket)
            settings = reconciler_settings(
                current_inventory(),
                os.environ,
                function=function,
                bucket=bucket,
                reconciler=reconciler,
                on_skipped=skip,
                payload_prefix=prefix,
                grace_seconds=grace,
                keep_completed_seconds=_whole(keep_completed),
            )
            if named and named.bucket == settings.bucket:
                consumer = named.consumer
            _check_consumer(consumer, settings)
            if settings.name == BY_HAND:
                settings = replace(settings, outboxes=_readable_outboxes(settings.outboxes, skip))
            reconciliation = payload_reconciliation(
                settings, runtime=Runtime(), checkpoint=_open_checkpoint(checkpoint), dry_run=True, on_finding=keep
            )
            with terminal.progress(Console(stderr=True), "Checking unfinished events") as show:
                report = reconciliation.run(on_progress=lambda counts: show(_progress(counts)))
                unreceived = reconciliation._unreceived(consumer) if reveal else []  # noqa: SLF001 - not public API
            recent, old = _split_by_age(_accepted(unreceived, consumer, settings), settings)
    except KeyboardInterrupt:
        terminal.echo(f"Interrupted. {resume}", err=True)
        raise typer.Exit(terminal.INTERRUPTED) from None
    counts = report.counts
    findings = [finding for of_one_kind in samples.values() for finding in of_one_kind]
    documents = [_document(finding, reveal=reveal) for finding in findings]
    lists = {"unreceived": recent, "mayHaveBeenProcessed": old} if reveal else {}
    revealed = {name: list(map(_unreceived_document, payloads)) for name, payloads in lists.items()}
    terminal.show(
        {
            "bucket": settings.bucket,
            "complete": not skipped,
            "resumed": report.resumed,
            **counts,
            "samples": documents,
            **revealed,
        },
        _payloads_table(counts),
        _samples_table(findings, reveal=reveal),
        *_unreceived_parts(recent, old),
        *(_scope_notes(consumer, settings, found=bool(recent or old)) if reveal else ()),
        *_hints(counts, consumer_as_given, reveal=reveal),
        f"This covers only the bucket {settings.bucket}. To check another one, pass --bucket.",
        _summary(counts),
        *([_RESUMED] if report.resumed else []),
        *([_INCOMPLETE] if skipped else []),
        as_json=as_json,
    )
    if counts["dead_pointers"] or counts["unchecked_pointers"]:
        raise typer.Exit(terminal.FAILED)


def _named_consumer(name: str | None) -> ConsumerSettings | None:
    """Return the deployed consumer with this name, such as ``orders`` or ``Shop/orders``, if there's exactly one."""
    if name is None:
        return None
    matches = [one for one in _all_consumers() if name in {one.consumer, one.service}]
    return matches[0] if len({(one.consumer, one.bucket) for one in matches}) == 1 else None


def _check_consumer(consumer: str | None, settings: ReconcilerSettings) -> None:
    if consumer is not None and consumer not in settings.inboxes:
        names = ", ".join(sorted(settings.inboxes))
        text = f"{consumer!r} is not a known consumer of bucket {settings.bucket}. Fix: name one of {names}"
        raise typer.BadParameter(text, param_hint="--consumer")


def _warn_and_keep(warnings: list[str], warning: str) -> None:
    terminal.echo(warning, err=True)
    warnings.append(warning)


def _readable_outboxes(outboxes: Mapping[str, str], on_skipped: Callable[[str], None]) -> dict[str, str]:
    """Leave out each outbox that can't be read, with a warning, so that a report needs only the inboxes.

    A temporary DynamoDB error is raised instead, because another run can succeed. PostgreSQL may never be reachable
    from this machine.
    """
    readable = {}
    for destination, table in outboxes.items():
        try:
            store = outbox_table(table)
            store.rows([destination])  # reading by key and reading the index need separate permissions
            next(store.open_rows("FAILED"), None)
        except ClaimCheckError as error:
            if isinstance(error, Unavailable) and not is_database_url(table):
                raise
            on_skipped(
                f"The outbox of destination {destination} is not covered, so its pending events may be listed as lost, "
                f"and their payloads aren't checked: {error}"
            )
        else:
            readable[destination] = table
    return readable


def _accepted(
    payloads: list[UnreceivedPayload], consumer: str | None, settings: ReconcilerSettings
) -> list[UnreceivedPayload]:
    """Leave out the tenants and event types that the consumer doesn't accept."""
    if consumer is None:
        return payloads
    named = [one for one in _deployed_consumers(settings) if one.consumer == consumer]
    return [payload for payload in payloads if not named or any(_accepts(one, payload) for one in named)]


def _accepts(consumer: ConsumerSettings, payload: UnreceivedPayload) -> bool:
    if consumer.tenants and payload.tenant_id not in consumer.tenants:
        return False
    return not consumer.event_types or payload.event_type in consumer.event_types


def _whole(seconds: float | None) -> int | None:
    if seconds is None:
        return None
    return int(seconds)


def _document(finding: Finding, *, reveal: bool) -> dict[str, str | None]:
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
    return terminal.camel_case(asdict(payload)) | {"storedAt": terminal.iso(payload.stored_at)}


def _split_by_age(
    payloads: Sequence[UnreceivedPayload], settings: ReconcilerSettings
) -> tuple[list[UnreceivedPayload], list[UnreceivedPayload]]:
    """Split payloads that may have been lost into two lists: recent payloads and older payloads.

    A payload is recent if it is younger than the shortest retention that the inboxes may have had. A recent payload was
    never processed, because otherwise its inbox row would still exist. An older payload may have been processed,
    because its inbox row may have expired since.
    """
    if not payloads:
        return [], []
    remembered_since = Runtime().now() - _shortest_retention(settings)
    return (
        [payload for payload in payloads if payload.stored_at > remembered_since],
        [payload for payload in payloads if payload.stored_at <= remembered_since],
    )


def _shortest_retention(settings: ReconcilerSettings) -> float:
    try:
        return min(map(former_retention_of, _deployed_consumers(settings)), default=SHORTEST_PLAN_SECONDS)
    except ClaimCheckError:
        return SHORTEST_PLAN_SECONDS


def _deployed_consumers(settings: ReconcilerSettings) -> list[ConsumerSettings]:
    return [one for one in _all_consumers() if one.bucket == settings.bucket and one.consumer in settings.inboxes]


def _all_consumers() -> list[ConsumerSettings]:
    if os.environ.get(ReconcilerSettings.variable("bucket")):  # settings from the environment replace all lookups
        return []
    try:
        deployed = current_inventory().functions_and_workers()
        return [ConsumerSettings.from_environment(one.variables) for one in deployed if one.is_consumer]
    except ClaimCheckError:  # the command works without permission to look up consumers
        return []


def _events_table(title: str, payloads: Sequence[UnreceivedPayload]) -> Table:
    rows = [
        (payload.message_id or payload.key, payload.tenant_id, payload.event_type, terminal.iso(payload.stored_at))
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
        (name, f"{counts[name]:,}", decimal(counts[f"{name}_bytes"]), meaning) for name, meaning in _MEANINGS.items()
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
    size = decimal(counts.get("deleted_bytes", 0))
    return f"{counted(counts['deleted'], 'payload')} ({size}) would be deleted. {pointers}"


def _open_checkpoint(path: Path | None) -> MemoryCheckpoint:
    if path is None:
        return MemoryCheckpoint()
    return CheckpointFile(path)


class CheckpointFile(MemoryCheckpoint):
    """A checkpoint that is stored in a file, for use by one command at a time.

    Only the file's owner can read it, because it contains an object key.
    """

    def __init__(self, path: Path) -> None:
        """Load the checkpoint from the file, if the file exists."""
        self._path = path
        try:
            self.state = path.read_text(encoding="utf-8")
        except (FileNotFoundError, NotADirectoryError):
            self.state = ""
        except (OSError, UnicodeDecodeError) as error:
            raise ReadRefused(f"the checkpoint {path} cannot be read: {type(error).__name__}") from error
        if self.state.strip() and not _is_checkpoint(self.state):
            text = f"{path} is not a checkpoint, and would be overwritten. Fix: name a new file"
            raise typer.BadParameter(text, param_hint="--checkpoint")

    def save(self, state: str, *, owner: str, until: float) -> bool:
        """Save the checkpoint by replacing the file atomically."""
        temporary = self._path.with_name(f".{self._path.name}.{secrets.token_hex(4)}")
        try:
            descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            with os.fdopen(descriptor, "w", encoding="utf-8") as file:
                file.write(state)
            temporary.replace(self._path)
        except OSError as error:
            raise ReadRefused(f"the checkpoint {self._path} cannot be written: {error.strerror}") from error
        return super().save(state, owner=owner, until=until)


def _is_checkpoint(text: str) -> bool:
    return Progress.from_json(text, scope="") is not None and "after" in json.loads(text)


def _progress(counts: Mapping[str, int]) -> str:
    objects = sum(counts[name] for name in _MEANINGS)
    missing = counted(counts["dead_pointers"], "dead pointer")
    return f"{counted(objects, 'object')}, {counts['unknown']:,} unknown, {missing}"
