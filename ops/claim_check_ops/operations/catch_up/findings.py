"""Runs a catch-up, and reports what it found."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import cache, partial
from itertools import accumulate
from typing import Final, get_args

from claim_check.aws import wiring
from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import shared
from claim_check.aws.sqs import SqsQueue
from claim_check.errors import ReadRefused
from claim_check.handler.progress import START_FILE_OVER
from claim_check.inbox import Inbox
from claim_check.runtime import Runtime
from claim_check.settings import DEDUPLICATING_MODES, ConsumerSettings, ProducerSettings
from claim_check_ops.discovery.former_retention import former_retention_of
from claim_check_ops.discovery.inventory import DeploymentNotFound, current_inventory
from claim_check_ops.discovery.producer_lookup import producer_output
from claim_check_ops.operations.catch_up.missed_files import CatchUp, File, State
from claim_check_ops.operations.events.advice import IF_FILES_ARE_SHARED
from claim_check_ops.shell.aws import get_queue
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.text import counted, iso

_BEFORE_RECORDS: Final = (
    "Warning: some missed files are older than the inbox's first record of their location, {0}. If you have renamed "
    "the consumer or the tenant, replaced the inbox, or extended its retention, they may have been loaded, and "
    "enqueuing them loads them twice. Fix: exclude them with --since {0}."
)

_HELD_BACK: Final = (
    "Warning: some files are held back, because their inbox rows may have expired before the retention was extended. "
    "--reveal lists them as tooOld. Fix: if your tables lack such a file, pass its whole key as --prefix. If load_from "
    "is new for their location, pass the time of that deployment as --loading-since. Otherwise, use --since."
)


def catch_up(
    settings: ConsumerSettings,
    *,
    prefix: str,
    since: float | None,
    loading_since: float | None,
    dry_run: bool,
    on_file: Callable[[File], None],
    on_warning: Callable[[str], None],
    on_progress: Callable[[str], None],
) -> Findings:
    """Compare a consumer's files with its inbox. Unless it's a dry run, then enqueue the missed ones."""
    store = wiring.inbox_table(settings.inbox_table)
    run = CatchUp(
        settings=settings,
        s3=shared().s3,
        inbox=store,
        queue=SqsQueue(shared().sqs),
        runtime=Runtime(),
        objects=S3ObjectStore(shared().s3, _head_checksums=False),  # a checksum would need the bucket's KMS key
        prefix=prefix,
        after=since,
        loading_since=loading_since,
        queue_created_at=cache(partial(_created_at, settings.queue_url)),
        former_retention=cache(partial(former_retention_of, settings)),
        has_fair_queues=cache(partial(_has_fair_queues, settings)),
        on_warning=on_warning,
    )
    findings = Findings(run)
    for files in run.pages():
        for file in files:
            findings.add(file)
            if file.is_counted:
                on_file(file)
        on_progress(f"Compared {counted(sum(findings.counts.values()), 'file')}")
    if not dry_run and findings.has_work:  # a second pass, so that all warnings come first
        inbox = Inbox(store, consumer=settings.consumer, ttl_seconds=settings.inbox_ttl_seconds)
        for enqueued in accumulate(run.repair(inbox)):
            on_progress(f"Enqueued {counted(enqueued, 'file')}")
    if since is not None and since > run.runtime.now():
        findings.warn(
            "Warning: --since is in the future, so this says nothing about the files uploaded so far. "
            "Fix: pass an earlier time; without an offset it is in UTC"
        )
    return findings


class Findings:
    """Counts files by their state. ``needs_attention`` says that data may be missing even after a repair."""

    def __init__(self, run: CatchUp) -> None:
        self._run = run
        self.counts: dict[str, int] = dict.fromkeys(get_args(State), 0)
        self.needs_attention = False
        self._expiring = 0
        self._held_back = 0
        self._forgotten = 0
        """The number of files that are too old to have a row, although ``once_per`` should remember them forever."""
        self._warnings: list[str] = []
        self._has_unfinished_upload = False
        """Whether an unfinished file is in a location where another upload would be a new event."""

    def add(self, file: File) -> None:
        run = self._run
        self._expiring += file.is_expiring
        if not file.is_counted:
            return
        self.counts[file.state] += 1
        self._forgotten += file.state == "tooOld" and file.location.once_per in DEDUPLICATING_MODES
        self._has_unfinished_upload |= file.state == "unfinished" and file.location.once_per != "name"
        self.needs_attention |= file.state == "overwritten" and not run.was_gone_before_loading(file)
        self.needs_attention |= file.state in {"tooOld", "skipped", "changed", "archived"}
        if run.may_have_been_loaded(file):
            self.warn(_BEFORE_RECORDS.format(iso(run.first_row_at(file.location) or 0)))
        if run.is_held_back(file):
            self._held_back += 1
            self.warn(_HELD_BACK)

    @property
    def has_work(self) -> bool:
        return bool(self.counts["missed"] or self._expiring)

    def warn(self, warning: str) -> None:
        if warning not in self._warnings:
            self._warnings.append(warning)
            self._run.on_warning(warning)

    def document(self) -> dict[str, object]:
        warnings = [*self._warnings, *self._about_forgotten()]
        since = iso(self._run.remembered_since())
        return {**self.counts, "expiring": self._expiring, "warnings": warnings, "rememberedSince": since}

    def sentences(self, *, dry_run: bool) -> Iterator[str]:
        counts = self.counts
        total = sum(counts.values())
        others = total - counts["loaded"] - counts["missed"]
        summary = f"{counted(total, 'file')}: {counts['loaded']:,} loaded, {counts['missed']:,} missed"
        summary += f", {others:,} as follows." if others else "."
        if counts["missed"]:
            summary += " To enqueue the missed files, add --go." if dry_run else " The missed files were enqueued."
        yield summary
        if counts["unfinished"]:
            unfinished = counted(counts["unfinished"], "is in progress or has failed", "are in progress or have failed")
            yield f"{unfinished}; see `{suggest('inbox list', consumer=self._run.settings.service)}`."
        if self._has_unfinished_upload:
            yield (
                "To correct a dead-lettered file, use `claim-check dlq replace`: "
                "uploading it again creates a new event, which repeats what a partial load has committed."
            )
        yield from self._problems(iso(self._run.remembered_since()))
        yield from self._about_forgotten()
        if self._expiring:
            outcome = "To remember them forever, add --go." if dry_run else "They are now remembered forever."
            files = counted(self._expiring, "file was", "files were")
            yield f"{files} loaded, wholly or partly, before once_per was set. {outcome}"

    def _about_forgotten(self) -> Iterator[str]:
        if self._forgotten:
            yield (
                f"Warning: once_per cannot recognize {counted(self._forgotten, 'old file')} without an inbox row. If "
                "such a file was loaded and its row has expired, another upload or a sync loads it again. Fix: have "
                "the sender leave these files out; --reveal lists them as tooOld."
            )

    def _problems(self, remembered_since: str) -> Iterator[str]:
        counts = self.counts
        if counts["overwritten"]:
            yield (
                f"{counted(counts['overwritten'], 'version was', 'versions were')} overwritten or deleted, and not "
                "received so far. Fix: its message may still be queued, so wait until the queue is empty, and check "
                "again. If it is still listed, --reveal has its version ID. Upload any rows that you need and that no "
                f"later version has, and then exclude it with --since. {IF_FILES_ARE_SHARED}."
            )
        if counts["skipped"]:
            yield (
                f"{counted(counts['skipped'], 'was', 'were')} given up when only partly loaded. Fix: continue a "
                f"skipped file with `{suggest('inbox rerun --id ID')}`. If you have started over, exclude the old "
                "file with --since. Deleting it removes it from this list only if the bucket isn't versioned."
            )
        if counts["changed"]:
            yield (
                f"{counted(counts['changed'], 'has', 'have')} different content from what was loaded or skipped "
                "under that name. Fix: to keep a completed load, remove the upload's message with "
                f"`claim-check dlq delete`. Otherwise, {START_FILE_OVER}."
            )
        if counts["archived"]:
            yield (
                f"{counted(counts['archived'], 'is', 'are')} archived and cannot be read. Fix: list them with "
                "--reveal, restore them with `aws s3api restore-object`, and run this command again when the restores "
                "have finished."
            )
        if self._held_back:
            yield f"{counted(self._held_back, 'was', 'were')} held back, and may have been loaded; see the warning."
        if too_old := counts["tooOld"] - self._held_back:
            yield (
                f"{counted(too_old, 'was', 'were')} written before {remembered_since} and left out, because "
                "the inbox does not remember files that old. Fix: if load_from was first deployed for their location "
                "after that, select it with --prefix, and pass the time as --loading-since; otherwise exclude older "
                "files with --since."
            )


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
