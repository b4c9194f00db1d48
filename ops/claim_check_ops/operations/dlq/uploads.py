"""Decides how to redrive the message for an uploaded file when the same S3 key has been uploaded more than once."""

from __future__ import annotations

from typing import Final, Literal, NamedTuple

from claim_check.drops.file_rows import KnownFile, read_files
from claim_check.drops.notifications import claim_of_stored
from claim_check.drops.repeated_uploads import ABANDONED, NOT_CURRENT, why_not_replaced
from claim_check.errors import AccessDenied, ErrorCode, PermanentError, Unavailable, UntrustedReference
from claim_check.messages.delivery import Delivery
from claim_check.messages.dropped_files import dropped_file, event_of, location_of
from claim_check.messages.envelope import Envelope
from claim_check.messages.payload_kinds import PinnedClaim
from claim_check.settings import ConsumerSettings, OncePer
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
from claim_check_ops.shell.suggestions import suggest

SUPERSEDED: Final = "Superseded"
NEWER_UPLOAD: Final = "NewerUpload"
CONTINUES: Final = "ContinuesLoad"
LOAD_GIVEN_UP: Final = "LoadGivenUp"
"""The code for a message that would resume an abandoned load, whose committed items may have been undone."""


class Verdict(NamedTuple):
    """What to do with a file's message, subject to the other checks. With ``if_named``, ``--id`` sends it and warns."""

    action: Literal["send", "stay", "done"]
    code: str
    text: str
    if_named: str = ""


_SUPERSEDED: Final = Verdict("done", SUPERSEDED, "a newer upload has taken its place, so it is safe to delete")
_TAKES_OVER: Final = Verdict("send", CONTINUES, "it takes the place of the unfinished file of its name")
_ADDS_ROWS: Final = "adds the older file's rows to the newer one's"
_STATE_IT: Final = 'pass once_per="upload" to load_from'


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


def described(newer: KnownFile) -> str:
    state = "exists"
    if newer.row is not None and newer.row.position.loops:
        state = "is partly loaded"
    elif newer.row is not None and newer.row.is_completed:
        state = "was skipped" if newer.row.was_skipped else "has been loaded"
    return f"newer upload with the same key {state}, as event {newer.event.message_id}"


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
        return Verdict("stay", ErrorCode.UNAVAILABLE, "S3 did not respond; try again")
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
    text = f"a {described(current)}. If that is a correction of this file, a redrive applies its rows twice"
    doubled = _already_doubled(message, current)
    if not current.has_committed:
        return Verdict("send", NEWER_UPLOAD, text)
    if isinstance(message.claim, PinnedClaim) and message.claim.version_id is None:
        gone = f"its file was overwritten or deleted, and a {described(current)}"
        return Verdict(
            "stay", ErrorCode.MISSING_PAYLOAD, f"{gone}. If that is a correction, {doubled}delete this message"
        )
    text += f". In that case, {doubled}delete this message. If each upload is new data,"
    if message.row is not None and message.row.position.loops:
        return Verdict("stay", NEWER_UPLOAD, f"{text} {_STATE_IT}")
    return Verdict(
        "stay",
        NEWER_UPLOAD,
        f"{text} run `{suggest('dlq redrive --id ID')}`, which {_ADDS_ROWS}. For all such files, {_STATE_IT}",
        if_named=f"a {described(current)}. Sending this one {_ADDS_ROWS}",
    )


def _already_doubled(message: DeadLetteredMessage, newer: KnownFile) -> str:
    """Return a phrase that ends in "and" if both the file and a newer upload have committed items."""
    row = message.row
    if row is None or not row.position.items or not newer.has_committed or newer.event.message_id == message.event_id:
        return ""
    return f"the first {row.position.items:,} items may already be applied twice: undo them once, and "


def _after_takeover(message: DeadLetteredMessage, newer: KnownFile) -> Verdict:
    if doubled := _already_doubled(message, newer):  # both were received before once_per was set
        return Verdict("stay", NEWER_UPLOAD, f"a {described(newer)}; {doubled}delete this message")
    return _SUPERSEDED


def _by_name(message: DeadLetteredMessage, current: KnownFile | None, *, is_overwritten: bool) -> Verdict | None:
    row = message.row
    if is_overwritten and current is not None and current.row is not None and not current.has_other_content:
        return _after_takeover(message, current)
    if not isinstance(message.claim, PinnedClaim):  # its payload came from `dlq replace`
        return None
    if is_overwritten:
        return _SUPERSEDED if row is not None and row.is_completed else _not_received()
    if row is None or not message.is_conflict:
        return _if_abandoned(message)
    was_attempted = message.dead_lettered is not None and message.dead_lettered.attempts > 0
    if current is None and was_attempted:  # the row once had this content, and another upload took over
        return _SUPERSEDED
    problem = why_not_replaced(row) or (NOT_CURRENT if current is None else None)
    return Verdict("stay", ErrorCode.CONFLICT, problem) if problem else _if_abandoned(message) or _TAKES_OVER


def _if_abandoned(message: DeadLetteredMessage) -> Verdict | None:
    if message.row is None or not message.row.is_abandoned_load:
        return None
    return Verdict("stay", LOAD_GIVEN_UP, ABANDONED, if_named=ABANDONED)


def _not_received() -> Verdict:
    text = "its file has been overwritten, and the newer upload has not taken its place yet"
    return Verdict("stay", NEWER_UPLOAD, f"{text}; if that persists, run `{suggest('catch-up')}`")
