"""Compares the files in a consumer's ``load_from`` locations with its inbox, and enqueues the missed ones.

A run saves no progress. The inbox detects a file that is enqueued twice, so you can kill a run and repeat it.
"""

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from itertools import batched, compress
from typing import Any, Final, Literal

from claim_check.aws.s3 import is_listed_as_archived, may_be_archived, stored_version
from claim_check.drops.file_rows import (
    History,
    KnownFile,
    adopt,
    history_of,
    look_up,
    needs_adoption,
    read_files,
    row_key,
)
from claim_check.drops.notifications import claim_of_stored, is_folder
from claim_check.drops.repeated_uploads import why_not_replaced
from claim_check.errors import AccessDenied, InvalidSetting, LostLease, Unavailable
from claim_check.inbox import InboxReader, InboxRow, Status
from claim_check.inbox.repairs import InboxRepairs
from claim_check.inbox.rows import NEVER
from claim_check.messages.delivery import MessageSender, OutgoingMessage
from claim_check.messages.dropped_files import event_of
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import encode
from claim_check.messages.payload_kinds import ComparedClaim, PinnedClaim
from claim_check.payloads.objects import ObjectReader
from claim_check.publish.parallel import ParallelCalls
from claim_check.publish.sending import send_all
from claim_check.runtime import Retry, Runtime
from claim_check.settings import DEDUPLICATING_MODES, ConsumerSettings, DropLocation
from claim_check.spec.limits import SQS_MAX_BATCH_ENTRIES
from claim_check.stub_types import S3Client
from claim_check_ops.discovery.former_retention import SHORTEST_PLAN_SECONDS
from claim_check_ops.operations.catch_up.wording import BadStart, Risk
from claim_check_ops.operations.notes import Note

State = Literal["missed", "loaded", "unfinished", "tooOld", "overwritten", "skipped", "changed", "archived"]
"""A file's state, according to the inbox.

- ``missed``: The consumer never received the file.
- ``loaded``: Its event is completed.
- ``unfinished``: Its event is in progress, failed, or dead-lettered.
- ``tooOld``: It has no row, but may have had one that expired.
- ``overwritten``: This version was replaced or deleted, and never received.
- ``skipped``: Its event was skipped or deleted when the file was partly loaded.
- ``changed``: Different content was loaded, or given up on, under the same name.
- ``archived``: The consumer never received the file, and can't read it until it's restored.
"""

_MARGIN_SECONDS: Final = 3600
"""An allowance for clock skew between S3, the consumer, and the operator's machine."""

_NOTIFICATION_SECONDS: Final = 300
"""The longest expected delay between an upload and its inbox row, if the location has no backlog."""

_PARALLEL_HEADS: Final = 10


@dataclass(frozen=True, slots=True)
class File:
    """One version of an S3 object, together with its state in the inbox.

    Attributes:
        notified: The event that an S3 notification for this version would produce.
        known: The result of looking up this version in the inbox: an event, and its inbox row if there is one. Unlike
            ``notified``, this event may have the message ID of an earlier upload.
        written_at: When the version was uploaded, in epoch seconds.
        replaced_at: When the next version or a delete marker was written, or None for the current version.
        is_counted: Whether ``claim-check catch-up`` includes the version in the totals that it prints. False for a
            noncurrent version that is listed only because ``is_expiring`` is true.
        is_expiring: Whether the version's inbox row has an expiry that must be removed. With ``once_per``, rows must be
            kept forever, so that a file isn't loaded twice. A row that was written before ``once_per`` was set still
            has an expiry.
        may_be_archived: Whether the version's storage class can require a restore.
        is_listed_as_archived: Whether the listing shows that the version needs a restore.
    """

    location: DropLocation
    notified: Envelope
    known: KnownFile
    written_at: float
    is_current: bool
    replaced_at: float | None = None
    state: State = "missed"
    is_counted: bool = True
    is_expiring: bool = False
    may_be_archived: bool = False
    is_listed_as_archived: bool = False

    @property
    def claim(self) -> PinnedClaim:
        return self.known.claim

    @property
    def event(self) -> Envelope:
        """The file's event as the inbox records it. The message ID may come from an earlier upload of the file."""
        return self.known.event


class _VersionsOfKey:
    def __init__(self) -> None:
        self._key: str | None = None
        self._has_committed: dict[str, bool] = {}

    def add(self, file: File) -> tuple[bool, bool]:
        """Record a version, and return whether it's its event's newest, and the newest that was (partly) loaded."""
        if file.claim.key != self._key:
            self._key = file.claim.key
            self._has_committed.clear()
        newer = self._has_committed.get(file.notified.message_id)
        self._has_committed[file.notified.message_id] = newer or file.known.has_committed
        return newer is None, file.known.has_committed and not newer


class _Replacements:
    def __init__(self) -> None:
        self._previous: Mapping[str, Any] | None = None

    def of_page(self, page: Mapping[str, Any]) -> dict[tuple[str, str], float]:
        entries = [*page.get("DeleteMarkers", []), *page.get("Versions", [])]
        entries.sort(key=lambda entry: (entry["Key"], not entry["IsLatest"], -entry["LastModified"].timestamp()))
        times = {}
        for entry in entries:
            if self._previous is not None and self._previous["Key"] == entry["Key"]:
                times[entry["Key"], entry["VersionId"]] = self._previous["LastModified"].timestamp()
            self._previous = entry
        return times


class LocationRows:
    """What the inbox rows of a drop location's files show about its history. Times are in epoch seconds.

    Attributes:
        first_seen_at: When the oldest row was first written, or None if there are no rows.
        shortest_retention: The shortest retention that a row was given, in seconds.
        current_retention_since: When a row was first given the current retention, or infinity if no row has that
            retention.
    """

    def __init__(self, rows: Iterable[InboxRow], *, retention: float) -> None:
        """``retention`` is the current one. A completed row shows the one it was given: its TTL minus its time."""
        self.first_seen_at: float | None = None
        self.shortest_retention = retention
        self.current_retention_since = math.inf
        for row in rows:
            self.first_seen_at = min(filter(None, (self.first_seen_at, row.first_seen_at)), default=None)
            if not row.is_completed or row.ttl == NEVER:  # commands change the TTL of unfinished rows
                continue
            given = row.ttl - row.updated_at
            if math.isclose(given, retention, abs_tol=1):  # TTLs are rounded to whole seconds
                self.current_retention_since = min(self.current_retention_since, row.updated_at)
            else:
                self.shortest_retention = min(self.shortest_retention, given)


@dataclass(frozen=True, slots=True, kw_only=True)
class CatchUp:
    """Finds and enqueues missed files. Times are in epoch seconds.

    Attributes:
        objects: Checks whether missed files are archived. Without it, an archived file counts as missed.
        prefix: Selects only the keys that begin with this prefix.
        after: Selects only the files that were written at or after this time.
        loading_since: A time before which no file was loaded, according to the operator.
        queue_created_at: A function that returns when the pipeline's queue was created, or 0 if that is unknown.
        former_retention: A function that estimates how long the inbox kept rows before its retention was increased, in
            seconds. Rows from that period expire early, so a loaded file can have no row and look missed. Pass None to
            skip the check for such files. That check reads the inbox row of every file in the ``load_from`` location.
        has_fair_queues: A function that returns whether to use each file's tenant as its message group.
    """

    settings: ConsumerSettings
    s3: S3Client
    inbox: InboxReader
    queue: MessageSender
    runtime: Runtime
    objects: ObjectReader | None = None
    prefix: str = ""
    after: float | None = None
    loading_since: float | None = None
    queue_created_at: Callable[[], float] = lambda: 0.0
    former_retention: Callable[[], float] | None = None
    has_fair_queues: Callable[[], bool] = lambda: False
    on_warning: Callable[[Note[Risk]], None] = lambda _: None
    _rows: dict[DropLocation, LocationRows] = field(default_factory=dict, init=False)

    def pages(self) -> Iterator[list[File]]:
        """Yield the selected files by page. Raise `InvalidSetting` for a bad ``prefix`` or ``loading_since``."""
        self._check_loading_since(self._locations())
        yield from self._pages()

    def repair(self, inbox: InboxRepairs) -> Iterator[int]:
        """After `pages`, compare again, call `enqueue` and `keep_forever`, and yield each page's missed count."""
        for files in self._pages():
            missed = [file for file in files if file.state == "missed"]
            self.enqueue(missed)
            self.keep_forever([file for file in files if file.is_expiring], inbox)
            yield len(missed)

    def _pages(self) -> Iterator[list[File]]:
        for location in self._locations():
            versions = _VersionsOfKey()
            for page in self._listed(location, prefix=max(self.prefix, location.prefix, key=len), after=self.after):
                files = []
                for file in self._with_states(page):
                    is_newest, is_newest_loaded = versions.add(file)
                    is_counted = file.is_current or (is_newest and self._is_worth_reporting(file))
                    has_once_per = isinstance(file.notified.payload, ComparedClaim)
                    is_expiring = has_once_per and is_newest_loaded and needs_adoption(file.known)
                    if is_counted or is_expiring:
                        files.append(replace(file, is_counted=is_counted, is_expiring=is_expiring))
                yield files

    def first_row_at(self, location: DropLocation) -> float | None:
        """Return when a location's first inbox row was written, if any, regardless of ``prefix`` and ``after``."""
        return self._rows_of(location).first_seen_at

    def _rows_of(self, location: DropLocation) -> LocationRows:
        if location not in self._rows:
            rows = (file.known.row for page in self._listed(location, prefix=location.prefix) for file in page)
            self._rows[location] = LocationRows(filter(None, rows), retention=self.settings.inbox_ttl_seconds)
        return self._rows[location]

    def is_held_back(self, file: File) -> bool:
        """Return whether a file looks missed, but is unsafe to enqueue because it may already have been loaded.

        Such a file has no inbox row, although it was uploaded within the inbox's current retention period. But the
        retention may have been shorter before, so the file may have had a row that has already expired.
        """
        return file.state == "tooOld" and self._would_have_row(self._earliest_load(file))

    def was_gone_before_loading(self, file: File) -> bool:
        """Return whether a version was overwritten or deleted before the pipeline could have received it."""
        first_row_at = self.first_row_at(file.location)
        if first_row_at is None:
            return True
        if self.loading_since is not None or file.replaced_at is None or file.replaced_at >= first_row_at:
            return False
        # If the version was replaced shortly before the first row was written, that row may belong to the very next
        # version, so the pipeline may already have been running.
        return file.replaced_at < first_row_at - _NOTIFICATION_SECONDS or file.replaced_at < self.queue_created_at()

    def may_have_been_loaded(self, file: File) -> bool:
        """Return whether a missed file predates its location's first row, unless ``--loading-since`` was passed.

        A replaced table or a renamed consumer may have lost its record, and it could then be loaded twice.
        """
        if file.state != "missed" or file.known.row is not None or self.loading_since is not None:
            return False
        return file.written_at < (self.first_row_at(file.location) or 0)

    def keep_forever(self, files: Sequence[File], inbox: InboxRepairs) -> None:
        """Remove the expiry from the inbox rows of files that were loaded before ``once_per`` was set.

        The consumer removes the expiry too, but only when a file is uploaded again. By then the row may have expired,
        and the file would be loaded twice.
        """
        for file in files:
            of_name = look_up(inbox, self.settings.consumer, file.notified)
            has_failed = history_of(of_name, file.notified) is History.NOTHING_COMMITTED
            replacing = of_name.row if has_failed else None
            if all(row.lease_until <= self.runtime.now() for row in (file.known.row, replacing) if row):
                with suppress(LostLease):  # the consumer holds the row, or has already adopted it
                    adopt(inbox, self.settings.consumer, file.known, event=file.notified, replacing=replacing)

    def enqueue(self, files: Sequence[File]) -> None:
        """Send an event for each file to the consumer's queue."""
        messages = [
            OutgoingMessage(
                body=encode(file.notified),
                attributes={},
                group_id=file.notified.tenant_id if self.has_fair_queues() else None,
            )
            for file in files
        ]
        for batch in batched(messages, SQS_MAX_BATCH_ENTRIES):
            for result in send_all(self.queue, self.settings.queue_url, batch, retry=Retry(), runtime=self.runtime):
                if result.sqs_message_id is None:
                    raise Unavailable(f"the queue rejected a file's event: {result.error_code}")

    def remembered_since(self) -> float:
        """Return the time after which no row has expired under the current retention, allowing for clock skew."""
        return self.runtime.now() - self.settings.inbox_ttl_seconds + _MARGIN_SECONDS

    def _check_loading_since(self, locations: Sequence[DropLocation]) -> None:
        if self.loading_since is None:
            return
        if self.loading_since > self.runtime.now():
            raise _invalid(BadStart.IN_FUTURE)
        if self.loading_since < self.remembered_since():
            raise _invalid(BadStart.TOO_EARLY, since=self.remembered_since())
        if len(locations) > 1 and any(self.first_row_at(location) is not None for location in locations):
            prefixes = ", ".join(sorted({repr(location.prefix) for location in locations}))
            raise _invalid(BadStart.SEVERAL_LOCATIONS, count=len(locations), prefixes=prefixes)
        if len(locations) > 1:
            self.on_warning(Note(Risk.SEVERAL_LOCATIONS, count=len(locations)))
        first_row_at = self.first_row_at(locations[0])
        if first_row_at is not None and first_row_at < self.loading_since - _MARGIN_SECONDS:
            raise _invalid(BadStart.TOO_LATE, first=first_row_at)

    def _locations(self) -> list[DropLocation]:
        name = self.settings.service or self.settings.consumer
        if not self.settings.load_from:
            raise InvalidSetting(f"{name} loads no files. Fix: select a pipeline that has load_from with --consumer")
        locations = [
            location
            for location in self.settings.load_from
            if location.prefix.startswith(self.prefix) or self.prefix.startswith(location.prefix)
        ]
        if not locations:
            known = ", ".join(sorted({location.prefix for location in self.settings.load_from}))
            raise InvalidSetting(f"--prefix {self.prefix}: {name} loads no files from there. Fix: use one of {known}")
        return locations

    def _listed(self, location: DropLocation, *, prefix: str, after: float | None = None) -> Iterator[list[File]]:
        """Yield each page of versions under a prefix, with their inbox rows, but without their ``state``."""
        replacements = _Replacements()
        pages = self.s3.get_paginator("list_object_versions").paginate(
            Bucket=location.bucket, Prefix=prefix, OptionalObjectAttributes=["RestoreStatus"]
        )
        for page in pages:
            versions = [version for version in page.get("Versions", []) if _is_selected(version, location, after)]
            # Take the publishing time before reading the inbox, so that any row that is written after the read outlives
            # the message.
            published_at = datetime.fromtimestamp(self.runtime.now(), UTC)
            events = [_event(version, location, published_at) for version in versions]
            known = read_files(self.settings.consumer, events, self.inbox.rows)
            replaced_at = replacements.of_page(page)
            yield [
                File(
                    location,
                    event,
                    file,
                    written_at=version["LastModified"].timestamp(),
                    is_current=version["IsLatest"],
                    replaced_at=replaced_at.get((version["Key"], version["VersionId"])),
                    may_be_archived=may_be_archived(version),
                    is_listed_as_archived=is_listed_as_archived(version),
                )
                for version, event, file in zip(versions, events, known, strict=True)
            ]

    def _with_states(self, files: Sequence[File]) -> list[File]:
        keys = [key for file in files for key in self._further_keys(file)]
        rows = self.inbox.rows(keys) if keys else {}
        files = [replace(file, state=self._state(file, rows)) for file in files]
        doubtful = [file for file in files if file.state == "missed" and file.is_current and file.may_be_archived]
        with ParallelCalls(_PARALLEL_HEADS) as pool:
            needs_restore = pool.map(self._needs_restore, doubtful)
        archived = {file.claim for file in compress(doubtful, needs_restore)}
        return [replace(file, state="archived") if file.claim in archived else file for file in files]

    def _needs_restore(self, file: File) -> bool:
        """Return whether the consumer would fail to read a file because it's archived.

        Only a HEAD request reveals Intelligent-Tiering's archive tiers, but the permission to send one is optional.
        """
        if self.objects is None or self.settings.payload_access == "none":
            return False
        try:
            stored = self.objects.head(bucket=file.claim.bucket, key=file.claim.key)
        except AccessDenied, Unavailable:
            return file.is_listed_as_archived
        return stored is not None and stored.is_archived

    def _further_keys(self, file: File) -> list[str]:
        if file.known.row is not None:
            return file.known.replacement_records() if file.is_current else []
        if not file.is_current and not self._would_have_row(file.written_at):  # it's too old to be reported
            return []
        return [row_key(self.settings.consumer, event) for event in _with_other_options(file)]

    def _state(self, file: File, further_rows: Mapping[str, InboxRow]) -> State:
        row = file.known.row
        found = [further_rows[key] for key in self._further_keys(file) if key in further_rows]
        if row is None:
            row = _row_under_other_option(file, found)
        elif isinstance(file.claim, ComparedClaim) and file.known.has_other_content and not found:
            return "changed" if why_not_replaced(row) or row.is_abandoned_load else "missed"
        if row is None and not file.is_current:
            return "overwritten"
        if row is None:
            is_missed = self._would_have_row(self._earliest_load(file)) and not self._may_have_lost_row(file)
            return "missed" if is_missed else "tooOld"
        if not row.is_completed:
            return "skipped" if row.is_abandoned_load else "unfinished"
        return "skipped" if row.status is Status.SKIPPED and row.position.items else "loaded"

    def _earliest_load(self, file: File) -> float:
        return max(file.written_at, self.loading_since or 0)

    def _may_have_lost_row(self, file: File) -> bool:
        """Return whether a row may have expired under a shorter retention. Its whole key as ``prefix`` overrides it."""
        now = self.runtime.now()
        earliest_load = self._earliest_load(file)
        if (
            self.former_retention is None
            or self.prefix == file.claim.key
            or now - earliest_load < SHORTEST_PLAN_SECONDS
        ):
            return False
        rows = self._rows_of(file.location)
        if earliest_load >= rows.current_retention_since:
            return False
        expired_before = now - min(rows.shortest_retention, self.former_retention()) + _MARGIN_SECONDS
        return earliest_load < expired_before and self.queue_created_at() < expired_before

    def _would_have_row(self, earliest_load: float) -> bool:
        return earliest_load >= self.remembered_since()

    def _is_worth_reporting(self, file: File) -> bool:
        """Return whether a noncurrent version was skipped partway through, or overwritten before it was received.

        The latter isn't reported if its row may have expired, it predates ``loading_since``, or it's empty.
        """
        if file.state != "overwritten":
            return file.state == "skipped"
        is_recent = self._would_have_row(file.written_at) and file.written_at >= (self.loading_since or 0)
        return is_recent and file.claim.content_length > 0


def _invalid(code: BadStart, **facts: object) -> InvalidSetting:
    return InvalidSetting(str(Note(code, **facts)))


def _is_selected(version: Mapping[str, Any], location: DropLocation, after: float | None) -> bool:
    key = version["Key"]
    if is_folder(key, version["Size"]) or not location.contains(location.bucket, key):
        return False
    return after is None or version["LastModified"].timestamp() >= after


def _event(version: Mapping[str, Any], location: DropLocation, published_at: datetime) -> Envelope:
    claim = claim_of_stored(location.bucket, version["Key"], stored_version(version))
    return event_of(claim, [location], dropped_at=version["LastModified"], published_at=published_at)


def _row_under_other_option(file: File, candidates: Sequence[InboxRow]) -> InboxRow | None:
    """Return the row that a version got while ``once_per`` had another value, if there is one."""
    fingerprint = _with_other_options(file)[0].fingerprint
    row = next((other for other in candidates if other.event_fingerprint == fingerprint), None)
    if row is None or file.is_current:
        return row
    is_of_earlier_upload = row.updated_at + 1 < file.written_at  # S3 can round a time up to the second
    was_loaded = row.is_completed and not row.is_skipped_or_erased  # otherwise, an operator may have updated the row
    return row if was_loaded and not is_of_earlier_upload else None


def _with_other_options(file: File) -> list[Envelope]:
    """Return the events that a file would have produced under an earlier value of ``once_per``."""
    options = [option for option in DEDUPLICATING_MODES if option != file.location.once_per]
    locations = [file.location._replace(once_per=option) for option in options]
    return [event_of(file.claim, [location], dropped_at=None, published_at=None) for location in locations]
