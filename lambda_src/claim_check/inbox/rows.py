"""The inbox row: how it's stored, and what it means.

Every release reads the same stored fields, so several of them have more than one meaning. For example, a paused load is
stored as ``FAILED``, and a skipped event as ``COMPLETED``. `InboxRow` decodes them. Code outside this package reads its
properties, starting with `InboxRow.status`, and a test keeps that code away from the raw fields.

See docs/internals/protocol.md#the-inbox-row.
"""

import re
from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import Final, NamedTuple

from claim_check.errors import WAITING, ErrorCode, UnsupportedVersion
from claim_check.inbox.kept_messages import KEPT_MESSAGE_BYTES, KeptMessage, encode_copy, is_copy
from claim_check.messages.delivery import Delivery
from claim_check.messages.dropped_files import FILE_ID_PREFIX
from claim_check.messages.envelope import Envelope
from claim_check.messages.payload_kinds import Inline
from claim_check.spec import tables
from claim_check.spec.limits import KIB
from claim_check.spec.tables import InboxState, unknown_state

UNFINISHED: Final[tuple[InboxState, ...]] = ("IN_PROGRESS", "FAILED", "DEAD_LETTERING")
"""States in which the consumer still has work to do."""

# The values of ``last_code`` that aren't errors. `Status` says what they mean.
PAUSED: Final = "Paused"
RERUN: Final = "Rerun"
SKIPPED: Final = "Skipped"
ERASED: Final = "Erased"
DELETED: Final = "Deleted"
WITHDRAWN: Final = "Withdrawn"

STATUS_CODES: Final = (PAUSED, RERUN, DELETED)
"""The codes that give a failed or dead-lettered row a status that no error causes, so a handler can't use them."""

REOPENED: Final = "reopened by an operator; its message was not received yet"
REOPENED_AFTER_SKIP: Final = f"skipped, and then {REOPENED}"
"""The ``last_message`` of a reopened row, so that repeating the command still shows that the event was skipped."""

WAITED_TOO_OFTEN: Final = (
    "the handler was still waiting when the message reached its maximum receive count. Fix: check what it's waiting "
    "for, and then redrive it; to wait longer, pass more seconds to RetryLater"
)

NEVER_CLOSED: Final = "an earlier attempt was never closed"
NEVER_CLOSED_AND_TIME_OVER: Final = f"{NEVER_CLOSED}, and retry_for is over"
"""The texts for recording a crash. See `InboxRow.began_after_retry_time`."""

REPLACING: Final = "replacing-"
"""Prefix of a row's ``owner`` after its payload is replaced, until the new message is received. See `replaced_key`."""

NEVER: Final = 32_503_680_000
"""The ``ttl`` of a row that never expires: the year 3000. Later transitions keep it."""


POSITION_MARK: Final = "@"
DIGEST_MARK: Final = "~"
"""The fingerprint of a partly loaded event ends with ``~digest@loops/items``, or with just ``@loops/items``.

A separate attribute would need a second reader, and a change to the policies that list readable attributes.
"""


class Status(Enum):
    """What has become of a row's event."""

    RUNNING = auto()
    """An attempt has taken the lease, and hasn't ended. It may have crashed: see `InboxRow.is_overdue`."""

    FAILED = auto()
    """The last attempt failed, and the message will be retried."""

    WAITING = auto()
    """The handler has asked to wait. Nothing failed."""

    PAUSED = auto()
    """A load stopped after a commit, and the next delivery resumes it. Nothing failed."""

    REOPENED = auto()
    """An operator has asked for a rerun, whose message hasn't been received yet."""

    DEAD_LETTERING = auto()
    """The consumer has given up, but the message's copy may not be in the DLQ yet."""

    DEAD_LETTERED = auto()
    """The message's copy was sent to the DLQ."""

    DELETED = auto()
    """An operator has deleted the dead-lettered message. The event is processed if it's published again."""

    PROCESSED = auto()
    """The handler's writes are committed."""

    SKIPPED = auto()
    """An operator has completed the event without running the handler."""

    ERASED = auto()
    """The row is completed, and holds none of its event's data. A marker has this status too."""

    WITHDRAWN = auto()
    """The consumer rejected a message at first, but has since decided to try it again. Such a row isn't an event."""

    UNKNOWN = auto()
    """A later release wrote the row, or it's damaged. See `InboxRow.version_error`."""


_STATUS_OF_STATE: Final = {
    "IN_PROGRESS": Status.RUNNING,
    "FAILED": Status.FAILED,
    "DEAD_LETTERING": Status.DEAD_LETTERING,
    "DEAD_LETTERED": Status.DEAD_LETTERED,
    "COMPLETED": Status.PROCESSED,
}
_STATUS_OF_CODE: Final[dict[tuple[str, str | None], Status]] = {
    ("FAILED", WAITING): Status.WAITING,
    ("FAILED", PAUSED): Status.PAUSED,
    ("FAILED", RERUN): Status.REOPENED,
    ("DEAD_LETTERED", DELETED): Status.DELETED,
    ("COMPLETED", SKIPPED): Status.SKIPPED,
    ("COMPLETED", ERASED): Status.ERASED,
    ("COMPLETED", WITHDRAWN): Status.WITHDRAWN,
}
"""A handler's error can have any code, so a code is a status only together with its state."""


class Failure(NamedTuple):
    """Why an attempt didn't complete its event: an error code, and the error's text."""

    code: str
    text: str


class Display(NamedTuple):
    """The words that describe a row in reports and logs. Base no decision on them.

    Attributes:
        state: The stored state, which JSON reports and ``--state`` use.
        label: The state for tables, which can also be ``SKIPPED``, ``REPLACED``, or ``PAUSED``.
        code: The last error's code, or a word such as ``Skipped``.
        text: The last error's text, or an operator's note.
    """

    state: str
    label: str
    code: str | None
    text: str | None


class Position(NamedTuple):
    """The committed progress of a handler's resumable loads. One handler can run several loads in turn.

    Attributes:
        loops: The number of loads that have begun. Each load is one loop over a sequence of items.
        items: The number of committed items, across all those loads.
        digest: Identifies the committed items. See `claim_check.spec.stored_formats.is_of_load`.
    """

    loops: int = 0
    items: int = 0
    digest: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class InboxRow:
    """The inbox's record of one event. Times are in seconds since the epoch.

    Two other kinds of row share the table, and its transitions:

    - A *rejection* records a rejected message, such as a malformed one, under its SQS message ID. If the message stays
      in a FIFO queue and holds up its message group, the row is a *blocking rejection*.
    - A *marker* records that a payload was replaced. A *link* is a marker whose ``message_id`` is another event's ID.

    Attributes:
        state: One of five states. `status` refines it.
        fingerprint: `Envelope.fingerprint`, which tells a duplicate from a conflict, followed by a load's `position`.
            A blocking rejection has the hash of the idempotency key, if that's known. A marker has the replaced
            payload's fingerprint, and a link has `REPLACING`.
        owner: The random token of the attempt or operator that took the row, followed by a load's position, as in
            ``<token>/1/500``. It's prefixed with `REPLACING` after a payload is replaced. A marker has only that
            prefix, and a blocking rejection has ``rejected``.
        attempts_spent: In a dead-lettered row, the attempts that were made. During a load, the message's receive count
            at the last commit, so that earlier receives don't lengthen the backoff.
        last_code: The code of the last error, or of a `status`, with its text in ``last_message``.
        message: See `kept_message`.
        first_seen_at: When the event first passed the gate, or a blocking rejection's message was sent. With
            ``retry_for`` or a webhook's retry schedule, when the current series of failures began.
    """

    key: str
    state: InboxState
    consumer: str
    sqs_message_id: str
    fingerprint: str = ""
    owner: str = ""
    lease_until: float = 0.0
    attempts: int = 0
    attempts_spent: int = 0
    redriven: int = 0
    last_code: str | None = None
    last_message: str | None = None
    tenant_id: str | None = None
    event_type: str | None = None
    message_id: str | None = None
    correlation_id: str | None = None
    payload_bucket: str | None = None
    payload_key: str | None = None
    payload_version: str | None = None
    payload_bytes: int | None = None
    message: str | None = None
    group_id: str | None = None
    first_seen_at: float = 0.0
    updated_at: float = 0.0
    ttl: int = 0

    # --- What has become of the event -------------------------------------------------------------------------------

    @property
    def status(self) -> Status:
        """What has become of the event."""
        return _STATUS_OF_CODE.get((self.state, self.last_code)) or _STATUS_OF_STATE.get(self.state, Status.UNKNOWN)

    @property
    def is_completed(self) -> bool:
        """Whether the event is processed, skipped, erased, or withdrawn, so that its messages are duplicates."""
        return self.state == "COMPLETED"

    @property
    def is_skipped_or_erased(self) -> bool:
        """Whether an operator completed the event, by skipping or erasing it."""
        return self.status in {Status.SKIPPED, Status.ERASED}

    @property
    def awaits_retry(self) -> bool:
        """Whether the event is failed, waiting, paused, or reopened, so that any delivery may take the lease."""
        return self.state == "FAILED"

    @property
    def is_unfinished(self) -> bool:
        """Whether the consumer still has work to do: it's running or dead-lettering the event, or awaits a retry."""
        return self.state in UNFINISHED

    @property
    def was_dead_lettered(self) -> bool:
        """Whether the message reached the DLQ, even if an operator has since deleted or replaced it."""
        return self.state == "DEAD_LETTERED"

    @property
    def is_dead_letter(self) -> bool:
        """Whether the consumer has given up on an event, and no operator has deleted or replaced its message since."""
        has_given_up = self.status in {Status.DEAD_LETTERING, Status.DEAD_LETTERED}
        return has_given_up and not self.awaits_replacement and not self.is_rejection

    @property
    def is_settled(self) -> bool:
        """Whether the event is completed or dead-lettered. A withdrawn rejection is neither."""
        return (self.is_completed or self.was_dead_lettered) and self.status is not Status.WITHDRAWN

    @property
    def is_abandoned_load(self) -> bool:
        """Whether an operator has deleted the message of a partly committed load, and so may have undone its writes."""
        return self.status is Status.DELETED and self.position.loops > 0

    @property
    def has_replaced_payload(self) -> bool:
        """Whether the payload was replaced, and no attempt or operator has taken the row since."""
        return self.owner.startswith(REPLACING)

    @property
    def awaits_replacement(self) -> bool:
        """Whether ``dlq replace`` has given the event a new payload, whose message hasn't arrived.

        The command updates the row before it sends the message. If the send failed, no message is on its way.
        """
        return self.was_dead_lettered and self.has_replaced_payload

    @property
    def can_be_rerun(self) -> bool:
        """Whether the row is completed, or was reopened for a rerun whose message hasn't arrived yet."""
        return self.is_completed or self.status is Status.REOPENED

    @property
    def was_skipped(self) -> bool:
        """Whether an operator skipped the event, even if it has since been reopened. See `can_be_rerun`."""
        return self.status is Status.SKIPPED or (self.last_code == RERUN and self.last_message == REOPENED_AFTER_SKIP)

    @property
    def version_error(self) -> UnsupportedVersion | None:
        """The error to report if this version doesn't know the row's state or format."""
        return unknown_state("inbox", self.state) if self.status is Status.UNKNOWN else None

    def is_overdue(self, now: float) -> bool:
        """Whether a lease expired before its work was done."""
        return self.status in {Status.RUNNING, Status.DEAD_LETTERING} and self.lease_until <= now

    def is_stuck(self, now: float, *, after_seconds: float) -> bool:
        """Whether an unfinished row's lease expired, or its last attempt failed, more than ``after_seconds`` ago."""
        idle_since = self.updated_at if self.awaits_retry else self.lease_until
        return self.is_unfinished and now - idle_since > after_seconds

    # --- Its attempts -----------------------------------------------------------------------------------------------

    @property
    def attempts_made(self) -> int:
        """The number of attempts to report. Unlike ``attempts``, it isn't reset when the event is dead-lettered."""
        return self.attempts or self.attempts_spent

    @property
    def last_error(self) -> Failure | None:
        """The last recorded reason why the event is unfinished, which includes a wait, a pause, and a rerun.

        It remains while the next attempt runs. A commit clears it, and so does an operator's skip or erasure.
        """
        if self.last_code is None or self.is_completed:
            return None
        return Failure(self.last_code, self.last_message or "")

    @property
    def last_outcome(self) -> Status | None:
        """The kind of `last_error`: ``FAILED``, ``WAITING``, ``PAUSED``, or ``REOPENED``, or None if there's none."""
        return _STATUS_OF_CODE.get(("FAILED", self.last_code), Status.FAILED) if self.last_error else None

    @property
    def failure(self) -> Failure:
        """Why the latest attempt didn't complete the event. One that is still running counts as a crash."""
        if self.status is Status.RUNNING or self.last_code is None:
            return Failure(ErrorCode.HANDLER_CRASHED, "an attempt never finished: the process died or ran out of time")
        return Failure(self.last_code, self.last_message or "")

    @property
    def failing_since(self) -> float | None:
        """When the last series of failures began, or None if nothing has failed since the last commit."""
        return None if self.last_outcome in {None, Status.PAUSED} else self.first_seen_at

    @property
    def began_after_retry_time(self) -> bool:
        """Whether ``retry_for`` had run out when the last crash was recorded, and so before the next attempt."""
        return self.last_message == NEVER_CLOSED_AND_TIME_OVER

    @property
    def receives_at_last_commit(self) -> int:
        """The message's receive count when its load last committed a batch, or 0 if there's no load."""
        return self.attempts_spent if self.position.loops else 0

    @property
    def token(self) -> str:
        """An opaque value that changes whenever an attempt or an operator takes the row, and with each batch."""
        return self.owner

    @property
    def display(self) -> Display:
        """The words to show for the row."""
        label = self.status.name if self.status in {Status.SKIPPED, Status.PAUSED} else self.state
        return Display(self.state, "REPLACED" if self.awaits_replacement else label, self.last_code, self.last_message)

    @property
    def operator_decision(self) -> str | None:
        """The word to show if an operator has decided the event: ``SKIPPED``, ``ERASED``, or ``DELETED``."""
        return self.status.name if self.is_skipped_or_erased or self.status is Status.DELETED else None

    # --- What the row is about --------------------------------------------------------------------------------------

    @property
    def is_rejection(self) -> bool:
        """Whether the row is keyed by the SQS message ID of a rejected message, rather than by an event."""
        return self.key in tables.dead_letter_keys(self.sqs_message_id)

    @property
    def is_marker(self) -> bool:
        """Whether the row records a replaced payload (see `replaced_key`) or is a link (see `linked_id`)."""
        return self.is_completed and self.owner == REPLACING

    @property
    def linked_id(self) -> str | None:
        """The event ID that the row links to, or None if the row isn't a link.

        Turning on ``once_per`` changes the event IDs of uploaded files. For a file that was received earlier, a link
        leads from the new ID to the original ID.
        """
        return self.message_id if self.is_marker else None

    @property
    def is_of_file(self) -> bool:
        """Whether the event came from a file upload to a watched S3 prefix."""
        return re.fullmatch(f"{FILE_ID_PREFIX}[0-9a-f]{{32}}", self.message_id or "") is not None

    @property
    def event_key(self) -> str:
        """The inbox key of the event that the row is about. A rejection that names no event gives its own key."""
        if self.is_rejection and self.tenant_id and self.fingerprint:
            return tables.inbox_key_of_hash(consumer=self.consumer, tenant_id=self.tenant_id, id_hash=self.fingerprint)
        return self.key

    @property
    def event_fingerprint(self) -> str:
        """The event's `Envelope.fingerprint`, without a load's position."""
        return self.fingerprint.partition(POSITION_MARK)[0].partition(DIGEST_MARK)[0]

    @property
    def position(self) -> Position:
        """The committed progress of the event's loads. The handler's completion clears it, but a skip doesn't."""
        before, _, position = self.fingerprint.partition(POSITION_MARK)
        if not position:
            return Position()
        loops, _, items = position.partition("/")
        return Position(int(loops), int(items), before.partition(DIGEST_MARK)[2])

    def fingerprint_at(self, position: Position) -> str:
        """Return the ``fingerprint`` that records a load's ``position``."""
        digest = f"{DIGEST_MARK}{position.digest}" if position.digest else ""
        return f"{self.event_fingerprint}{digest}{POSITION_MARK}{position.loops}/{position.items}"

    @property
    def kept_message(self) -> KeptMessage:
        """What the row holds of its SQS message."""
        header = {
            "messageId": self.message_id,
            "idempotencyKey": self.message_id,
            "eventType": self.event_type,
            "tenantId": self.tenant_id,
            "correlationId": self.correlation_id,
        }
        claim = {
            "bucket": self.payload_bucket,
            "key": self.payload_key,
            "versionId": self.payload_version,
            "contentLength": self.payload_bytes,
            "sha256": self.fingerprint.partition(":")[0],
        }
        return KeptMessage(self.message, header, claim, self._why_no_message)

    def _why_no_message(self) -> str:
        """Infer why the row holds no message. The text may list several possible causes."""
        too_long = f"its message has more than {KEPT_MESSAGE_BYTES // KIB} KiB"
        if self.is_dead_letter:
            return "its consumer had keep_messages=False, or a version before 0.7"
        if self.fingerprint.startswith("unverified-"):
            return "its payload was not verified"
        if self.payload_key is None and (self.payload_bytes or 0) > KEPT_MESSAGE_BYTES:
            return too_long
        if self.status is Status.SKIPPED:
            return "it was skipped, and no consumer has kept its message since"
        return f"its consumer had keep_messages=False or version 0.1, or {too_long}"

    # --- Changed copies, which aren't stored ------------------------------------------------------------------------

    def with_claim_of(self, envelope: Envelope) -> InboxRow:
        """Return the row with the payload location of ``envelope``."""
        claim = envelope.payload
        if isinstance(claim, Inline):
            return replace(self, payload_bucket=None, payload_key=None, payload_version=None)
        return replace(self, payload_bucket=claim.bucket, payload_key=claim.key, payload_version=claim.version_id)

    def with_copy(self, envelope: Envelope | None, delivery: Delivery) -> InboxRow:
        """Return the row with a copy of a whole message."""
        return replace(self, message=encode_copy(envelope, delivery))

    def without_copy(self) -> InboxRow:
        """Return the row without its copy of the message."""
        return replace(self, message=None) if is_copy(self.message) else self

    def released(self) -> InboxRow:
        """Return a leased row in the state that `Inbox.fail` has left it in, for a further transition."""
        return replace(self, state="FAILED")


def replaced_key(row_key: str, fingerprint: str) -> str:
    """Return the key of the marker row that records the replacement of the payload with this ``fingerprint``.

    The marker exists only if the payload was replaced. Its key uses only the part of ``fingerprint`` that identifies
    the content, so a caller that knows only the payload's object key can still find the marker.
    """
    consumer, tenant_id, _ = row_key.split("#")
    content = fingerprint.partition(":")[0]
    return tables.inbox_key(consumer=consumer, tenant_id=tenant_id, idempotency_key=f"{row_key}\0{content}")


def storable_text(text: object) -> str:
    """Return an error's text for ``last_message``. No database accepts lone surrogates, and PostgreSQL rejects NUL."""
    return str(text).replace("\0", r"\x00").encode(errors="replace").decode()
