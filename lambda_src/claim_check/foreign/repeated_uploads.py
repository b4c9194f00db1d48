"""What another upload of a file means, where ``load_from`` has ``once_per="name"`` or ``"content"``.

The row is read before the bucket, and changed only if it is still as it was read. So a slow consumer never replaces
newer content with older.

Notifications arrive in any order, so under ``once_per="name"`` the bucket says which upload is the latest. The
notification of overwritten content is acknowledged, since the newer upload has its own.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from claim_check.consume.failures import Reason, retried_after_backoff, seconds_until
from claim_check.consume.inbox.rows import is_abandoned_load, unknown_state_of
from claim_check.consume.message_log import MessageLog
from claim_check.consume.outcomes import Outcome, Reading
from claim_check.consume.rerun import is_rerun
from claim_check.errors import (
    AccessDenied,
    Conflict,
    ErrorCode,
    LostLease,
    ReadRefused,
    Unavailable,
    UnsupportedVersion,
)
from claim_check.foreign.drops import location_of
from claim_check.foreign.earlier_uploads import DropBucket, EarlierUploads
from claim_check.foreign.file_rows import KnownFile, adopt, as_upload, look_up, needs_adoption
from claim_check.messages.envelope import PINNED_FINGERPRINT
from claim_check.metrics import Metric

if TYPE_CHECKING:
    from claim_check.consume.inbox import Inbox, InboxReader, InboxRow
    from claim_check.messages.delivery import Delivery
    from claim_check.messages.envelope import Envelope
    from claim_check.runtime import Runtime
    from claim_check.settings import ConsumerSettings

PLACEHOLDER_SECONDS: Final = 300
"""How long an empty file waits for its content. Mounted file systems create the object when a file is opened."""

_START_OVER: Final = "undo the loaded rows in your tables, and upload the file under another name"

COMPLETED: Final = (
    "a file of this name has been loaded, and this upload has other content or another ETag. Fix: to keep what is "
    f"loaded, delete this message; to load the new content, {_START_OVER}"
)
_NOT_VERIFIABLE: Final = (
    "a file of this name is partly loaded with tx.resumable(), which cannot continue with other content. Fix: "
    f"restore the original file and redrive its message, or {_START_OVER}"
)
NOT_CURRENT: Final = (
    "a file of this name is unfinished, and this upload was deleted before it could take its place. Fix: upload it "
    "again"
)
_REPLACED: Final = (
    "an operator has replaced this content, and its replacement is unfinished. Fix: finish that one, and delete this "
    "message"
)
ABANDONED: Final = (
    "a file of this name is partly loaded, and an operator has deleted its message. Fix: if its committed items are "
    "still in your tables, redrive this message with --id to continue after them. If they were undone, delete it: "
    "the file can then be loaded only under another name"
)

_DUPLICATE: Final = Outcome(Metric.DUPLICATE, acknowledged=True)


def why_not_replaced(row: InboxRow) -> str | None:
    """Why no upload with other content can continue the event of a row; None if the current one can."""
    if row.state == "COMPLETED":
        return COMPLETED
    return _NOT_VERIFIABLE if row.position.loops and not row.position.digest else None


def _is_for_the_gate(file: KnownFile, delivery: Delivery) -> bool:
    """Whether the bucket has no say: a duplicate, a rerun, or a row of a later version, which the gate reports."""
    row = file.row
    if row is None or unknown_state_of(row):
        return row is not None
    is_settled = row.state == "COMPLETED" and not needs_adoption(file)
    return not file.has_other_content and (is_settled or is_rerun(delivery))


class _Busy(Exception):
    """The message must wait until a time."""

    def __init__(self, until: float) -> None:
        super().__init__()
        self.until = until


class RepeatedUploads:
    """Decides about the message of a file before the gate does, and prepares its row."""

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
        self._inbox = inbox
        self._objects = objects
        self._runtime = runtime
        self._earlier = EarlierUploads(settings.consumer, inbox, reader, objects, runtime)

    def judge(self, reading: Reading[Envelope], event: Envelope) -> Reading[Envelope] | Outcome:
        """The message to process or to reject, under the ID of its event; or its outcome, if there is nothing to do."""
        delivery = reading.delivery
        log = MessageLog(self._runtime.telemetry, delivery, event)
        try:
            return self._judge(reading, event, log)
        except _Busy as busy:
            return Outcome(Metric.DEFERRED, hide_seconds=seconds_until(busy.until, now=self._runtime.now()))
        except UnsupportedVersion as error:
            return replace(reading, error=error)
        except LostLease:
            return Outcome(Metric.DEFERRED, hide_seconds=1)
        except (AccessDenied, ReadRefused, Unavailable) as error:
            is_outage = isinstance(error, Unavailable)
            log.failure(Reason(ErrorCode.UNAVAILABLE if is_outage else ErrorCode.ACCESS_DENIED, str(error)))
            return retried_after_backoff(delivery.receive_count, self._runtime.random(), infrastructure=is_outage)

    def _judge(self, reading: Reading[Envelope], event: Envelope, log: MessageLog) -> Reading[Envelope] | Outcome:
        delivery = reading.delivery
        if is_rerun(delivery):  # of one of several uploads from before once_per, perhaps
            upload = look_up(self._inbox, self._consumer, as_upload(event))
            if upload.row is not None and upload.row.event_fingerprint == PINNED_FINGERPRINT:
                return replace(reading, content=upload.event)
        file = look_up(self._inbox, self._consumer, event)
        known = replace(reading, content=file.event)
        if _is_for_the_gate(file, delivery):
            return known
        is_current = self._is_current(file)
        if is_current is False:
            log.note("acknowledged: the file has been overwritten")
            return _DUPLICATE
        if self._adopts_earlier_event(file, event):
            return self._judge(reading, event, log)
        if file.row is None:
            return known
        return self._continue(known, file, file.row, is_current=bool(is_current))

    def _continue(
        self, reading: Reading[Envelope], file: KnownFile, row: InboxRow, *, is_current: bool
    ) -> Reading[Envelope] | Outcome:
        """Let an upload go on with the event of a row, unless that would be a guess."""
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
        return reading

    def _adopts_earlier_event(self, file: KnownFile, notified: Envelope) -> bool:
        """Go on with the event that the file had before ``once_per``; False if there is none, or that is done."""
        earlier = file if needs_adoption(file) else None
        is_linked = file.event is not notified
        if (file.row is None and not is_linked) or (earlier is not None and is_linked):
            found = self._earlier.find(KnownFile(notified, None), by_name=self._is_by_name(file))
            if found is not None and (not is_linked or found.event.message_id == file.event.message_id):
                earlier = found  # its upload shows which content the row has
        if earlier is None or earlier.row is None:
            return False
        if error := unknown_state_of(earlier.row):
            raise error
        self._wait_until(earlier.row.lease_until)
        adopt(self._inbox, self._consumer, earlier, event=file.event)
        return True

    def _is_current(self, file: KnownFile) -> bool | None:
        """Whether the object still has this content. None if it was deleted, or if other content is another event."""
        claim = file.claim
        is_empty = claim.content_length == 0
        if not (is_empty or self._is_by_name(file)):
            return None
        current = self._objects(file.event.tenant_id).head(bucket=claim.bucket, key=claim.key)
        if current is None:
            return False if is_empty else None
        if current.etag != claim.etag:
            return False
        if is_empty and current.last_modified is not None:
            self._wait_until(current.last_modified.timestamp() + PLACEHOLDER_SECONDS)
        return True

    def _is_by_name(self, file: KnownFile) -> bool:
        return location_of(file.claim, self._locations).once_per == "name"

    def _wait_until(self, moment: float) -> None:
        if moment > self._runtime.now():
            raise _Busy(moment)
