"""A dead-lettered message, and what can be said about it. `inspector` creates them."""

import hashlib
import re
from dataclasses import dataclass
from typing import Final

from claim_check.dead_letters.messages import DeadLetterReason
from claim_check.errors import WAITING, ErrorCode, PermanentError
from claim_check.inbox import InboxRow, Status
from claim_check.inbox.rows import PAUSED, WAITED_TOO_OFTEN
from claim_check.messages.delivery import Delivery
from claim_check.messages.envelope import PINNED_FINGERPRINT, Envelope
from claim_check.messages.payload_kinds import Claim, Inline, UnverifiedClaim
from claim_check.spec import object_keys
from claim_check.spec.wire_format import (
    ATTRIBUTE_EVENT_TYPE,
    ATTRIBUTE_REDRIVE,
    ATTRIBUTE_TENANT_ID,
    ORIGINAL_MESSAGE_ID,
)
from claim_check_ops.operations.events.malformed import UnverifiedIds
from claim_check_ops.operations.events.redaction import redacted, without_values
from claim_check_ops.operations.events.source_queues import Origin, source_queue_of

UNTRACED: Final = "Untraced"
"""The reason shown for a message that SQS moved and that no inbox row describes, so its handler never started."""

COMPLETED: Final = "Completed"
"""The reason shown for a message whose event is completed, but which SQS moved before it could be deleted."""


_LIBRARY_CODES: Final = frozenset(
    {WAITING, PAUSED, *(code for name, code in vars(ErrorCode).items() if name.isupper())}
)


_CODE_LOCATION: Final = re.compile(r"\S+ at (?P<location>.+?:\d+)(, .+)?")
"""Matches the text that the consumer records for a handler's exception: its type, file, and line."""

_HTTP_STATUS: Final = re.compile(r"(?<=\d), HTTP \d+$")


class Unreadable(PermanentError):
    """An archived message cannot be read."""

    code = "Unreadable"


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
        unverified: The IDs in the body of a message that has no ``envelope``. They select nothing to change.
        is_meant_as_envelope: Whether a message that has no ``envelope`` looks like a faulty one, not another format.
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
    unverified: UnverifiedIds | None = None
    is_meant_as_envelope: bool = False

    # --- Which message it is ------------------------------------------------------------------------------------------

    @property
    def id(self) -> str:
        """The message's SQS message ID in the dead-letter queue."""
        return self.delivery.sqs_message_id

    @property
    def event_id(self) -> str | None:
        return self.envelope.message_id if self.envelope else None

    @property
    def ids(self) -> set[str]:
        """The IDs by which ``--id`` selects the message, also for the commands that change or delete it."""
        ids = {self.id, self.delivery.first_message_id}
        if self.envelope is not None:
            ids |= {self.envelope.message_id, self.envelope.idempotency_key}
        if self.dead_lettered is not None:
            ids.add(self.dead_lettered.original_message_id)
        return ids

    @property
    def correlation_id(self) -> str | None:
        return self.envelope.correlation_id if self.envelope else None

    @property
    def fifo_group(self) -> str | None:
        return self.delivery.group_id if self.delivery.sequence_number else None

    @property
    def source_queue(self) -> str | None:
        return source_queue_of(self.delivery)

    @property
    def known_tenant(self) -> str | None:
        return self.envelope.tenant_id if self.envelope else self._attribute(ATTRIBUTE_TENANT_ID)

    @property
    def shown_id(self) -> str | None:
        return (self.unverified or UnverifiedIds()).shown_id(self.event_id)

    @property
    def shown_tenant(self) -> str | None:
        return (self.unverified or UnverifiedIds()).shown_tenant(self.known_tenant)

    @property
    def known_type(self) -> str | None:
        return self.envelope.event_type if self.envelope else self._attribute(ATTRIBUTE_EVENT_TYPE)

    @property
    def tenant_id(self) -> str:
        return self.known_tenant or "-"

    @property
    def event_type(self) -> str:
        return self.known_type or "-"

    @property
    def shown_version(self) -> int | None:
        return self.envelope.event_version if self.envelope and self.envelope.event_version != 1 else None

    @property
    def claim(self) -> Claim | UnverifiedClaim | None:
        payload = self.envelope.payload if self.envelope else None
        return None if payload is None or isinstance(payload, Inline) else payload

    @property
    def payload_bytes(self) -> int:
        return self.envelope.payload.content_length if self.envelope else 0

    def _attribute(self, name: str) -> str | None:
        attribute = self.delivery.attributes.get(name)
        value = attribute.value if attribute is not None else None
        return value if isinstance(value, str) and object_keys.is_name(value) else None

    # --- Why it failed ------------------------------------------------------------------------------------------------

    @property
    def reason(self) -> str:
        """The error code, from the best witness: the consumer's note on the message, its row, or decoding it now."""
        if self.dead_lettered is not None:
            return self.dead_lettered.error_code
        if self.was_waiting:
            return WAITING
        if self.row is not None and not self.only_shares_key_with(self.row):
            return COMPLETED if self.row.is_completed else self.row.failure.code
        if self.refusal is not None:
            return self.refusal.code
        is_invalid = self.envelope is None and not (self.by_decoder or self.of_files)
        return ErrorCode.INVALID_ENVELOPE if is_invalid else UNTRACED

    @property
    def error(self) -> str:
        """The text that goes with `reason`. It may be empty."""
        if self.was_waiting:
            return WAITED_TOO_OFTEN
        row = self.row
        if row is not None and row.status is Status.PAUSED and self.dead_lettered is None and self.reason == PAUSED:
            return (
                "the message reached its maximum receive count before the load finished; "
                f"a redrive resumes after item {row.position.items}"
            )
        if row is not None and row.display.code == self.reason:
            return redacted(row) or ""
        return "" if self.refusal is None else str(self.refusal)

    @property
    def attempts(self) -> int | None:
        if self.dead_lettered is not None:
            return self.dead_lettered.attempts
        if self.row is None:
            return None
        return self.row.attempts_made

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

    # --- How it relates to an inbox row -------------------------------------------------------------------------------

    @property
    def is_conflict(self) -> bool:
        """Whether the inbox knows the event's ID with other content."""
        row = self.row
        return row is not None and self.envelope is not None and row.event_fingerprint != self.envelope.fingerprint

    @property
    def other_event(self) -> InboxRow | None:
        """The message's row, if that is about an earlier event with the same ID."""
        return self.row if self.row is not None and self.only_shares_key_with(self.row) else None

    def is_recorded_in(self, row: InboxRow | None) -> bool:
        """Return whether a row was written for this message, under its current SQS message ID or an earlier one."""
        before_redrive = self.delivery.noted(ATTRIBUTE_REDRIVE).get(ORIGINAL_MESSAGE_ID)
        return row is not None and (row.sqs_message_id in self.ids or row.sqs_message_id == before_redrive)

    def only_shares_key_with(self, row: InboxRow) -> bool:
        """Return whether a row is about another event with the same key, and so can't say why this message failed."""
        if self.envelope is None or self.replaced or row.sqs_message_id in self.ids:
            return False
        # A pinned file's key already identifies its content, even if `once_per` has rewritten the row's fingerprint.
        return self.envelope.fingerprint not in {row.event_fingerprint, PINNED_FINGERPRINT}

    # --- When it arrived, and when it expires -------------------------------------------------------------------------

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

    def expires_at(self, retention_seconds: float) -> float | None:
        """Return when the event was published, or else sent, plus a retention. SQS may delete it sooner."""
        if self.envelope is None:
            return None
        published = self.envelope.published_at
        return (self.delivery.sent_at if published is None else published.timestamp()) + retention_seconds
