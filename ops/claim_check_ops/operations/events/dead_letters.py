"""Decodes dead-lettered messages, finds out why they failed, and checks whether their payloads still exist."""

import hashlib
import math
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final, Literal

from claim_check.aws.failures import key_fix
from claim_check.consume.acceptance import read
from claim_check.dead_letters.archive import UnreadableDelivery
from claim_check.dead_letters.messages import DeadLetterReason, dead_letter_reason, original_message_id
from claim_check.drops.file_rows import KnownFile, read_files
from claim_check.drops.notifications import files_in
from claim_check.errors import (
    WAITING,
    AccessDenied,
    ErrorCode,
    PermanentError,
    ReadRefused,
    Unavailable,
    UntrustedReference,
)
from claim_check.foreign.reading import for_decoder, recorded_translator, without_record
from claim_check.inbox import InboxReader, InboxRow, Status
from claim_check.inbox.rows import PAUSED, WAITED_TOO_OFTEN, replaced_key
from claim_check.messages.delivery import Delivery
from claim_check.messages.envelope import PINNED_FINGERPRINT, Envelope
from claim_check.messages.payload_kinds import Claim, ComparedClaim, Inline, UnverifiedClaim, required_etag
from claim_check.payloads.decompression import holds_compressed, is_senders_gzip, payload_length, payload_sha256
from claim_check.payloads.objects import ObjectStore, StoredObject
from claim_check.publish.parallel import ParallelCalls
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings
from claim_check.spec import object_keys, tables
from claim_check.spec.wire_format import (
    ATTRIBUTE_EVENT_TYPE,
    ATTRIBUTE_REDRIVE,
    ATTRIBUTE_TENANT_ID,
    ORIGINAL_MESSAGE_ID,
)

UNTRACED: Final = "Untraced"
"""The reason shown for a message that SQS moved and that no inbox row describes, so its handler never started."""

COMPLETED: Final = "Completed"
"""The reason shown for a message whose event is completed, but which SQS moved before it could be deleted."""

PARALLEL: Final = 16
"""The maximum number of concurrent requests, such as HEAD requests for payloads."""

_TRIES: Final = 2

_LIBRARY_CODES: Final = frozenset(
    {WAITING, PAUSED, *(code for name, code in vars(ErrorCode).items() if name.isupper())}
)

_WAITING_IDS_SECONDS: Final = 60
"""How long the list of waiting messages is reused, so that a large queue doesn't need a query for each batch."""

_CODE_LOCATION: Final = re.compile(r"\S+ at (?P<location>.+?:\d+)(, .+)?")
"""Matches the text that the consumer records for a handler's exception: its type, file, and line."""

_HTTP_STATUS: Final = re.compile(r"(?<=\d), HTTP \d+$")

QUOTED: Final = r"(?<![A-Za-z]{2})'[^']*'|\"[^\"]*\""
"""Matches a quoted value, such as ``b'a'``. An apostrophe after two ASCII letters, as in "can't", opens no quote."""

_VALUE: Final = re.compile(rf"{QUOTED}|\S*\d\S*")
"""Matches the parts of an error message that vary between events: quoted values, and words with digits."""

_URL: Final = re.compile(r"[a-z][a-z0-9+.-]*://\S+", re.IGNORECASE)
_PAYLOAD_KEY: Final = re.compile(re.escape(object_keys.PAYLOAD_PREFIX) + r"\S+")

Origin = Literal["own", "unsure", "other"]
"""Whether a message belongs to the selected consumer.

- ``own``: It came from the consumer's queue.
- ``unsure``: It can be selected, but may be another consumer's, so the inbox can't show whether its work is done.
- ``other``: It came from another queue, and no command selects it.
"""


class Unreadable(PermanentError):
    """An archived message cannot be read."""

    code = "Unreadable"


PayloadState = Literal[
    "readable",
    "missing",
    "archived",
    "key unusable",
    "denied",
    "role denied",
    "not checked",
    "size differs",
    "hash differs",
    "unknown",
    "untrusted",
    "-",
]
"""The result of checking a payload.

``archived`` means that the consumer can't read it until it's restored. ``key unusable`` means that its KMS key is
disabled or pending deletion. ``unknown`` means that S3 didn't respond. ``untrusted`` means that the consumer doesn't
read from that location, so no request was made. ``-`` means that the message has no envelope.
"""


def source_queue_of(delivery: Delivery) -> str | None:
    """Return the name of the queue that a message came from, according to its consumer or SQS, or None."""
    reason = dead_letter_reason(delivery)
    if reason is not None:
        return reason.source_queue or None
    return (delivery.dead_letter_source or "").rpartition(":")[2] or None


@dataclass(frozen=True, slots=True, kw_only=True)
class Origins:
    """The source queues whose dead letters a command acts on, because queues can share a dead-letter queue.

    Attributes:
        own: The name of the consumer's queue, which is the default.
        named: The queue that the operator selected instead, with ``--source-queue``.
        all_named: Whether the default is every queue, because the dead-letter queue isn't the consumer's.
    """

    own: str
    named: str | None = None
    all_named: bool = False

    def of(self, delivery: Delivery, row: InboxRow | None) -> Origin:
        """Classify a message by its source queue. ``row`` is the consumer's inbox row for the message's event."""
        source = source_queue_of(delivery)
        if source is None and row is not None and row.sqs_message_id == original_message_id(delivery):
            source = self.own
        if self.named is not None and source != self.named:
            return "other"
        if source == self.own:
            return "own"
        return "unsure" if source in {None, self.named} or self.all_named else "other"


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadLetteredMessage:
    """A message in a dead-letter queue or its archive.

    Attributes:
        refusal: The error with which the consumer would reject the message before calling its handler, or the reason
            why the message can't be read.
        dead_lettered: The failure details that the consumer attached when it dead-lettered the message. None if SQS
            moved the message instead.
        unrelated_row: If the message is from another queue, the consumer's row for its own delivery of the event. It
            matters only if the message is sent to the consumer.
        by_decoder: Whether the consumer passes the message to a custom decoder. If so, ``envelope`` and ``refusal``
            come from what the consumer recorded, and both are None if it recorded nothing.
        of_files: Whether the message is an S3 notification about files uploaded to one of the consumer's ``load_from``
            prefixes. ``envelope`` and ``refusal`` are filled in only if the notification is about exactly one file.
        replaced: Whether the message is obsolete because an operator has replaced its payload with ``dlq replace``.
        was_waiting: Whether SQS moved the message while its handler was waiting.
    """

    delivery: Delivery
    source: str
    envelope: Envelope | None
    refusal: PermanentError | None
    dead_lettered: DeadLetterReason | None
    inbox_key: str | None = None
    row: InboxRow | None = None
    unrelated_row: InboxRow | None = None
    origin: Origin = "unsure"
    by_decoder: bool = False
    of_files: bool = False
    replaced: bool = False
    was_waiting: bool = False
    archived_at: float | None = None

    @property
    def id(self) -> str:
        """The message's SQS message ID in the dead-letter queue."""
        return self.delivery.sqs_message_id

    @property
    def source_queue(self) -> str | None:
        return source_queue_of(self.delivery)

    @property
    def event_id(self) -> str | None:
        return self.envelope.message_id if self.envelope else None

    @property
    def ids(self) -> set[str]:
        ids = {self.id, self.delivery.first_message_id}
        if self.envelope is not None:
            ids |= {self.envelope.message_id, self.envelope.idempotency_key}
        if self.dead_lettered is not None:
            ids.add(self.dead_lettered.original_message_id)
        return ids

    @property
    def reason(self) -> str:
        if self.dead_lettered is not None:
            return self.dead_lettered.error_code
        if self.was_waiting:
            return WAITING
        if self.row is not None and not _is_of_other_event(self.row, self):
            return COMPLETED if self.row.is_completed else self.row.failure.code
        if self.refusal is not None:
            return self.refusal.code
        is_invalid = self.envelope is None and not (self.by_decoder or self.of_files)
        return ErrorCode.INVALID_ENVELOPE if is_invalid else UNTRACED

    @property
    def error(self) -> str:
        if self.was_waiting:
            return WAITED_TOO_OFTEN
        if (
            self.row is not None
            and self.dead_lettered is None
            and self.reason == PAUSED
            and self.row.status is Status.PAUSED
        ):
            return (
                "the message reached its maximum receive count before the load finished; "
                f"a redrive resumes after item {self.row.position.items}"
            )
        if self.row is not None and self.row.display.code == self.reason:
            return redacted(self.row) or ""
        return "" if self.refusal is None else str(self.refusal)

    @property
    def is_conflict(self) -> bool:
        row = self.row
        return row is not None and self.envelope is not None and row.event_fingerprint != self.envelope.fingerprint

    @property
    def code_location(self) -> str | None:
        match = _CODE_LOCATION.fullmatch(self.error)
        return match["location"] if match else None

    @property
    def lacks_exception_text(self) -> bool:
        """Whether the error names only an exception's type and line. In a load, the item's number comes first."""
        return bool(self.code_location or (self.error.startswith("item") and _CODE_LOCATION.search(self.error)))

    @property
    def has_invalid_payload(self) -> bool:
        """Whether the handler raised `InvalidPayload`, or a subclass that has its own code.

        Of an application's errors, only those are recorded with their message instead of their type and line.
        """
        if self.reason == ErrorCode.INVALID_PAYLOAD:
            return True
        has_own_code = self.dead_lettered is not None and self.reason not in _LIBRARY_CODES
        return has_own_code and bool(self.error) and not _CODE_LOCATION.search(self.error)

    @property
    def cause(self) -> str:
        """A short hash of the reason and the error message, shared by all messages that failed in the same way."""
        text = self.error
        if self.code_location is None:
            text = without_values(text)
            text += "".join(_HTTP_STATUS.findall(self.error))  # in a load's error, which begins with the item's number
        return hashlib.sha256(f"{self.reason} {text}".encode(errors="replace")).hexdigest()[:8]

    @property
    def kind(self) -> tuple[str, str, str]:
        return self.reason, self.tenant_id, self.event_type

    @property
    def attempts(self) -> int | None:
        if self.dead_lettered is not None:
            return self.dead_lettered.attempts
        if self.row is None:
            return None
        return self.row.attempts_made

    @property
    def known_tenant(self) -> str | None:
        return self.envelope.tenant_id if self.envelope else self._attribute(ATTRIBUTE_TENANT_ID)

    @property
    def known_type(self) -> str | None:
        return self.envelope.event_type if self.envelope else self._attribute(ATTRIBUTE_EVENT_TYPE)

    @property
    def shown_version(self) -> int | None:
        return self.envelope.event_version if self.envelope and self.envelope.event_version != 1 else None

    @property
    def tenant_id(self) -> str:
        return self.known_tenant or "-"

    @property
    def event_type(self) -> str:
        return self.known_type or "-"

    @property
    def claim(self) -> Claim | UnverifiedClaim | None:
        payload = self.envelope.payload if self.envelope else None
        return None if payload is None or isinstance(payload, Inline) else payload

    @property
    def payload_bytes(self) -> int:
        return self.envelope.payload.content_length if self.envelope else 0

    @property
    def dead_lettered_at(self) -> float:
        """When the message entered the dead-letter queue. If SQS moved it, this can be when it was originally sent."""
        return self.delivery.sent_at

    @property
    def arrived_at(self) -> float:
        """The time that filters and lists use. For a message that SQS moved, it's the last attempt, if that is known.

        Deadlines need `dead_lettered_at` instead, because SQS can count a message's retention from that time.
        """
        row = self.row
        if row is None or row.sqs_message_id != self.id or row.can_be_rerun or row.has_replaced_payload:
            return self.dead_lettered_at  # the row's last change wasn't a failed attempt at this message
        return max(self.dead_lettered_at, row.updated_at)

    def is_recorded_in(self, row: InboxRow | None) -> bool:
        before_redrive = self.delivery.noted(ATTRIBUTE_REDRIVE).get(ORIGINAL_MESSAGE_ID)
        return row is not None and (row.sqs_message_id in self.ids or row.sqs_message_id == before_redrive)

    def expires_at(self, retention_seconds: float) -> float | None:
        """Return when the event was published, or else sent, plus a retention. SQS may delete it sooner."""
        if self.envelope is None:
            return None
        published = self.envelope.published_at
        return (self.delivery.sent_at if published is None else published.timestamp()) + retention_seconds

    def _attribute(self, name: str) -> str | None:
        attribute = self.delivery.attributes.get(name)
        value = attribute.value if attribute is not None else None
        return value if isinstance(value, str) and object_keys.is_name(value) else None


@dataclass(frozen=True, slots=True, kw_only=True)
class PayloadCheck:
    state: PayloadState
    last_modified: float | None = None
    expires_at: float | None = None

    def gone_at(self, retention_seconds: float) -> float | None:
        """Return when the payload expires, in epoch seconds, as reported by S3 or else estimated from its age."""
        if self.expires_at is not None:
            return self.expires_at
        return None if self.last_modified is None else self.last_modified + retention_seconds


class MessageInspector:
    def __init__(
        self,
        settings: ConsumerSettings,
        inbox: InboxReader,
        objects: ObjectStore,
        *,
        origins: Origins,
        runtime: Runtime,
        parallel: int = PARALLEL,
    ) -> None:
        """Create an inspector. With ``parallel=1``, it starts no threads."""
        self._settings = settings
        self._origins = origins
        self._runtime = runtime
        self._inbox = inbox
        self._objects = objects
        self._parallel = parallel
        self._waiting_ids: set[str] = set()
        self._waiting_ids_expire_at = -math.inf

    def read(self, deliveries: Sequence[Delivery], *, source: str) -> list[DeadLetteredMessage]:
        messages = [self._decode(delivery, source) for delivery in deliveries]
        messages = self._with_ids_of_files(messages)
        rows = self._inbox.rows([message.inbox_key for message in messages if message.inbox_key is not None])
        messages = [self._with_row(message, rows.get(message.inbox_key or "")) for message in messages]
        keys = {message.id: _replacement_records(message) for message in messages if message.is_conflict}
        records = self._inbox.rows([key for some in keys.values() for key in some]) if keys else {}
        replaced = {identity for identity, some in keys.items() if any(key in records for key in some)}
        return [replace(message, replaced=True) if message.id in replaced else message for message in messages]

    def _with_ids_of_files(self, messages: Sequence[DeadLetteredMessage]) -> list[DeadLetteredMessage]:
        """Take each uploaded file's event ID from its row, which has another if it predates ``once_per``."""
        events = {
            message.id: message.envelope
            for message in messages
            if message.envelope is not None and isinstance(message.envelope.payload, ComparedClaim)
        }
        files = read_files(self._settings.consumer, list(events.values()), self._inbox.rows) if events else []
        known = {identity: file.event for identity, file in zip(events, files, strict=True)}
        return [
            replace(message, envelope=event, inbox_key=self._inbox_key(event))
            if (event := known.get(message.id))
            else message
            for message in messages
        ]

    def check_payloads(self, messages: Sequence[DeadLetteredMessage]) -> list[PayloadCheck]:
        with ParallelCalls(self._parallel) as pool:
            return pool.start(self._check, messages, wait=True)()

    def _with_row(self, message: DeadLetteredMessage, row: InboxRow | None) -> DeadLetteredMessage:
        origin = self._origins.of(message.delivery, row)
        if origin == "unsure" and message.source_queue is not None and not message.is_recorded_in(row):
            message, row = replace(message, unrelated_row=row), None
        return replace(message, row=row, origin=origin, was_waiting=self._was_waiting(message, row))

    def _was_waiting(self, message: DeadLetteredMessage, row: InboxRow | None) -> bool:
        if message.dead_lettered is not None:
            return False
        if row is not None:
            return row.status is Status.WAITING and not _is_of_other_event(row, message)
        return message.by_decoder and message.id in self._ids_of_waiting_messages()

    def _ids_of_waiting_messages(self) -> set[str]:
        """Search the inbox for waiting messages. Without the consumer's decoder, their rows' keys are unknown."""
        if self._runtime.monotonic() >= self._waiting_ids_expire_at:
            with suppress(ReadRefused, Unavailable):  # the messages can still be listed and redriven, as `UNTRACED`
                rows = self._inbox.open_rows(self._settings.consumer, state="FAILED")
                self._waiting_ids = {row.sqs_message_id for row in rows if row.status is Status.WAITING}
            self._waiting_ids_expire_at = self._runtime.monotonic() + _WAITING_IDS_SECONDS
        return self._waiting_ids

    def _decode(self, delivery: Delivery, source: str) -> DeadLetteredMessage:
        message = DeadLetteredMessage(
            delivery=without_record(delivery),
            source=source,
            envelope=None,
            refusal=None,
            dead_lettered=dead_letter_reason(delivery),
        )
        if isinstance(delivery, UnreadableDelivery):
            return replace(message, refusal=Unreadable(str(delivery.error)))
        foreign = self._settings.foreign
        translate = None
        of_files = bool(self._settings.load_from) and files_in(delivery) is not None
        if foreign is not None and foreign.decode is not None and not of_files and for_decoder(delivery) is not None:
            message = replace(message, by_decoder=True)
            translate = recorded_translator(delivery)
            if translate is None:
                return message
        reading = read(delivery, self._settings, self._runtime, translate)
        envelope = reading.content
        inbox_key = None if envelope is None else self._inbox_key(envelope)
        refusal = without_frames(reading.error)
        return replace(message, envelope=envelope, refusal=refusal, inbox_key=inbox_key, of_files=of_files)

    def _inbox_key(self, envelope: Envelope) -> str:
        return tables.inbox_key(
            consumer=self._settings.consumer, tenant_id=envelope.tenant_id, idempotency_key=envelope.idempotency_key
        )

    def _check(self, message: DeadLetteredMessage) -> PayloadCheck:
        claim = message.claim
        if claim is None:
            return PayloadCheck(state="readable" if message.envelope else "-")
        if isinstance(message.refusal, UntrustedReference):
            return PayloadCheck(state="untrusted")
        for _ in range(_TRIES):
            try:
                stored = self._objects.head(
                    bucket=claim.bucket, key=claim.key, version_id=claim.version_id, etag=required_etag(claim)
                )
            except AccessDenied as error:
                needs_key = self._settings.payload_access != "none"
                return PayloadCheck(state="key unusable" if needs_key and key_fix(error) else "denied")
            except Unavailable:
                continue
            break
        else:
            return PayloadCheck(state="unknown")
        if stored is None:
            return PayloadCheck(state="missing")
        state: PayloadState = "readable"
        length, sha256 = _length_and_sha256(stored, claim)
        if length != claim.content_length:
            state = "size differs"
        elif (isinstance(claim, Claim) and sha256 not in {None, claim.sha256}) or (
            claim.bucket != self._settings.bucket and _is_unchanged_since_its_mismatch(message, stored)
        ):
            state = "hash differs"
        elif stored.is_archived and self._settings.payload_access != "none":
            state = "archived"
        return PayloadCheck(
            state=state,
            last_modified=stored.last_modified.timestamp() if stored.last_modified else None,
            expires_at=stored.expires_at.timestamp() if stored.expires_at else None,
        )


def without_frames(refusal: PermanentError | None) -> PermanentError | None:
    """Detach an error from its stack frames and causes, which refer to every body in the batch."""
    if refusal is not None:
        refusal.__traceback__ = None
        refusal.__cause__ = None
        refusal.__context__ = None
    return refusal


def _is_of_other_event(row: InboxRow, message: DeadLetteredMessage) -> bool:
    """Return whether a row only shares its key with a message, and so can't say why the message failed."""
    if message.envelope is None or message.replaced or row.sqs_message_id in message.ids:
        return False
    # A pinned file's key already identifies its content, even if `once_per` has rewritten the row's fingerprint.
    return message.envelope.fingerprint not in {row.event_fingerprint, PINNED_FINGERPRINT}


def _replacement_records(message: DeadLetteredMessage) -> list[str]:
    if message.row is None or message.envelope is None:
        return []
    if isinstance(message.envelope.payload, ComparedClaim):
        return KnownFile(message.envelope, message.row).replacement_records()
    return [replaced_key(message.row.key, message.envelope.fingerprint)]


def _length_and_sha256(stored: StoredObject, claim: Claim | UnverifiedClaim) -> tuple[int, str | None]:
    if isinstance(claim, Claim) and holds_compressed(stored, claim.content_length):
        return payload_length(stored), payload_sha256(stored)
    if is_senders_gzip(stored, claim):
        return claim.content_length, None
    return stored.content_length, stored.sha256


def _is_unchanged_since_its_mismatch(message: DeadLetteredMessage, stored: StoredObject) -> bool:
    """Return whether the consumer reported a checksum mismatch, and the object hasn't been written since.

    An object that this library didn't write may have no stored SHA-256. The consumer's report is then the only evidence
    that the object is corrupt.
    """
    if message.reason != ErrorCode.CHECKSUM_MISMATCH or stored.sha256 is not None:
        return False
    if message.row is None or stored.last_modified is None:
        return False
    return stored.last_modified.timestamp() <= message.row.updated_at


def without_values(error: str) -> str:
    """Mask the parts of an error message that vary between events, so that errors with one cause are equal."""
    return _VALUE.sub("*", re.sub(r"^message .*?: ", "", error))


def redacted(row: InboxRow) -> str | None:
    text = row.display.text
    if text is None:
        return None
    if row.payload_key:
        text = text.replace(row.payload_key, f"key {object_keys.key_hash(row.payload_key)}")
    return _PAYLOAD_KEY.sub("(key)", _URL.sub("(URL)", text))
