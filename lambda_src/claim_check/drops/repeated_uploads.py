"""Decides how to handle a repeated upload, when ``load_from`` has ``once_per="name"`` or ``"content"``.

The consumer first reads the file's inbox row, and then checks the object in S3. It updates the row only if the row
hasn't changed in the meantime. So a slow consumer never replaces newer content with older content.

Notifications arrive in any order, so with ``once_per="name"`` the consumer asks S3 which upload is the latest. A
notification for overwritten content is acknowledged, because the newer upload has its own notification.

If the uploaded version has been deleted, an older version becomes current again, and S3 sends no notification for that
version. If the inbox shows that a load of the file has begun, the consumer processes the older version instead.
Otherwise it only logs a warning, because the older version may have been loaded long ago.
"""

import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from enum import Enum, auto
from functools import partial
from typing import Final, Protocol

from claim_check.consume.outcomes import DUPLICATE, Outcome, Reading, retried_after_backoff, seconds_until
from claim_check.drops.file_rows import (
    KnownFile,
    adopt,
    as_upload,
    event_to_adopt,
    history_of,
    look_up,
    needs_adoption,
    with_id,
)
from claim_check.drops.notifications import claim_of_stored
from claim_check.errors import (
    AccessDenied,
    Conflict,
    ErrorCode,
    LostLease,
    PermanentError,
    ReadRefused,
    Unavailable,
    UnsupportedVersion,
)
from claim_check.handler.loads.progress import START_FILE_OVER
from claim_check.messages.delivery import Delivery
from claim_check.messages.dropped_files import event_of, identity_of, location_of
from claim_check.messages.envelope import PINNED_FINGERPRINT, Envelope
from claim_check.messages.envelope_codec import encode
from claim_check.messages.payload_kinds import PinnedClaim
from claim_check.metrics import Metric
from claim_check.payloads.objects import ObjectReader, StoredObject
from claim_check.per_process import PerProcess
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings
from claim_check.spec.stored_formats import is_of_load
from claim_check.telemetry.message_log import MessageLog, Reason
lazy from claim_check.inbox import InboxReader, InboxRow
lazy from claim_check.inbox.repairs import InboxRepairs

PLACEHOLDER_SECONDS: Final = 300
"""How long an empty file waits for its content. Mounted file systems create the object when a file is opened."""

COMPLETED: Final = (
    "a file with this name has already been loaded, and this upload has different content or a different ETag. Fix: to "
    f"keep what is loaded, delete this message; to load the new content, {START_FILE_OVER}"
)
_NOT_VERIFIABLE: Final = (
    "a file with this name is partly loaded with tx.resumable(), which cannot continue with other content. Fix: "
    "restore the original file, deploy the previous handler with claim-check-sqs 0.21, and redrive its message; or "
    f"{START_FILE_OVER}"
)
NOT_CURRENT: Final = (
    "an earlier file with this name hasn't finished loading, and this upload was deleted before it could replace that "
    "file. Fix: upload it again"
)
_REPLACED: Final = (
    "an operator has replaced this content, and the replacement hasn't finished loading. Fix: finish loading the "
    "replacement, and delete this message"
)
ABANDONED: Final = (
    "a file with this name is partly loaded, and an operator has deleted its message. Fix: if its committed items are "
    "still in your tables, redrive this message with --id to continue after them. If they were undone, delete it: "
    "the file can then be loaded only under another name"
)
_WITHDRAWN: Final = (
    "this version has been deleted, and there is no record of loading the version that is now current. Fix: run "
    "claim-check catch-up to see whether it is missing"
)


def why_not_replaced(row: InboxRow) -> str | None:
    """Return why a file's row can't be reused for other content, or None. That content must also be current."""
    if row.is_completed:
        return COMPLETED
    return _NOT_VERIFIABLE if row.position.loops and not is_of_load(row.position) else None


def _is_for_the_gate(file: KnownFile, delivery: Delivery) -> bool:
    """Whether S3 needn't be asked: the content is loaded or being rerun, or a newer release wrote the row."""
    row = file.row
    if row is None or row.version_error:
        return row is not None
    is_settled = row.is_completed and not needs_adoption(file)
    return not file.has_other_content and (is_settled or delivery.is_rerun)


def _has_begun(file: KnownFile) -> bool:
    """Whether a file's row shows committed data, or an earlier attempt on this same content."""
    return file.has_committed or (file.row is not None and not file.has_other_content)


class _Standing(Enum):
    """Whether an upload is still the current content of its S3 key, or has since been overwritten or deleted."""

    CURRENT = auto()
    """The object still has this upload's content."""

    OVERWRITTEN = auto()
    """A newer upload replaced it, and has its own notification. Or it was empty, and deleted before any attempt."""

    WITHDRAWN = auto()
    """The upload's version was deleted. S3 sends no notification for the version that becomes current again."""

    UNKNOWN = auto()
    """The object was deleted, or the bucket wasn't checked because different content would be a separate event."""


class _StillDenied(PermanentError):
    """Dead-letters a message when S3 still denies access after all retries, without changing the file's row."""

    code = ErrorCode.ACCESS_DENIED


class _Busy(Exception):
    """Raised to defer a message until the time ``until``, in epoch seconds."""

    def __init__(self, until: float) -> None:
        super().__init__()
        self.until = until


class RepeatedUploads:
    """Checks, before the gate, whether an upload duplicates, replaces, or conflicts with an earlier one."""

    def __init__(
        self,
        settings: ConsumerSettings,
        *,
        inbox: InboxRepairs,
        reader: InboxReader,
        objects: Callable[[str], DropBucket],
        runtime: Runtime,
    ) -> None:
        self._consumer = settings.consumer
        self.locations = settings.load_from
        self._retry_for_seconds = settings.retry_for_seconds
        self._inbox = inbox
        self._objects = objects
        self._runtime = runtime
        self._earlier = EarlierUploads(settings.consumer, inbox, reader, objects, runtime)

    def judge(self, reading: Reading[Envelope], event: Envelope) -> Reading[Envelope] | Outcome:
        """Return an `Outcome` to acknowledge or postpone a message, or else the `Reading` to process or reject."""
        delivery = reading.delivery
        log = MessageLog(self._runtime.telemetry, delivery, event, reading.held_failures)
        try:
            return self._judge(reading, event, log)
        except _Busy as busy:
            log.deferral("another delivery holds the lease on its file")
            return Outcome(Metric.DEFERRED, hide_seconds=seconds_until(busy.until, now=self._runtime.now()))
        except UnsupportedVersion as error:
            return replace(reading, error=error)
        except LostLease:
            log.deferral("its inbox row has just changed, and must be compared again")
            return Outcome(Metric.DEFERRED, hide_seconds=1)
        except Unavailable as error:
            log.failure(Reason(ErrorCode.UNAVAILABLE, str(error)))
            return retried_after_backoff(delivery.receive_count, self._runtime.random(), infrastructure=True)

    def _judge(self, reading: Reading[Envelope], event: Envelope, log: MessageLog) -> Reading[Envelope] | Outcome:
        if reading.delivery.is_rerun:  # it may be for one of several uploads from before once_per
            upload = self._look_up(as_upload(event))
            if upload.row is not None and upload.row.event_fingerprint == PINNED_FINGERPRINT:
                return replace(reading, content=upload.event)
        file = self._look_up(event)
        if _is_for_the_gate(file, reading.delivery):
            return replace(reading, content=file.event)
        return self._judge_by_bucket(reading, event, file, log)

    def _judge_by_bucket(
        self, reading: Reading[Envelope], event: Envelope, file: KnownFile, log: MessageLog
    ) -> Reading[Envelope] | Outcome:
        try:
            standing, current = self._standing_of(file)
            if standing is _Standing.OVERWRITTEN:
                log.note("acknowledged: the file has been overwritten")
                return DUPLICATE
            if standing is _Standing.WITHDRAWN and current is not None:
                event = self._event_of(file.claim, current)
                reading = replace(reading, delivery=replace(reading.delivery, body=encode(event)))
                file = self._look_up(event)
            file = self._after_adoption(file, event)
        except (AccessDenied, ReadRefused) as error:
            return self._denied(replace(reading, content=file.event), file, AccessDenied(str(error)), log)
        if standing is _Standing.WITHDRAWN and not _has_begun(file):  # it may have been loaded long ago
            log.telemetry.log("warning", _WITHDRAWN, **log.fields)
            return DUPLICATE
        known = replace(reading, content=file.event)
        if file.row is None:
            return known
        return self._continue(known, file, file.row, is_current=standing is not _Standing.UNKNOWN)

    def _continue(
        self, reading: Reading[Envelope], file: KnownFile, row: InboxRow, *, is_current: bool
    ) -> Reading[Envelope] | Outcome:
        """Point a file's existing row at this upload's content, unless the upload is a conflict or a duplicate."""
        problem = None
        if any(self._inbox.look(key) for key in file.replacement_records()):
            if row.is_completed:
                return DUPLICATE
            problem = _REPLACED
        elif file.has_other_content:
            problem = why_not_replaced(row) or (None if is_current else NOT_CURRENT)
        if problem is None and row.is_abandoned_load and not reading.delivery.redriven:
            problem = ABANDONED
        if problem is not None:
            return replace(reading, error=Conflict(problem))
        if file.has_other_content:
            self._wait_until(row.lease_until)
            self._inbox.replace_payload(row, file.event, exists=True, state="FAILED")
            if reading.held_failures is not None:  # the file's earlier uploads have failed too
                reading.held_failures.note_old_work()
        return reading

    def _after_adoption(self, file: KnownFile, notified: Envelope) -> KnownFile:
        """Link a file to its row from before ``once_per``, if it has one, so that it keeps its ID and progress."""
        history = history_of(file, notified)
        found = None
        if history.needs_search:
            found = self._earlier.find(KnownFile(notified, None), by_name=self._is_by_name(file))
        earlier = event_to_adopt(history, file, found)
        if earlier is None or earlier.row is None:
            return file
        if error := earlier.row.version_error:
            raise error
        self._wait_until(max(earlier.row.lease_until, file.row.lease_until if file.row else 0))
        adopt(self._inbox, self._consumer, earlier, event=file.event, replacing=file.row)
        return self._look_up(notified)

    def _denied(
        self, reading: Reading[Envelope], file: KnownFile, error: AccessDenied, log: MessageLog
    ) -> Reading[Envelope] | Outcome:
        """Retry and then dead-letter a message whose check was denied. The file may be loaded, so no handler may run.

        Attempts are counted in the file's row. If that belongs to other content or to an abandoned load, it must stay
        unchanged, so the receive count is used instead.
        """
        row = file.row
        if row is None or not (file.has_other_content or row.is_abandoned_load):
            return replace(reading, failure=error)
        delivery = reading.delivery
        has_time = self._runtime.now() < delivery.sent_at + self._retry_for_seconds
        if delivery.receive_count >= (error.attempt_limit or 0) and not has_time:
            return replace(reading, error=_StillDenied(str(error)))
        log.failure(Reason(error.code, str(error)))
        return retried_after_backoff(delivery.receive_count, self._runtime.random())

    def _standing_of(self, file: KnownFile) -> tuple[_Standing, StoredObject | None]:
        """Return an upload's standing, and the object that is now at its key, if one was found."""
        claim = file.claim
        is_empty = claim.content_length == 0
        if not (is_empty or self._is_by_name(file)):
            return _Standing.UNKNOWN, None
        head = partial(self._objects(file.event.tenant_id).head, bucket=claim.bucket, key=claim.key)
        current = head()
        if current is None:
            is_placeholder = is_empty and (file.row is None or file.has_other_content)  # no attempt has seen it
            return _Standing.OVERWRITTEN if is_placeholder else _Standing.UNKNOWN, None
        if current.etag == claim.etag:
            standing = _Standing.CURRENT
        elif claim.version_id is not None and head(version_id=claim.version_id) is None:
            standing = _Standing.WITHDRAWN
        else:
            return _Standing.OVERWRITTEN, current
        if current.content_length == 0 and current.last_modified is not None:
            self._wait_until(current.last_modified.timestamp() + PLACEHOLDER_SECONDS)
        return standing, current

    def _event_of(self, place: PinnedClaim, current: StoredObject) -> Envelope:
        claim = claim_of_stored(place.bucket, place.key, current)
        now = datetime.fromtimestamp(self._runtime.now(), UTC)
        return event_of(claim, self.locations, dropped_at=current.last_modified, published_at=now)

    def _look_up(self, event: Envelope) -> KnownFile:
        return look_up(self._inbox, self._consumer, event)

    def _is_by_name(self, file: KnownFile) -> bool:
        return location_of(file.claim, self.locations).once_per == "name"

    def _wait_until(self, moment: float) -> None:
        if moment > self._runtime.now():
            raise _Busy(moment)


MAX_VERSIONS: Final = 100
"""How many of an object's newest versions are checked for an inbox row."""

_OPEN_ROWS_SECONDS: Final = 60
"""How long a process caches the list of unfinished rows. The relevant rows predate its deployment, so this is safe."""


class DropBucket(ObjectReader, Protocol):
    """An `ObjectReader` for one tenant that can also list an object's versions."""

    def versions(self, *, bucket: str, key: str, most: int) -> Sequence[StoredObject]:
        """Return up to ``most`` of an object's newest versions. Raises the same errors as `head`."""


class EarlierUploads:
    """Searches for the events of a file's uploads from before ``once_per``. See `claim_check.drops.file_rows`.

    The search covers the object's other versions, and unfinished loads, whose content may have been overwritten since.
    """

    def __init__(
        self,
        consumer: str,
        inbox: InboxRepairs,
        reader: InboxReader,
        objects: Callable[[str], DropBucket],
        runtime: Runtime,
    ) -> None:
        self._consumer = consumer
        self._inbox = inbox
        self._reader = reader
        self._objects = objects
        self._runtime = runtime
        self._lock = PerProcess(threading.Lock)
        self._unfinished: list[InboxRow] = []
        self._read_at: float | None = None

    def find(self, file: KnownFile, *, by_name: bool) -> KnownFile | None:
        """Return an earlier upload of ``file`` that has a row. Unless ``by_name``, it must have the same ETag.

        Uploads that have committed data are preferred, and then the most recent.
        """
        found = [(earlier, earlier.row) for earlier in self._candidates(file, by_name=by_name) if earlier.row]
        if file.claim.content_length:  # an empty placeholder that was loaded doesn't count as an event for this content
            found = [(earlier, row) for earlier, row in found if not (row.is_completed and row.payload_bytes == 0)]
        return max(found, key=lambda pair: (pair[0].has_committed, pair[1].first_seen_at))[0] if found else None

    def _candidates(self, file: KnownFile, *, by_name: bool) -> Iterator[KnownFile]:
        claim = file.claim
        uploads = [claim]
        if claim.version_id is not None:
            objects = self._objects(file.event.tenant_id)
            versions = objects.versions(bucket=claim.bucket, key=claim.key, most=MAX_VERSIONS)
            uploads += [claim_of_stored(claim.bucket, claim.key, version) for version in versions]
        by_id = {identity_of(upload, "upload"): upload for upload in uploads if by_name or upload.etag == claim.etag}
        if by_name:
            by_id |= {identity_of(upload, "content"): upload for upload in uploads}
            for identity in self._unfinished_ids(file):
                by_id.setdefault(identity, claim)
        by_id.pop(file.event.message_id, None)
        for identity, upload in by_id.items():
            yield look_up(self._inbox, self._consumer, replace(with_id(file.event, identity), payload=upload))

    def _unfinished_ids(self, file: KnownFile) -> list[str]:
        with self._lock.get():
            now = self._runtime.monotonic()
            if self._read_at is None or now - self._read_at > _OPEN_ROWS_SECONDS:
                rows = self._reader.open_rows(self._consumer)
                self._unfinished = [row for row in rows if row.is_of_file]
                self._read_at = now
        place = (file.event.tenant_id, file.claim.bucket, file.claim.key)
        return [
            str(row.message_id)
            for row in self._unfinished
            if (row.tenant_id, row.payload_bucket, row.payload_key) == place
        ]
