"""Replaces the payload of a dead-lettered event with a new file, in five steps.

1. The inbox records that the old payload is being replaced. This has no effect until step 3.
2. The file is uploaded as a new object. The old object is left alone, because other consumers may need it.
3. One conditional write points the inbox row at the new payload. This is the commit. If the event was partly loaded,
   the row keeps that progress. Afterward, only a message with the new payload passes the gate, and a competing
   operator's write fails.
4. The new message is sent.
5. The old messages are deleted.

If the command crashes at any step, either an old message is still dead-lettered or the new one has been sent. So it's
always safe to run the command again.
"""

import hashlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final, Literal, Self

from claim_check.aws.failures import key_fix
from claim_check.consume.acceptance import read
from claim_check.consume.payload_reader import check_content_type
from claim_check.dead_letters.messages import redriven_copy
from claim_check.errors import (
    ClaimCheckError,
    ConsumeError,
    ErrorCode,
    InvalidSetting,
    LostLease,
    PublishError,
    Stale,
    UnsupportedContentType,
)
from claim_check.inbox import InboxRow, Status
from claim_check.inbox.message_attributes import attributes_of, kept_fields
from claim_check.messages.delivery import Delivery, OutgoingMessage
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import payload_document, to_document
from claim_check.messages.json_fields import dump
from claim_check.messages.payload_kinds import BytesInline, Claim, Inline, PinnedClaim, compression_of, required_etag
from claim_check.payloads.source import PayloadSource, json_text, opened
from claim_check.payloads.text import charset_of, declared_decoding
from claim_check.payloads.writer import PayloadWriter
from claim_check.publish.preparation import SMALL_BYTES
from claim_check.publish.sending import send_all
from claim_check.spec import object_keys, tables
from claim_check.spec.limits import DAY_SECONDS, SQS_MAX_VISIBILITY_SECONDS
from claim_check.spec.media_types import UNKNOWN_TYPE, has_extension, media_type_of
from claim_check.spec.stored_formats import is_of_load
from claim_check.spec.wire_format import (
    ATTRIBUTE_CLAIM_CHECK,
    ATTRIBUTE_NODE_POINTER,
    FOREIGN_ATTRIBUTES,
    ORIGINAL,
    REPLACEMENT,
    is_webhook_delivery,
)
from claim_check_ops.operations.dlq.planner import RedrivePlanner
from claim_check_ops.operations.dlq.queue import DeadLetterQueue, Observer, Sample
from claim_check_ops.operations.dlq.selecting import messages_with_id, require_certain_tenant
from claim_check_ops.operations.dlq.sending import SEND_RETRY
from claim_check_ops.operations.dlq.sources import Source
from claim_check_ops.operations.dlq.uploads import current_upload, dropped_original, progress_of
from claim_check_ops.operations.dlq.wording import Caution, Obstacle, Order
from claim_check_ops.operations.events.advice import committed_items, how_to_finish
from claim_check_ops.operations.events.attempts import Baseline, has_failed_since
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
from claim_check_ops.operations.events.redaction import redacted
from claim_check_ops.operations.notes import Note
from claim_check_ops.shell.aws import Queue, get_queue
from claim_check_ops.shell.suggestions import suggest

Outcome = Literal["completed", "loading", "waiting", "retrying", "dead-lettered", "overtaken", "skipped", "erased"]
"""The outcome of a replacement.

``loading`` means that the consumer has committed items of the new file, and ``overtaken`` that another operator's
replacement has won.
"""

_FILE_ERRORS: Final = frozenset(
    {
        ErrorCode.CHECKSUM_MISMATCH,
        ErrorCode.MISSING_PAYLOAD,
        ErrorCode.PAYLOAD_TOO_LARGE,
        ErrorCode.UNSUPPORTED_CONTENT_TYPE,
    }
)
_GIVEN_UP: Final[dict[Status, Outcome]] = {Status.SKIPPED: "skipped", Status.ERASED: "erased"}
_POLL_SECONDS: Final = 1.0
_DERIVED_GENERATION: Final = 1
"""The key generation that `Message.derive` uses, which a replacement must not reuse."""

_OF_POINTERS: Final = FOREIGN_ATTRIBUTES | {ATTRIBUTE_CLAIM_CHECK, ATTRIBUTE_NODE_POINTER}
"""Message attributes to drop, because they would make a consumer parse the new body in another producer's format."""

_USUAL_SHARE: Final = 0.9
"""A new file that is smaller than this fraction of the old one gets a warning, since corrections rarely are."""


class Unfinished(ClaimCheckError):
    """A step of the replacement failed. Repeating the command is safe."""


def may_need_another_file(message: DeadLetteredMessage) -> bool:
    row = message.row
    if row is None or row.is_completed or message.origin != "own" or message.refusal is not None:
        return False
    if message.is_conflict:
        return message.replaced and row.was_dead_lettered
    return is_of_load(row.position) or message.has_invalid_payload or message.reason in _FILE_ERRORS


def find_messages(dlq: DeadLetterQueue, identity: str, tenant: str | None) -> Sample:
    """Return a sample with only the messages that have this ID. Raise unless there are some, of a certain tenant."""
    sample = dlq.sample(keep=lambda message: identity in message.ids and tenant in {None, message.known_tenant})
    if not sample.messages:
        outcome = suggest("find", id=identity, consumer=dlq.settings.service)
        dlq.observer.warn(f"If you have already replaced its file, `{outcome}` shows the outcome.")
    named = messages_with_id(dlq, sample, identity, tenant=tenant)
    if tenant is None:
        require_certain_tenant(dlq, identity, named, unseen=sample.unseen)
    return sample


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """The outcome, the inbox row that shows it, and the IDs of the old messages that couldn't be deleted."""

    outcome: Outcome
    row: InboxRow
    not_deleted: Sequence[str]

    @property
    def succeeded(self) -> bool:
        return self.outcome in {"completed", "loading"} and not self.not_deleted

    @property
    def error(self) -> str | None:
        if self.outcome not in {"retrying", "dead-lettered"}:
            return None
        return ": ".join(filter(None, (self.row.display.code, redacted(self.row))))


class Replacement:
    """A validated plan to replace a dead-lettered event's payload with a new file. Nothing is changed until `run`.

    Attributes:
        old: The event as it was dead-lettered.
        new: The event with the new file. Its claim's key and compression aren't final until the file is uploaded.
        row: The event's inbox row before the replacement.
        is_dropped: Whether the event's original payload is a file that was uploaded to a ``load_from`` prefix.
        is_received: Whether the consumer already has the new file, because the command was run before. If so, only the
            event's dead-lettered messages remain to be deleted.
        warnings: Signs that the operator may not want to go ahead, such as a much smaller file.
    """

    def __init__(
        self,
        dlq: DeadLetterQueue,
        messages: Sequence[DeadLetteredMessage],
        source: PayloadSource,
        *,
        old: Envelope,
        content_type: str,
        writer: PayloadWriter,
    ) -> None:
        """Run the checks that depend on the new payload. Use `of` to create a replacement."""
        self._dlq = dlq
        self._messages = messages
        self._source = source
        self._writer = writer
        self._queue = get_queue(dlq.sqs, dlq.settings.queue_url)
        self.message = message = messages[0]
        self.old = old
        now = dlq.runtime.now()
        payload = self._inline(content_type) or self._expected_claim(content_type)
        self.new = replace(old, payload=payload, published_at=datetime.fromtimestamp(now, UTC))
        self.row = message.row or dlq.inbox_changes.unreceived_row(old, message.delivery)
        self.is_dropped = dropped_original(message.delivery, old, dlq.settings) is not None
        self.is_received = self._is_received(now)
        self.warnings: list[Note[Caution]] = []
        if not self.is_received:
            _check_row(self.row, message, self.new, now=now)
            _check_accepted(dlq, _with_envelope(message.delivery, old, self.new, bucket=writer.bucket), self.new)
            self.warnings += _warnings_for(dlq, message, old, self.new)

    @classmethod
    @contextmanager
    def of(
        cls, dlq: DeadLetterQueue, named: Sequence[DeadLetteredMessage], file: Path, *, content_type: str | None = None
    ) -> Iterator[Self]:
        """Raise `InvalidSetting` unless ``file`` can replace the event's payload. Keep it open for the block."""
        messages = _messages_of_one_event(named)
        old = _checked_event(dlq, messages[0])
        _check_file(dlq, file, old)
        writer = PayloadWriter(
            dlq.objects,
            bucket=dlq.settings.bucket,
            before_send_seconds=DAY_SECONDS,
            runtime=dlq.runtime,
            compression=compression_of(old.payload),
        )
        with opened(file, max_bytes=dlq.settings.max_payload_bytes, part_size=writer.part_size) as source:
            new_type = content_type or _content_type(dlq, old, file, source)
            yield cls(dlq, messages, source, old=old, content_type=new_type, writer=writer)

    def _is_received(self, now: float) -> bool:
        has_file = self.row.event_fingerprint == self.new.fingerprint
        if self.row.is_skipped_or_erased or not has_file:
            return False
        return self.row.is_completed or (self.message.replaced and _is_in_the_queue(self.row, now))

    def document(self) -> dict[str, Any]:
        event = self.new
        return {
            "sqsMessageId": self.message.id,
            "messageId": event.message_id,
            "tenantId": event.tenant_id,
            "eventType": event.event_type,
            "committedItems": committed_items(self.row),
            "payloadBytes": event.payload.content_length,
            "contentType": event.payload.content_type,
            "warnings": list(map(str, self.warnings)),
        }

    def consequences(self) -> Iterator[Note[Caution | Order]]:
        if self.is_received:
            yield Note(Caution.ALREADY_RECEIVED)
            return
        if self.row.event_fingerprint == self.new.fingerprint:
            yield Note(Caution.EXPECTED_CONTENT)
        elif items := committed_items(self.row):
            yield Note(Caution.LOAD_RESUMES, items=items)
            yield Note(Caution.ONLY_ITEMS_COMPARED)
        if self.is_dropped:
            yield Note(Caution.DROPPED_FILE_STAYS)
        elif isinstance(self.old.payload, Inline):
            yield Note(Caution.OLD_PAYLOAD_DELETED, command=suggest("dlq export", self.message.id, "FOLDER"))
        else:
            yield Note(Caution.OLD_OBJECT_STAYS)
        if self.message.delivery.sequence_number is not None:
            yield Note(Caution.QUEUED_LAST)
            yield Note(Order.OVERTAKES_DEAD_LETTERS)

    def run(self, *, settle_seconds: float, on_step: Callable[[str], object] = lambda _: None) -> Result:
        """Replace the file, and wait up to ``settle_seconds`` for the outcome."""
        row = self.row
        sqs_message_id = row.sqs_message_id
        if not self.is_received:
            on_step("Uploading the file")
            row, new = self._commit()
            sqs_message_id = self._send(new, row)
        on_step("Deleting the old message")
        not_deleted = self._delete_old_messages()
        deadline = self._dlq.runtime.monotonic() + settle_seconds
        while True:
            outcome, row = self._outcome(row, sqs_message_id)
            if outcome not in {"waiting", "loading", "retrying"} or self._dlq.runtime.monotonic() >= deadline:
                return Result(outcome=outcome, row=row, not_deleted=not_deleted)
            on_step(
                f"Loading: {row.position.items:,} committed" if outcome == "loading" else "Waiting for the consumer"
            )
            self._dlq.runtime.sleep(_POLL_SECONDS)

    # --- The new payload --------------------------------------------------------------------------------------------

    def _inline(self, content_type: str) -> Inline | None:
        """Inline the new file only if it fits, and the old one was inline too, so that sensitive data stays in S3."""
        if not isinstance(self.old.payload, Inline):
            return None
        text = json_text(self._source, content_type, min(SMALL_BYTES, self._queue.max_message_bytes // 4))
        return None if text is None else Inline(content_type=content_type, body=text)

    def _generation(self) -> int:
        """Return a higher key suffix than the old payload's, whose object may be damaged even for the same file."""
        claim = self.message.claim
        parts = None if claim is None else object_keys.parse_object_key(claim.key)
        return max(_DERIVED_GENERATION, parts.generation if parts else 0) + 1

    def _expected_claim(self, content_type: str) -> Claim:
        key = object_keys.object_key(
            tenant_id=self.old.tenant_id,
            event_type=self.old.event_type,
            idempotency_key=self.old.idempotency_key,
            sha256=self._source.sha256,
            generation=self._generation(),
        )
        return Claim(
            bucket=self._writer.bucket,
            key=key,
            content_type=content_type,
            content_length=self._source.content_length,
            sha256=self._source.sha256,
        )

    def _upload(self) -> Envelope:
        if isinstance(self.new.payload, Inline):
            return self.new
        claim = self._writer.put(
            self._source,
            tenant_id=self.old.tenant_id,
            event_type=self.old.event_type,
            idempotency_key=self.old.idempotency_key,
            message_id=self.old.message_id,
            content_type=self.new.payload.content_type,
            generation=self._generation(),
        )
        return replace(self.new, payload=claim)

    # --- The steps --------------------------------------------------------------------------------------------------

    def _commit(self) -> tuple[InboxRow, Envelope]:
        inbox = self._dlq.inbox_changes
        inbox_rights = "dynamodb:PutItem on the inbox (grant_rerun), or INSERT and UPDATE on it in PostgreSQL"
        with _step("The inbox was not changed", needs=inbox_rights):
            inbox.record_replaced(self.row)
        with _step("The file was not uploaded", needs="s3:PutObject and s3:GetObject on the payloads (grant_publish)"):
            new = self._upload()
        with _step("The inbox did not confirm the replacement", needs=inbox_rights):
            return inbox.replace_payload(self.row, new, exists=self.message.row is not None), new

    def _send(self, new: Envelope, row: InboxRow) -> str:
        dlq = self._dlq
        delivery = _with_envelope(self.message.delivery, self.old, new, bucket=self._writer.bucket)
        message = _outgoing(delivery, self._queue, reason=self.message.reason, token=row.token, now=dlq.runtime.now())
        with _step("The file is replaced, but its message was not sent", needs="sqs:SendMessage on the queue"):
            (result,) = send_all(dlq.queue, self._queue.url, [message], retry=SEND_RETRY, runtime=dlq.runtime)
            if result.sqs_message_id is None:
                raise PublishError(result.error_code)
        return result.sqs_message_id

    def _delete_old_messages(self) -> list[str]:
        """Receive the old messages again, as they weren't held during the upload. Return the IDs of any that remain."""
        old = {message.id for message in self._messages}
        deleted: set[str] = set()
        refused: set[str] = set()

        def delete(source: Source, messages: Sequence[DeadLetteredMessage]) -> None:
            found = [message.delivery for message in messages if message.id in old]
            if found:
                refused.update(source.remove(found))
                deleted.update(delivery.sqs_message_id for delivery in found)

        replace(self._dlq, observer=Observer()).sample(
            visit=delete, keep=lambda _: False
        )  # `run` reports its own steps
        return sorted((old - deleted) | refused)

    def _outcome(self, last_seen: InboxRow, sqs_message_id: str) -> tuple[Outcome, InboxRow]:
        rejection_key = tables.dead_letter_key(sqs_message_id)
        rows = self._dlq.inbox.rows([self.row.key, rejection_key])
        row = rows.get(self.row.key, last_seen)
        if row.event_fingerprint != self.new.fingerprint:
            return "overtaken", row
        if row.is_completed:
            return _GIVEN_UP.get(row.status, "completed"), row
        if rejection_key in rows:
            return "dead-lettered", rows[rejection_key]
        if row.sqs_message_id == sqs_message_id and not row.awaits_replacement:
            if row.was_dead_lettered:
                return "dead-lettered", row
            if has_failed_since(Baseline(items=self.row.position.items), row):  # a replacement resets the attempts
                return "retrying", row
        return "loading" if row.position.items > self.row.position.items else "waiting", row


def _content_type(dlq: DeadLetterQueue, old: Envelope, file: Path, source: PayloadSource) -> str:
    """Return the new file's type. Raise if it would inherit a charset that may garble it."""
    payload = old.payload
    is_same = isinstance(payload, Claim | Inline) and payload.sha256 == source.sha256
    if is_same and isinstance(payload, Claim | BytesInline):  # a string's charset doesn't describe its bytes
        return payload.content_type
    old_type = payload.content_type
    if isinstance(payload, PinnedClaim):  # the charset is recorded only on the object
        with suppress(ConsumeError):
            stored = dlq.objects.head(
                bucket=payload.bucket, key=payload.key, version_id=payload.version_id, etag=required_etag(payload)
            )
            if stored is not None and (charset := charset_of(stored.content_type)):
                old_type += f"; charset={charset}"
    new_type = old_type if is_same else content_type_for(file.name, old_type)
    if declared_decoding(new_type).encoding != "utf-8":
        raise _cannot(Obstacle.UNKNOWN_CHARSET, charset=charset_of(new_type), media_type=new_type.partition(";")[0])
    return new_type


@contextmanager
def _step(problem: str, *, needs: str) -> Iterator[None]:
    try:
        yield
    except LostLease:
        raise Unfinished(
            "Another operator or the consumer has just changed the event, so its file was not replaced. "
            "Fix: check its state with `claim-check inbox show`, and run the command again if it is still dead-lettered"
        ) from None
    except ClaimCheckError as error:
        cause = str(error).partition(". Fix: ")[0]
        if fix := key_fix(error):
            raise Unfinished(f"{problem}: {cause}. Fix: {fix}. Then run the same command again") from None
        raise Unfinished(f"{problem}: {cause}. Fix: run the same command again. It needs {needs}") from None


# --- The new message, with the old one's metadata --------------------------------------------------------------------


def content_type_for(name: str, old_type: str) -> str:
    implied = media_type_of(name)
    old_format = old_type.partition(";")[0].strip().lower()
    if implied in {old_format, UNKNOWN_TYPE, "text/plain"} or not has_extension(old_format):
        return old_type
    return implied


def _note_for(delivery: Delivery, old: Envelope, *, bucket: str) -> dict[str, Any]:
    """Return the value of the new message's `REPLACEMENT` field, which records where the original payload is in S3.

    The location is recorded for an uploaded file, and for any object outside the consumer's ``bucket``. If the payload
    was already replaced once, the value is copied from the old message, so the location isn't lost.
    """
    if isinstance(old.payload, PinnedClaim):
        return payload_document(old.payload)
    if not isinstance(old.payload, Inline) and old.payload.bucket != bucket:
        return {ORIGINAL: {"bucket": old.payload.bucket, "key": old.payload.key}}
    return dict(delivery.replacement_note or {})


def _with_envelope(delivery: Delivery, old: Envelope, new: Envelope, *, bucket: str) -> Delivery:
    """Give a message the body ``new``, always in this library's format. Its handler sees the same attributes."""
    document = to_document(new) | {REPLACEMENT: _note_for(delivery, old, bucket=bucket)}
    handlers_attributes = attributes_of(delivery, old)
    if handlers_attributes is not None:
        document |= kept_fields(handlers_attributes)
    attributes = {name: value for name, value in delivery.attributes.items() if name not in _OF_POINTERS}
    return replace(delivery, body=dump(document), attributes=attributes)


def _outgoing(delivery: Delivery, queue: Queue, *, reason: str, token: str, now: float) -> OutgoingMessage:
    """Return the message to send. ``token`` must be unique, or FIFO deduplication would discard it."""
    unique = hashlib.sha256(token.encode()).hexdigest()
    copy = redriven_copy(
        delivery, reason=reason, run=unique[:12], now=now, fifo=queue.fifo, max_bytes=queue.max_message_bytes
    )
    return replace(copy, deduplication_id=unique if queue.fifo else None)


# --- What prevents a replacement -------------------------------------------------------------------------------------


def _cannot(obstacle: Obstacle, **facts: object) -> InvalidSetting:
    return InvalidSetting(str(Note(obstacle, **facts)))


def _messages_of_one_event(named: Sequence[DeadLetteredMessage]) -> list[DeadLetteredMessage]:
    """Return the dead-lettered messages that ``dlq replace`` will replace. The first one supplies the metadata.

    A message that was rejected with `Conflict` is left out, because it may be a different event with the same ID.
    """
    if len({message.inbox_key or message.id for message in named}) > 1:
        choices = ", ".join(f"{message.id} (tenant {message.tenant_id}, {message.reason})" for message in named)
        raise _cannot(Obstacle.SEVERAL_EVENTS, count=len(named), choices=choices)
    own = [message for message in named if message.origin == "own"]
    if not own:
        raise _cannot(Obstacle.OTHER_QUEUE)
    accepted = [message for message in own if message.replaced or not message.is_conflict]
    if not accepted:
        raise _cannot(Obstacle.CONFLICT, remedy=how_to_finish(own[0].row))
    return sorted(accepted, key=lambda message: (message.replaced, -message.dead_lettered_at))


def _checked_event(dlq: DeadLetterQueue, message: DeadLetteredMessage) -> Envelope:
    """Return a dead-lettered message's event, or raise `InvalidSetting` if replacing the event's file can't help."""
    if dlq.ingest is not None:
        raise _cannot(Obstacle.INGEST)
    refusal = message.refusal
    if isinstance(refusal, Stale) and message.row is None:
        raise _cannot(Obstacle.STALE)
    if refusal is not None and not isinstance(refusal, Stale):
        raise _cannot(Obstacle.REJECTED, error=refusal)
    event = message.envelope
    if event is None:
        raise _cannot(Obstacle.NOT_DECODED)
    if is_webhook_delivery(event.message_id, event.idempotency_key, event.domain_ref):
        raise _cannot(Obstacle.WEBHOOK)
    if dlq.settings.payload_access == "none" and dropped_original(message.delivery, event, dlq.settings):
        raise _cannot(Obstacle.OPENS_NO_PAYLOADS)
    return event


def _is_in_the_queue(row: InboxRow, now: float) -> bool:
    """Return whether a row's message is still queued. After the longest visibility timeout, SQS must have moved it."""
    return not row.was_dead_lettered and not row.is_stuck(now, after_seconds=SQS_MAX_VISIBILITY_SECONDS)


def _check_row(row: InboxRow, message: DeadLetteredMessage, new: Envelope, *, now: float) -> None:
    """Raise an error unless the event's file can be replaced.

    The event must be unfinished, and no consumer may be processing it. If it's partly loaded, the load must be able to
    compare the new file with the items that it has committed.
    """
    if error := row.version_error:
        raise error
    if row.status is Status.ERASED:
        raise _cannot(Obstacle.ERASED, command=suggest("dlq delete", id=message.id))
    if row.status is Status.SKIPPED:
        raise _cannot(Obstacle.SKIPPED)
    if row.is_completed:
        raise _cannot(Obstacle.COMPLETED, command=suggest("dlq redrive", id=message.id))
    if row.lease_until > now or (message.replaced and _is_in_the_queue(row, now)):
        raise _cannot(Obstacle.IN_PROGRESS)
    position = row.position
    is_same_type = message.envelope is not None and message.envelope.payload.content_type == new.payload.content_type
    if position.loops and not is_of_load(position) and not (is_same_type and new.fingerprint == row.event_fingerprint):
        raise _cannot(Obstacle.RESUMABLE, items=position.items)


def _check_file(dlq: DeadLetterQueue, file: Path, old: Envelope) -> None:
    if not file.is_file():
        raise _cannot(Obstacle.NOT_A_FILE)
    size = file.stat().st_size
    if not size and old.payload.content_length:
        raise _cannot(Obstacle.EMPTY)
    limit = dlq.settings.max_payload_bytes
    if size > limit:
        raise _cannot(Obstacle.TOO_LARGE, size=size, limit=limit)


def _check_accepted(dlq: DeadLetterQueue, delivery: Delivery, new: Envelope) -> None:
    try:
        check_content_type(new.payload.content_type, dlq.settings)
    except UnsupportedContentType:
        accepted = ", ".join(dlq.settings.content_types)
        raise _cannot(Obstacle.UNSUPPORTED_TYPE, content_type=new.payload.content_type, accepted=accepted) from None
    if refusal := read(delivery, dlq.settings, dlq.runtime).error:
        raise _cannot(Obstacle.WOULD_BE_REJECTED, error=refusal)
    if isinstance(new.payload, Claim) and dlq.role.may_read(new.payload) is False:
        raise _cannot(Obstacle.ROLE_DENIED, bucket=new.payload.bucket)


# --- Warnings, which don't stop it, because the operator may intend the change ---------------------------------------


def _warnings_for(
    dlq: DeadLetterQueue, message: DeadLetteredMessage, old: Envelope, new: Envelope
) -> Iterator[Note[Caution]]:
    if message.row is None and RedrivePlanner(dlq).may_have_lost_row(message):
        yield Note(Caution.ROW_MAY_HAVE_EXPIRED)
    if new.payload.content_length < _USUAL_SHARE * old.payload.content_length:
        yield Note(Caution.MUCH_SMALLER, new=new.payload.content_length, old=old.payload.content_length)
    dropped = dropped_original(message.delivery, old, dlq.settings)
    if dropped is not None and (warning := _newer_upload(dlq, dropped, old)):
        yield warning
    if not dlq.settings.keep_messages and _note_for(message.delivery, old, bucket=dlq.settings.bucket):
        yield Note(Caution.ORIGINAL_FORGOTTEN)


def _newer_upload(dlq: DeadLetterQueue, dropped: PinnedClaim, old: Envelope) -> Note[Caution] | None:
    try:
        current = current_upload(dlq, dropped)
    except ConsumeError:
        return Note(Caution.UPLOADS_NOT_CHECKED)
    if current is None or current.event.idempotency_key == old.idempotency_key:
        return None
    return Note(Caution.NEWER_UPLOAD, newer=progress_of(current))
