"""Runs a catch-up, and reports what it found."""

from collections.abc import Callable, Iterator
from functools import cache, partial
from itertools import accumulate
from typing import Final, get_args

from claim_check import inbox_stores
from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import shared
from claim_check.aws.sqs import SqsQueue
from claim_check.errors import ReadRefused
from claim_check.inbox.repairs import InboxRepairs
from claim_check.runtime import Runtime
from claim_check.settings import DEDUPLICATING_MODES, ConsumerSettings, ProducerSettings
from claim_check_ops.discovery.former_retention import former_retention_of
from claim_check_ops.discovery.inventory import DeploymentNotFound, current_inventory
from claim_check_ops.discovery.producer_lookup import producer_output
from claim_check_ops.operations.catch_up.missed_files import CatchUp, File, State
from claim_check_ops.operations.catch_up.wording import Finding, Risk
from claim_check_ops.operations.notes import Note
from claim_check_ops.shell.aws import get_queue
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.text import counted, iso

_PROBLEMS: Final[dict[State, Finding]] = {
    "overwritten": Finding.OVERWRITTEN,
    "skipped": Finding.SKIPPED,
    "changed": Finding.CHANGED,
    "archived": Finding.ARCHIVED,
}


def catch_up(
    settings: ConsumerSettings,
    *,
    prefix: str,
    since: float | None,
    loading_since: float | None,
    dry_run: bool,
    on_file: Callable[[File], None],
    on_warning: Callable[[Note[Risk]], None],
    on_progress: Callable[[str], None],
) -> Findings:
    """Compare a consumer's files with its inbox. Unless it's a dry run, then enqueue the missed ones."""
    store = inbox_stores.inbox_table(settings.inbox_table)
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
        inbox = InboxRepairs(store, consumer=settings.consumer, ttl_seconds=settings.inbox_ttl_seconds)
        for enqueued in accumulate(run.repair(inbox)):
            on_progress(f"Enqueued {counted(enqueued, 'file')}")
    if since is not None and since > run.runtime.now():
        findings.warn(Note(Risk.SINCE_IN_FUTURE))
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
        self._warnings: list[Note[Risk]] = []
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
            self.warn(Note(Risk.BEFORE_FIRST_ROW, first=run.first_row_at(file.location)))
        if run.is_held_back(file):
            self._held_back += 1
            self.warn(Note(Risk.ROWS_MAY_HAVE_EXPIRED))

    @property
    def has_work(self) -> bool:
        return bool(self.counts["missed"] or self._expiring)

    def warn(self, warning: Note[Risk]) -> None:
        if warning not in self._warnings:
            self._warnings.append(warning)
            self._run.on_warning(warning)

    def document(self) -> dict[str, object]:
        warnings = [str(warning) for warning in (*self._warnings, *self._about_forgotten())]
        since = iso(self._run.remembered_since())
        return {**self.counts, "expiring": self._expiring, "warnings": warnings, "rememberedSince": since}

    def notes(self, *, dry_run: bool) -> Iterator[Note[Finding | Risk]]:
        counts = self.counts
        total = sum(counts.values())
        others = total - counts["loaded"] - counts["missed"]
        yield Note(Finding.TOTALS_WITH_OTHERS if others else Finding.TOTALS, total=total, others=others, **counts)
        yield from self._not_enqueued()
        yield from self._about_forgotten()
        if counts["missed"]:
            yield Note(Finding.CAN_BE_ENQUEUED if dry_run else Finding.ENQUEUED)
        if self._expiring:
            yield Note(Finding.CAN_BE_REMEMBERED if dry_run else Finding.REMEMBERED, count=self._expiring)

    def _not_enqueued(self) -> Iterator[Note[Finding]]:
        if unfinished := self.counts["unfinished"]:
            command = suggest("inbox list", consumer=self._run.settings.service)
            yield Note(Finding.UNFINISHED, count=unfinished, command=command)
        if self._has_unfinished_upload:
            yield Note(Finding.UPLOAD_WOULD_REPEAT)
        for state, code in _PROBLEMS.items():
            if self.counts[state]:
                yield Note(code, count=self.counts[state])
        if self._held_back:
            yield Note(Finding.HELD_BACK, count=self._held_back)
        if too_old := self.counts["tooOld"] - self._held_back:
            yield Note(Finding.TOO_OLD, count=too_old, since=self._run.remembered_since())

    def _about_forgotten(self) -> Iterator[Note[Risk]]:
        if self._forgotten:
            yield Note(Risk.FORGOTTEN, count=self._forgotten)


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
