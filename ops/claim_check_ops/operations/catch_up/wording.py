"""The sentences of ``claim-check catch-up``, by code. `notes` explains the templates."""

from typing import Final

from claim_check.handler.loads.progress import START_FILE_OVER
from claim_check_ops.operations.events.advice import IF_FILES_ARE_SHARED
from claim_check_ops.operations.notes import Code

_TOTALS: Final = "{total:file|files}: {loaded:,} loaded, {missed:,} missed"
_BEFORE_ONCE_PER: Final = "{count:file was|files were} loaded, wholly or partly, before once_per was set."
_UPLOAD_AGAIN: Final = f"upload the old files that you need again. {IF_FILES_ARE_SHARED}"


class Finding(Code):
    """A line of the report."""

    TOTALS = f"{_TOTALS}."
    TOTALS_WITH_OTHERS = f"{_TOTALS}, {{others:,}} as follows."
    CAN_BE_ENQUEUED = "To enqueue the missed files, add --go."
    ENQUEUED = "The missed files were enqueued."
    CAN_BE_REMEMBERED = f"{_BEFORE_ONCE_PER} To remember them forever, add --go."
    REMEMBERED = f"{_BEFORE_ONCE_PER} They are now remembered forever."

    # Files that aren't enqueued
    UNFINISHED = "{count:is in progress or has failed|are in progress or have failed}; see `{command}`."
    UPLOAD_WOULD_REPEAT = (
        "To correct a dead-lettered file, use `claim-check dlq replace`: uploading it again creates a new event, which "
        "repeats what a partial load has committed."
    )
    OVERWRITTEN = (
        "{count:version was|versions were} overwritten or deleted, and not received so far. Fix: its message may still "
        "be queued, so wait until the queue is empty, and check again. If it is still listed, --reveal has its version "
        "ID. Upload any rows that you need and that no later version has, and then exclude it with --since. "
        f"{IF_FILES_ARE_SHARED}."
    )
    SKIPPED = (
        "{count:was|were} given up when only partly loaded. Fix: continue a skipped file with "
        "`{run[inbox rerun --id ID]}`. If you have started over, exclude the old file with --since. Deleting it "
        "removes it from this list only if the bucket isn't versioned."
    )
    CHANGED = (
        "{count:has|have} different content from what was loaded or skipped under that name. Fix: to keep a completed "
        f"load, remove the upload's message with `claim-check dlq delete`. Otherwise, {START_FILE_OVER}."
    )
    ARCHIVED = (
        "{count:is|are} archived and cannot be read. Fix: list them with --reveal, restore them with "
        "`aws s3api restore-object`, and run this command again when the restores have finished."
    )
    HELD_BACK = "{count:was|were} held back, and may have been loaded; see the warning."
    TOO_OLD = (
        "{count:was|were} written before {since:time} and left out, because the inbox does not remember files that "
        "old. Fix: if load_from was first deployed for their location after that, select it with --prefix, and pass "
        "the time as --loading-since; otherwise exclude older files with --since."
    )


class Risk(Code):
    """A warning that files could be loaded twice, or overlooked."""

    def __init__(self, risk: str) -> None:
        self.sentence = f"Warning: {risk}"

    BEFORE_FIRST_ROW = (
        "some missed files are older than the inbox's first record of their location, {first:time}. If you have "
        "renamed the consumer or the tenant, replaced the inbox, or extended its retention, they may have been loaded, "
        "and enqueuing them loads them twice. Fix: exclude them with --since {first:time}."
    )
    ROWS_MAY_HAVE_EXPIRED = (
        "some files are held back, because their inbox rows may have expired before the retention was extended. "
        "--reveal lists them as tooOld. Fix: if your tables lack such a file, pass its whole key as --prefix. If "
        "load_from is new for their location, pass the time of that deployment as --loading-since. Otherwise, use "
        "--since."
    )
    FORGOTTEN = (
        "once_per cannot recognize {count:old file|old files} without an inbox row. If such a file was loaded and its "
        "row has expired, another upload or a sync loads it again. Fix: have the sender leave these files out; "
        "--reveal lists them as tooOld."
    )
    SEVERAL_LOCATIONS = (
        "--loading-since applies to {count} locations. If one of them was deployed earlier and its rows have expired, "
        "its old files are loaded again. Fix: unless you deployed them together, select one with --prefix."
    )
    SINCE_IN_FUTURE = (
        "--since is in the future, so this says nothing about the files uploaded so far. Fix: pass an earlier time; "
        "without an offset it is in UTC"
    )


class BadStart(Code):
    """Why ``--loading-since`` is rejected."""

    def __init__(self, problem: str, fix: str) -> None:
        self.sentence = f"--loading-since: {problem}. Fix: {fix}"

    IN_FUTURE = "is in the future", "pass the time when load_from was first deployed; without an offset it is in UTC"
    TOO_EARLY = (
        "the inbox only remembers files since {since:time}, so older ones may have been loaded",
        f"leave it out, and {_UPLOAD_AGAIN}",
    )
    TOO_LATE = (
        "a file of this location was already received at {first:time}",
        "pass the time when load_from was first deployed for it",
    )
    SEVERAL_LOCATIONS = (
        "would apply to {count} locations, and load the old files of those that were deployed earlier again",
        f"select one with --prefix ({{prefixes}}); if a prefix cannot tell them apart, {_UPLOAD_AGAIN}",
    )
