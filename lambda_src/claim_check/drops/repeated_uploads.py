"""Decides how to handle a repeated upload, when ``load_from`` has ``once_per="name"`` or ``"content"``.

The consumer first reads the file's inbox row, and then checks the object in S3. It updates the row only if the row
hasn't changed in the meantime. So a slow consumer never replaces newer content with older content.

Notifications arrive in any order, so with ``once_per="name"`` the consumer asks S3 which upload is the latest. A
notification for overwritten content is acknowledged, because the newer upload has its own notification.

If the uploaded version has been deleted, an older version becomes current again, and S3 sends no notification for that
version. If the inbox shows that a load of the file has begun, the consumer processes the older version instead.
Otherwise it only logs a warning, because the older version may have been loaded long ago.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime
from enum import Enum, auto
from functools import partial
from typing import TYPE_CHECKING, Final

from claim_check.consume.failures import retried_after_backoff, seconds_until
from claim_check.consume.outcomes import Outcome, Reading
from claim_check.drops.adoption import event_to_adopt, history_of
from claim_check.drops.earlier_uploads import DropBucket, EarlierUploads
from claim_check.drops.file_rows import KnownFile, adopt, as_upload, look_up, needs_adoption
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
from claim_check.handler.progress import START_FILE_OVER
from claim_check.inbox.rows import is_abandoned_load, unknown_state_of
from claim_check.messages.dropped_files import event_of, location_of
from claim_check.messages.envelope import PINNED_FINGERPRINT
from claim_check.messages.envelope_codec import encode
from claim_check.metrics import Metric
from claim_check.spec.stored_formats import is_of_load
from claim_check.telemetry.message_log import MessageLog, Reason

if TYPE_CHECKING:
    from claim_check.inbox import Inbox, InboxReader, InboxRow
    from claim_check.messages.delivery import Delivery
    from claim_check.messages.envelope import Envelope
    from claim_check.messages.payload_kinds import PinnedClaim
    from claim_check.payloads.objects import StoredObject
    from claim_check.runtime import Runtime
    from claim_check.settings import ConsumerSettings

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

_DUPLICATE: Final = Outcome(Metric.DUPLICATE, acknowledged=True)


def why_not_replaced(row: InboxRow) -> str | None:
    """Return the reason that a file's inbox row can't be reused for a new upload with different content.

    Return None if the row can be reused. The caller must still check that the new upload is the S3 object's current
    version.
    """
    if row.state == "COMPLETED":
        return COMPLETED
    return _NOT_VERIFIABLE if row.position.loops and not is_of_load(row.position) else None


def _is_for_the_gate(file: KnownFile, delivery: Delivery) -> bool:
    """Return whether an uploaded file's message can skip the lookup in S3 and go straight to the gate.

    It can in three cases:

    - The same content is already loaded, so the message is a duplicate.
    - An operator sent the message with ``inbox rerun``, and the file's content hasn't changed.
    - A newer release of this library wrote the file's inbox row.
    """
    row = file.row
    if row is None or unknown_state_of(row):
        return row is not None
    is_settled = row.state == "COMPLETED" and not needs_adoption(file)
    return not file.has_other_content and (is_settled or delivery.is_rerun)


def _has_begun(file: KnownFile) -> bool:
    """Return whether the consumer has already started to load an uploaded file.

    That's the case if the file's inbox row shows committed data. It's also the case if the row was created for this
    same content, because an earlier attempt must have created it.
    """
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
    """Dead-letters a message when S3 still denies access after all retries.

    This error has the same error code as `AccessDenied`, but is permanent. The uploaded file's inbox row is left
    unchanged.
    """

    code = ErrorCode.ACCESS_DENIED


class _Busy(Exception):
    """Raised to defer a message until the time ``until``, in epoch seconds."""

    def __init__(self, until: float) -> None:
        super().__init__()
        self.until = until


class RepeatedUploads:
    """Checks whether an uploaded file duplicates, replaces, or conflicts with an earlier upload.

    The check runs before the file's S3 notification reaches the gate. It also updates the file's inbox row if the new
    upload takes over from an earlier upload.
    """

    def __init__(
        self,
        settings: ConsumerSettings,
        *,
        inbox: Inbox,
        reader: InboxReader,
        objects: Callable[[str], DropBucket],
        runtime: Runtime,
    ) -> None:
        self._consumer = settings.consumer
        self._locations = settings.load_from
        self._retry_for_seconds = settings.retry_for_seconds
        self._inbox = inbox
        self._objects = objects
        self._runtime = runtime
        self._earlier = EarlierUploads(settings.consumer, inbox, reader, objects, runtime)

    def judge(self, reading: Reading[Envelope], event: Envelope) -> Reading[Envelope] | Outcome:
        """Decide whether to process, reject, acknowledge, or postpone the SQS message that announces an uploaded file.

        Return a `Reading` (the parsed message) if the message should be processed or rejected. The `Reading` has the
        event ID that the inbox uses for the file. Return an `Outcome` if the message should be acknowledged or
        postponed.
        """
        delivery = reading.delivery
        log = MessageLog(self._runtime.telemetry, delivery, event, reading.held)
        try:
            return self._judge(reading, event, log)
        except _Busy as busy:
            return Outcome(Metric.DEFERRED, hide_seconds=seconds_until(busy.until, now=self._runtime.now()))
        except UnsupportedVersion as error:
            return replace(reading, error=error)
        except LostLease:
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
                return _DUPLICATE
            if standing is _Standing.WITHDRAWN and current is not None:
                event = self._event_of(file.claim, current)
                reading = replace(reading, delivery=replace(reading.delivery, body=encode(event)))
                file = self._look_up(event)
            file = self._after_adoption(file, event)
        except (AccessDenied, ReadRefused) as error:
            return self._denied(replace(reading, content=file.event), file, AccessDenied(str(error)), log)
        if standing is _Standing.WITHDRAWN and not _has_begun(file):  # it may have been loaded long ago
            log.telemetry.log("warning", _WITHDRAWN, **log.fields)
            return _DUPLICATE
        known = replace(reading, content=file.event)
        if file.row is None:
            return known
        return self._continue(known, file, file.row, is_current=standing is not _Standing.UNKNOWN)

    def _continue(
        self, reading: Reading[Envelope], file: KnownFile, row: InboxRow, *, is_current: bool
    ) -> Reading[Envelope] | Outcome:
        """Decide whether an upload can be processed with the file's existing inbox row.

        Return ``reading``, the parsed message, with a `Conflict` error in these cases:

        - The row is for different content, which is fully loaded, or is partly loaded by ``tx.resumable``.
        - The row is for different content, and this upload has since been deleted from S3.
        - An operator deleted the message of a partly committed load, and this message isn't a redrive.
        - An operator ran ``dlq replace`` on this upload, and the new payload hasn't finished loading.

        If the new payload from ``dlq replace`` has finished loading, acknowledge the message as a duplicate.

        In all other cases, make sure that the row describes this upload's content, and return ``reading`` unchanged.
        """
        problem = None
        if any(self._inbox.look(key) for key in file.replacement_records()):
            if row.state == "COMPLETED":
                return _DUPLICATE
            problem = _REPLACED
        elif file.has_other_content:
            problem = why_not_replaced(row) or (None if is_current else NOT_CURRENT)
        if problem is None and is_abandoned_load(row) and not reading.delivery.redriven:
            problem = ABANDONED
        if problem is not None:
            return replace(reading, error=Conflict(problem))
        if file.has_other_content:
            self._wait_until(row.lease_until)
            self._inbox.replace_payload(row, file.event, exists=True, state="FAILED")
            if reading.held is not None:  # the file's earlier uploads have failed too
                reading.held.note_old_work()
        return reading

    def _after_adoption(self, file: KnownFile, notified: Envelope) -> KnownFile:
        """Find an inbox row for this file that predates the ``once_per`` setting, and link the file to that row.

        ``once_per`` changes how rows are keyed, so without the link the file would lose its event ID and load progress.
        Return the file with the linked row, or ``file`` unchanged if there is no row to link.
        """
        history = history_of(file, notified)
        found = None
        if history.needs_search:
            found = self._earlier.find(KnownFile(notified, None), by_name=self._is_by_name(file))
        earlier = event_to_adopt(history, file, found)
        if earlier is None or earlier.row is None:
            return file
        if error := unknown_state_of(earlier.row):
            raise error
        self._wait_until(max(earlier.row.lease_until, file.row.lease_until if file.row else 0))
        adopt(self._inbox, self._consumer, earlier, event=file.event, replacing=file.row)
        return self._look_up(notified)

    def _denied(
        self, reading: Reading[Envelope], file: KnownFile, error: AccessDenied, log: MessageLog
    ) -> Reading[Envelope] | Outcome:
        """Retry or dead-letter an S3 notification, because access was denied while checking for earlier uploads.

        The handler must not run, because the uploaded file may already be loaded. The message is retried until its
        attempts run out, and is then dead-lettered.

        The attempts are normally counted in the file's inbox row. In two cases that row must stay unchanged, so the SQS
        receive count is used instead:

        - The row belongs to an upload with different content.
        - The row tracks a partial load, and an operator has deleted that load's message.
        """
        row = file.row
        if row is None or not (file.has_other_content or is_abandoned_load(row)):
            return replace(reading, failure=error)
        delivery = reading.delivery
        has_time = self._runtime.now() < delivery.sent_at + self._retry_for_seconds
        if delivery.receive_count >= (error.attempt_limit or 0) and not has_time:
            return replace(reading, error=_StillDenied(str(error)))
        log.failure(Reason(error.code, str(error)))
        return retried_after_backoff(delivery.receive_count, self._runtime.random())

    def _standing_of(self, file: KnownFile) -> tuple[_Standing, StoredObject | None]:
        """Return whether an upload is current, overwritten, or deleted, along with the S3 object now at the same key.

        The object is None if it doesn't exist, or if there was no need to check S3.
        """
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
        return event_of(claim, self._locations, dropped_at=current.last_modified, published_at=now)

    def _look_up(self, event: Envelope) -> KnownFile:
        return look_up(self._inbox, self._consumer, event)

    def _is_by_name(self, file: KnownFile) -> bool:
        return location_of(file.claim, self._locations).once_per == "name"

    def _wait_until(self, moment: float) -> None:
        if moment > self._runtime.now():
            raise _Busy(moment)
