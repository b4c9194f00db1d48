"""Builds the report of ``claim-check catch-up``, which looks for uploaded files that the consumer never received."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final, get_args

from claim_check.handler.progress import START_FILE_OVER
from claim_check.settings import DEDUPLICATING_MODES
from claim_check_ops.operations.catch_up.missed_files import CatchUp, File, State
from claim_check_ops.operations.events.republishing import IF_FILES_ARE_SHARED
from claim_check_ops.shell import terminal
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.terminal import counted

if TYPE_CHECKING:
    from claim_check.settings import ConsumerSettings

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


class Findings:
    """Counts files by their state.

    Attributes:
        needs_attention: Whether the user's tables may still lack data after the missed files are enqueued.
    """

    def __init__(self) -> None:
        self.counts: dict[str, int] = dict.fromkeys(get_args(State), 0)
        self.needs_attention = False
        self._expiring = 0
        self._held_back = 0
        self._forgotten = 0
        """The number of files that are too old to have a row, although ``once_per`` should remember them forever."""
        self._warnings: list[str] = []
        self._has_unfinished_upload = False
        """Whether an unfinished file is in a location where another upload would be a new event."""

    def add(self, file: File, run: CatchUp) -> None:
        """Count a file, and print any warning about it immediately."""
        self._expiring += file.is_expiring
        if not file.is_counted:
            return
        self.counts[file.state] += 1
        self._forgotten += file.state == "tooOld" and file.location.once_per in DEDUPLICATING_MODES
        self._has_unfinished_upload |= file.state == "unfinished" and file.location.once_per != "name"
        self.needs_attention |= file.state == "overwritten" and not run.was_gone_before_loading(file)
        self.needs_attention |= file.state in {"tooOld", "skipped", "changed", "archived"}
        if run.may_have_been_loaded(file):
            self.warn(_BEFORE_RECORDS.format(terminal.iso(run.first_row_at(file.location) or 0)))
        if run.is_held_back(file):
            self._held_back += 1
            self.warn(_HELD_BACK)

    @property
    def has_work(self) -> bool:
        """Whether --go has anything to do."""
        return bool(self.counts["missed"] or self._expiring)

    def warn(self, warning: str) -> None:
        """Print a warning once, and keep it for the JSON."""
        if warning not in self._warnings:
            self._warnings.append(warning)
            terminal.echo(warning, err=True)

    def document(self) -> dict[str, object]:
        """Return the fields for the ``--json`` output."""
        return {**self.counts, "expiring": self._expiring, "warnings": [*self._warnings, *self._about_forgotten()]}

    def sentences(self, settings: ConsumerSettings, remembered_since: str, *, dry_run: bool) -> Iterator[str]:
        """Yield a paragraph for each kind of finding."""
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
            yield f"{unfinished}; see `{suggest('inbox list', consumer=settings.service)}`."
        if self._has_unfinished_upload:
            yield (
                "To correct a dead-lettered file, use `claim-check dlq replace`: "
                "uploading it again creates a new event, which repeats what a partial load has committed."
            )
        yield from self._problems(remembered_since)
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
