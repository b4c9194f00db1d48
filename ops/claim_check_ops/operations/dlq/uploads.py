"""Decides how to redrive the message for an uploaded file when the same S3 key has been uploaded more than once."""

from typing import Final, Literal, NamedTuple

from claim_check.drops.file_rows import KnownFile, read_files
from claim_check.drops.notifications import claim_of_stored
from claim_check.drops.repeated_uploads import NOT_CURRENT, why_not_replaced
from claim_check.errors import AccessDenied, PermanentError, Unavailable, UntrustedReference
from claim_check.inbox import InboxRow
from claim_check.messages.delivery import Delivery
from claim_check.messages.dropped_files import dropped_file, event_of, location_of
from claim_check.messages.envelope import Envelope
from claim_check.messages.payload_kinds import PinnedClaim
from claim_check.settings import ConsumerSettings, OncePer
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from claim_check_ops.operations.dlq.wording import NewerUpload, Why
from claim_check_ops.operations.events.advice import committed_items
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
from claim_check_ops.operations.notes import Note


class Verdict(NamedTuple):
    """What to do with a file's message, subject to the other checks. With ``if_named``, ``--id`` sends it and warns."""

    action: Literal["send", "stay", "done"]
    why: Note[Why]
    if_named: Note[Why] | None = None


_SUPERSEDED: Final = Verdict("done", Note(Why.SUPERSEDED))


def dropped_original(delivery: Delivery, old: Envelope, settings: ConsumerSettings) -> PinnedClaim | None:
    if isinstance(old.payload, PinnedClaim):
        return old.payload
    try:
        return dropped_file(delivery, old, settings.load_from)
    except PermanentError:  # the consumer doesn't trust the file's location
        return None


def dropped_in(settings: ConsumerSettings, message: DeadLetteredMessage) -> PinnedClaim | None:
    if message.envelope is None or isinstance(message.refusal, UntrustedReference):
        return None
    return dropped_original(message.delivery, message.envelope, settings)


def once_per_of(settings: ConsumerSettings, message: DeadLetteredMessage) -> OncePer | None:
    dropped = dropped_in(settings, message)
    return None if dropped is None else location_of(dropped, settings.load_from).once_per


def is_by_name(settings: ConsumerSettings, message: DeadLetteredMessage) -> bool:
    """Return whether a message's file is loaded ``once_per="name"``, so that all uploads to its key are one event."""
    return once_per_of(settings, message) == "name"


def may_take_over(settings: ConsumerSettings, message: DeadLetteredMessage) -> bool:
    """Return whether a message's file may take the place of an earlier upload that has the same name and row."""
    if message.row is None or not isinstance(message.claim, PinnedClaim):
        return False
    return is_by_name(settings, message) and why_not_replaced(message.row) is None


def current_upload(dlq: DeadLetterQueue, dropped: PinnedClaim) -> KnownFile | None:
    """Return the object that is now stored under a file's key, if any. It raises if the request to S3 fails."""
    stored = dlq.objects.head(bucket=dropped.bucket, key=dropped.key, version_id=None, etag=None)
    if stored is None:
        return None
    claim = claim_of_stored(dropped.bucket, dropped.key, stored)
    event = event_of(claim, dlq.settings.load_from, dropped_at=None, published_at=None)
    return read_files(dlq.settings.consumer, [event], dlq.inbox.rows)[0]


def progress_of(newer: KnownFile) -> Note[NewerUpload]:
    code = NewerUpload.EXISTS
    if newer.row is not None and newer.row.position.loops:
        code = NewerUpload.PARTLY_LOADED
    elif newer.row is not None and newer.row.is_completed:
        code = NewerUpload.SKIPPED if newer.row.was_skipped else NewerUpload.LOADED
    return Note(code, event_id=newer.event.message_id)


def verdict_on(dlq: DeadLetterQueue, message: DeadLetteredMessage) -> Verdict | None:
    """Decide what the other uploads to a file's key mean for its redrive, or return None if they mean nothing."""
    dropped = dropped_in(dlq.settings, message)
    if dropped is None or message.origin != "own":
        return None
    once_per = once_per_of(dlq.settings, message)
    try:
        current = None if once_per == "upload" else current_upload(dlq, dropped)
    except AccessDenied:  # the payload check reports this, but lets the message go if the consumer has access
        return _if_abandoned(message) if once_per and isinstance(message.claim, PinnedClaim) else None
    except Unavailable:
        return Verdict("stay", Note(Why.S3_UNAVAILABLE))
    if once_per is None:
        return _if_unstated(message, current)
    is_overwritten = current is not None and current.claim.etag != dropped.etag
    if once_per == "name":
        return _by_name(message, current, is_overwritten=is_overwritten)
    return _SUPERSEDED if is_overwritten and not dropped.content_length else _if_abandoned(message)


def _if_unstated(message: DeadLetteredMessage, current: KnownFile | None) -> Verdict | None:
    """Decide for a location without ``once_per``, where a newer upload may be a correction or new data.

    Redriving a corrected file would apply its rows twice, so it stays once any of the newer one has been loaded.
    """
    if current is None or current.event.message_id == message.event_id:
        return None
    newer = progress_of(current)
    if not current.has_committed:
        return Verdict("send", Note(Why.NEWER_NOT_LOADED, newer=newer))
    if isinstance(message.claim, PinnedClaim) and message.claim.version_id is None:
        return Verdict("stay", Note(Why.OVERWRITTEN_BY_NEWER, newer=newer))
    if message.row is not None and message.row.position.loops:
        return Verdict("stay", Note(Why.BOTH_LOADED, newer=newer))
    return Verdict("stay", Note(Why.NEWER_LOADED, newer=newer), if_named=Note(Why.SENT_AFTER_NEWER, newer=newer))


def _after_takeover(message: DeadLetteredMessage, newer: KnownFile) -> Verdict:
    are_two_events = newer.event.message_id != message.event_id  # both were received before once_per was set
    if are_two_events and newer.has_committed and committed_items(message.row):
        return Verdict("stay", Note(Why.BOTH_LOADED, newer=progress_of(newer)))
    return _SUPERSEDED


def _by_name(message: DeadLetteredMessage, current: KnownFile | None, *, is_overwritten: bool) -> Verdict | None:
    row = message.row
    if is_overwritten and current is not None and current.row is not None and not current.has_other_content:
        return _after_takeover(message, current)
    if not isinstance(message.claim, PinnedClaim):  # its payload came from `dlq replace`
        return None
    if is_overwritten:
        return _SUPERSEDED if row is not None and row.is_completed else Verdict("stay", Note(Why.NEWER_NOT_RECEIVED))
    if row is None or not message.is_conflict:
        return _if_abandoned(message)
    was_attempted = message.dead_lettered is not None and message.dead_lettered.attempts > 0
    if current is None and was_attempted:  # the row once had this content, and another upload took over
        return _SUPERSEDED
    return _if_refused(row, current) or _if_abandoned(message) or Verdict("send", Note(Why.TAKES_OVER))


def _if_refused(row: InboxRow, current: KnownFile | None) -> Verdict | None:
    error = why_not_replaced(row) or (NOT_CURRENT if current is None else None)
    return Verdict("stay", Note(Why.CANNOT_TAKE_OVER, consumers_error=error)) if error else None


def _if_abandoned(message: DeadLetteredMessage) -> Verdict | None:
    if message.row is None or not message.row.is_abandoned_load:
        return None
    return Verdict("stay", Note(Why.LOAD_ABANDONED), if_named=Note(Why.LOAD_ABANDONED))
