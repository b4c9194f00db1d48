"""The inbox: which worker may handle a message, and the record of the result.

`may_take` and `judge` are the gate's rule, pure. `Inbox` applies it through conditional writes of an `InboxTable`.
Every write after the gate is guarded by the owner's token (fencing): a worker that lost its lease changes nothing.
"""

from __future__ import annotations

import dataclasses
import json
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from enum import Enum, auto
from typing import TYPE_CHECKING, Any, Final, Protocol

from claim_check import tables
from claim_check.envelope import Inline, dump, encode, from_document, to_document
from claim_check.errors import ConsumeError, ErrorCode, LostLease, Unavailable
from claim_check.limits import DEFAULT_MAX_ATTEMPTS, KIB
from claim_check.runtime import Runtime
from claim_check.tables import InboxState

if TYPE_CHECKING:
    from claim_check.delivery import Delivery
    from claim_check.envelope import Envelope
    from claim_check.runtime import Deadline


RERUN: Final = "Rerun"
"""Code of a row that was reopened, until its message is received."""

KEPT_MESSAGE_BYTES: Final = 2 * KIB
"""Longest message that a completed row keeps: each KiB costs two write units."""


@dataclass(frozen=True, slots=True, kw_only=True)
class InboxRow:
    """The inbox's record of one identity (or of one dead-lettered message without one).

    Times are epoch seconds.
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


@dataclass(frozen=True, slots=True)
class Taken:
    """The gate took the row.

    Attributes:
        interrupted: Whether it was in progress before: an earlier attempt was never closed.
    """

    row: InboxRow
    interrupted: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Guard:
    """The row must still be as it was seen: who owns it, in which state, with which lease."""

    owner: str
    state: InboxState
    lease_until: float | None = None


@dataclass(frozen=True, slots=True)
class Refused:
    """A conditional write was refused; `row` is the present row, or None if there is none."""

    row: InboxRow | None


@dataclass(frozen=True, slots=True)
class WriteRefused:
    """The transaction was refused by a condition of the handler's own write number `index` (from 0)."""

    index: int


class HandlerTransaction(Protocol):
    """What a handler writes with. Its other members are those of its store."""

    def end(self) -> Any:  # noqa: ANN401 - what `InboxTable.complete` of the same store takes
        """The writes, once the handler has returned; later ones raise, since they would be lost."""

    def refusal(self, index: int) -> ConsumeError:
        """What the refusal of write number ``index`` means."""


class InboxTable(Protocol):
    """Conditional writes of inbox rows. Every one is a single request; none is applied in part.

    All raise `Unavailable` for throttles, conflicts, 5xx and lost answers: it is then unknown whether the write took
    effect, and repeating it is safe.
    """

    def transaction(
        self, deadline: Deadline, end_reading: Callable[[], None]
    ) -> AbstractContextManager[HandlerTransaction]:
        """The transaction of one handler; what `complete` did not commit is undone when the block ends.

        Args:
            deadline: Writes after it are refused.
            end_reading: Verifies the payload. Called before anything is locked, so that no lock lasts for a download.
        """

    def take(self, wanted: InboxRow, *, now: float, max_attempts: int) -> Taken | Refused:
        """The gate's one conditional update: write ``wanted`` if `claim_check.consume.inbox.may_take` allows it.

        Attempts and the time of first sight carry over from the present row; one attempt is added.

        Raises:
            InvalidEnvelope: The table does not take such a row.
        """

    def replace(self, row: InboxRow, *, guard: Guard | None) -> Refused | None:
        """Write ``row`` if the present one matches the guard (None: if there is no row). None on success."""

    def complete(
        self,
        row: InboxRow,
        *,
        guard: Guard,
        writes: Any,  # noqa: ANN401 - what the `HandlerTransaction` of the same store has returned
        token: str,
    ) -> Refused | WriteRefused | None:
        """Write ``row`` under the guard and apply the handler's writes in one transaction. None on success.

        Args:
            row: The completed row.
            guard: What the present row must match.
            writes: What the handler's transaction has returned at its end.
            token: Makes a repeated request the same request, up to 36 characters.

        Raises:
            CommitFailed: Refused for a reason that repeating cannot fix (validation, access).
        """


class InboxReader(Protocol):
    """Reads inbox rows for operators and for reconciliations. Only `completed_rows` scans the table.

    All raise `ReadRefused` where the table refuses, and `Unavailable` for throttles, 5xx and lost answers.
    """

    def rows(self, keys: Sequence[str]) -> Mapping[str, InboxRow]:
        """Rows by their keys, in any number; missing rows are left out."""

    def open_rows(self, consumer: str, *, state: InboxState | None = None) -> Iterator[InboxRow]:
        """Rows of a consumer that are not completed, oldest change first within each shard; lazily, page by page.

        The first attempts of a busy process can be missing until they fail, or their leases are extended.
        """

    def completed_rows(self, consumer: str, *, after: float, before: float) -> Iterator[InboxRow]:
        """Rows of a consumer that were completed between two times, in no order; lazily. Reads the whole table."""


class InboxStore(InboxTable, InboxReader, Protocol):
    """Inbox rows in one database, for consumers and operators."""

    def delete(self, key: str) -> None:
        """Delete a row, such as that of a test event."""

    def tenant_rows(self, tenant_id: str) -> Iterator[InboxRow]:
        """All rows of a tenant, in no order; lazily. DynamoDB reads the whole table."""

    def consumers(self, *, rows: int) -> set[str]:
        """Names of the consumers in a sample of so many rows."""


UNLIMITED_ATTEMPTS: Final = 1_000_000_000


class Verdict(Enum):
    """What to do about a row that the gate did not take."""

    DONE = auto()
    """This attempt has completed it, but the response to the commit was lost."""

    DUPLICATE = auto()
    """It is completed: acknowledge."""

    CONFLICT = auto()
    """The same identity with other content."""

    WAIT = auto()
    """Another worker has the lease: return the message to the queue."""

    DEAD_LETTERED = auto()
    """This message was dead-lettered: acknowledge."""

    FINISH_DEAD_LETTERING = auto()
    """The dead-lettering of this message was started, but not finished."""

    EXHAUSTED = auto()
    """Its attempts are used up: dead-letter it with the last reason."""


def may_take(  # noqa: PLR0911 - one arrow of the protocol each
    row: InboxRow | None, wanted: InboxRow, *, now: float, max_attempts: int
) -> bool:
    """Whether the gate takes a row: absent, failed, lease ended, or dead-lettered before a redrive.

    `claim_check.aws.inbox_table` has the same rule as a condition expression. Contract tests compare the two.
    """
    if row is None:
        return True
    if row.fingerprint != wanted.fingerprint or row.attempts >= max_attempts:
        return False
    another_message = row.sqs_message_id != wanted.sqs_message_id
    lease_ended = row.lease_until <= now
    match row.state:
        case "FAILED":
            return True
        case "IN_PROGRESS":
            return lease_ended
        case "DEAD_LETTERED":
            return another_message
        case "DEAD_LETTERING":  # SQS's own moves and redrives may come before an unfinished dead-lettering ends
            return another_message and lease_ended
        case "COMPLETED":
            return False


def taken(wanted: InboxRow, before: InboxRow | None) -> Taken:
    """What the gate makes of a row: one attempt more, the history of the present row kept.

    A row that was redriven once stays marked, whatever takes it later.
    """
    if before is None:
        return Taken(dataclasses.replace(wanted, attempts=1), interrupted=False)
    row = dataclasses.replace(
        wanted,
        attempts=before.attempts + 1,
        attempts_spent=before.attempts_spent,
        redriven=wanted.redriven or before.redriven,
        last_code=before.last_code,
        last_message=before.last_message,
        first_seen_at=before.first_seen_at,
    )
    return Taken(row, interrupted=before.state == "IN_PROGRESS")


def judge(row: InboxRow, wanted: InboxRow, *, now: float, max_attempts: int) -> Verdict:
    """What a row that refused the gate means for this delivery."""
    if row.fingerprint != wanted.fingerprint:
        return Verdict.CONFLICT
    if row.state == "COMPLETED":
        return Verdict.DONE if row.owner == wanted.owner else Verdict.DUPLICATE
    same_message = row.sqs_message_id == wanted.sqs_message_id
    if row.state == "DEAD_LETTERED" and same_message:
        return Verdict.DEAD_LETTERED
    if row.state == "DEAD_LETTERING" and same_message:
        return Verdict.FINISH_DEAD_LETTERING
    alive = row.state == "IN_PROGRESS" and row.lease_until > now
    if row.attempts >= max_attempts and not alive:
        return Verdict.EXHAUSTED
    return Verdict.WAIT


@dataclass(frozen=True, slots=True)
class Lease:
    """The right to work on a message.

    Attributes:
        possibly_crashing: An earlier attempt has no recorded end: the message may have crashed its process.
    """

    row: InboxRow
    possibly_crashing: bool


class HeldLease:
    """The lease of a running attempt; a heartbeat may extend it from another thread until it is closed."""

    def __init__(self, inbox: Inbox, lease: Lease) -> None:
        self._inbox = inbox
        self._lease = lease
        self._closed = False
        self._lock = threading.Lock()

    @property
    def until(self) -> float:
        """When the lease ends, epoch seconds."""
        return self._lease.row.lease_until

    def extend(self, seconds: float) -> None:
        """Let the lease last so many seconds from now, unless it is closed; raises like `Inbox.extend`."""
        with self._lock:
            if not self._closed:
                self._lease = self._inbox.extend(self._lease, seconds=seconds)

    def close(self) -> Lease:
        """End the extensions; returns the lease as it was last written, which later writes compare."""
        with self._lock:
            self._closed = True
            return self._lease

    def give_back(self, error: ConsumeError) -> bool:
        """Close the unfinished attempt without counting it; returns and raises like `Inbox.fail`."""
        return self._inbox.fail(self.close(), code=error.code, message=str(error), refund=True)


@dataclass(frozen=True, slots=True)
class NotTaken:
    """The gate did not take the row: what that means, and the row as it is."""

    verdict: Verdict
    row: InboxRow


class Inbox:
    """The gate, the lease and the record of one consumer.

    Every method raises `Unavailable` if the table did not answer; repeating it is safe. After the gate, each raises
    `LostLease` if the row is not as it was last seen: another worker owns it, and nothing was written.
    """

    def __init__(
        self,
        table: InboxTable,
        *,
        consumer: str,
        ttl_seconds: int,
        max_attempts: int = DEFAULT_MAX_ATTEMPTS,
        runtime: Runtime = Runtime(),
    ) -> None:
        """Open an inbox.

        Rows are remembered for ``ttl_seconds`` after their last change. ``max_attempts`` is `UNLIMITED_ATTEMPTS` where
        nothing may be dead-lettered.
        """
        self._table = table
        self._consumer = consumer
        self._runtime = runtime
        self.ttl_seconds = ttl_seconds
        self.max_attempts = max_attempts

    def gate(self, envelope: Envelope, delivery: Delivery, *, lease_seconds: float) -> Lease | NotTaken:
        """Take the lease on a message's identity with one conditional write, or return why it was not taken."""
        now = self._runtime.now()
        wanted = self._wanted(envelope, delivery, now=now, lease_until=now + lease_seconds)
        reply = self._table.take(wanted, now=now, max_attempts=self.max_attempts)
        if isinstance(reply, Taken):
            crashed = reply.interrupted or reply.row.last_code == ErrorCode.HANDLER_CRASHED
            return Lease(reply.row, possibly_crashing=crashed)
        if reply.row is None:
            raise Unavailable("the inbox row vanished while the gate looked at it")
        if _is(reply.row, wanted.owner, "IN_PROGRESS"):  # the answer to our own gate was lost: the lease is ours
            return Lease(reply.row, possibly_crashing=reply.row.attempts > 1)  # what was there before is unknown
        verdict = judge(reply.row, wanted, now=now, max_attempts=self.max_attempts)
        if verdict is Verdict.DUPLICATE and self._expiry(delivery.sent_at) > reply.row.ttl:
            self._remember_longer(reply.row, wanted, envelope)
        return NotTaken(verdict, reply.row)

    def _remember_longer(self, row: InboxRow, newest: InboxRow, envelope: Envelope) -> None:
        """Keep a completed row as long as its newest message can come again, and point it at that one's payload."""
        fields = ("ttl", "payload_bucket", "payload_key", "payload_version", "group_id", "correlation_id")
        changed = dataclasses.replace(row, **{name: getattr(newest, name) for name in fields})
        changed = dataclasses.replace(changed, message=kept_message(envelope, changed))
        if self._table.replace(changed, guard=Guard(owner=row.owner, state="COMPLETED")) is not None:
            raise Unavailable("the inbox row changed while the gate looked at it")

    def transaction(
        self, deadline: Deadline, end_reading: Callable[[], None]
    ) -> AbstractContextManager[HandlerTransaction]:
        """See `InboxTable.transaction`."""
        return self._table.transaction(deadline, end_reading)

    def complete(self, lease: Lease, writes: Any, *, at: float, message: str | None = None) -> int | None:  # noqa: ANN401 - see `HandlerTransaction`
        """Commit the handler's writes with the completed row. Returns the number of a refused write.

        The row keeps ``message``, from `kept_message`, so that `rerun` can have the event processed again.
        The time of completion ``at`` is the same whenever this is repeated, since one client token means one request.
        Raises `CommitFailed` where repeating cannot help.
        """
        row = self._changed(
            lease.row, at=at, state="COMPLETED", lease_until=0.0, message=message, last_code=None, last_message=None
        )
        guard = Guard(owner=row.owner, state="IN_PROGRESS")
        reply = self._table.complete(row, guard=guard, writes=writes, token=row.owner)
        if reply is None or (isinstance(reply, Refused) and _is(reply.row, row.owner, "COMPLETED")):
            return None
        if isinstance(reply, WriteRefused):
            return reply.index
        raise LostLease("another worker has taken this message over; nothing was committed")

    def fail(self, lease: Lease, *, code: str, message: str, refund: bool) -> bool:
        """Record a failed attempt, which does not count if refunded. Returns whether it was committed nevertheless."""
        attempts = max(0, lease.row.attempts - 1) if refund else lease.row.attempts
        row = self._changed(
            lease.row, state="FAILED", lease_until=0.0, attempts=attempts, last_code=code, last_message=message
        )
        reply = self._table.replace(row, guard=Guard(owner=row.owner, state="IN_PROGRESS"))
        if reply is None or _is(reply.row, row.owner, "FAILED"):
            return False
        if _is(reply.row, row.owner, "COMPLETED"):
            return True
        raise LostLease("another worker has taken this message over; the failure was not recorded")

    def extend(self, lease: Lease, *, seconds: float) -> Lease:
        """Let a lease last so many seconds from now."""
        row = dataclasses.replace(lease.row, lease_until=self._runtime.now() + seconds)
        reply = self._table.replace(row, guard=Guard(owner=row.owner, state="IN_PROGRESS"))
        if reply is None:
            return dataclasses.replace(lease, row=row)
        if reply.row is not None and reply.row.owner == row.owner:  # the attempt has ended in the meantime
            return lease
        raise LostLease("another worker has taken this message over; its lease cannot be extended")

    def start_dead_lettering(
        self, row: InboxRow, delivery: Delivery, *, code: str, message: str, lease_seconds: float
    ) -> InboxRow:
        """Mark a row as being dead-lettered; after a redrive its attempts start from zero.

        The row is ours, or its attempts are used up, or an earlier dead-lettering of it was not finished.
        """
        spent = row.attempts_spent if row.state == "DEAD_LETTERING" else row.attempts
        dead_lettering = self._changed(
            row,
            state="DEAD_LETTERING",
            owner=self._runtime.new_id(),
            sqs_message_id=delivery.sqs_message_id,
            lease_until=self._runtime.now() + lease_seconds,
            attempts=0,
            attempts_spent=spent,
            last_code=code,
            last_message=message,
        )
        guard = Guard(owner=row.owner, state=row.state, lease_until=row.lease_until)
        self._replace(dead_lettering, guard)
        return dead_lettering

    def start_dead_lettering_unclaimed(
        self, delivery: Delivery, *, code: str, message: str, lease_seconds: float
    ) -> InboxRow | None:
        """Record a message without an identity under a row of its own; None if it is dead-lettered already."""
        now = self._runtime.now()
        dead_lettering = self._changed(
            InboxRow(
                key=tables.dead_letter_key(delivery.sqs_message_id),
                state="DEAD_LETTERING",
                consumer=self._consumer,
                sqs_message_id=delivery.sqs_message_id,
                owner=self._runtime.new_id(),
                first_seen_at=now,
            ),
            lease_until=now + lease_seconds,
            last_code=code,
            last_message=message,
        )
        reply = self._table.replace(dead_lettering, guard=None)
        if reply is None or reply.row is None:
            return dead_lettering
        if reply.row.state == "DEAD_LETTERED":
            return None
        if reply.row.owner != dead_lettering.owner:
            self._replace(dead_lettering, Guard(owner=reply.row.owner, state="DEAD_LETTERING"))
        return dead_lettering

    def finish_dead_lettering(self, row: InboxRow) -> None:
        """Mark a row as dead-lettered: its copy is in the dead-letter queue."""
        dead_lettered = self._changed(row, state="DEAD_LETTERED", lease_until=0.0)
        self._replace(dead_lettered, Guard(owner=row.owner, state="DEAD_LETTERING"))

    def reopen(self, row: InboxRow) -> None:
        """Cancel an unfinished dead-lettering after the dead-letter queue was removed, so that the row can be taken."""
        failed = self._changed(row, state="FAILED", lease_until=0.0)
        self._replace(failed, Guard(owner=row.owner, state="DEAD_LETTERING", lease_until=row.lease_until))

    def rerun(self, row: InboxRow) -> None:
        """Reopen a row that `can_be_rerun`, so that its event is processed again when its message is received."""
        reopened = self._changed(
            row,
            state="FAILED",
            owner=self._runtime.new_id(),
            attempts=0,
            last_code=RERUN,
            last_message="reopened by an operator; its message was not received yet",
        )
        self._replace(reopened, Guard(owner=row.owner, state=row.state))

    def skip(self, row: InboxRow, *, note: str) -> None:
        """Complete a failed row without its handler, so that its message is deleted as a duplicate."""
        skipped = self._changed(
            row, state="COMPLETED", owner=self._runtime.new_id(), last_code="Skipped", last_message=note
        )
        self._replace(skipped, Guard(owner=row.owner, state=row.state))

    def _replace(self, row: InboxRow, guard: Guard) -> None:
        reply = self._table.replace(row, guard=guard)
        if reply is not None and not _is(reply.row, row.owner, row.state):
            raise LostLease("another worker has taken this message over")

    def _wanted(self, envelope: Envelope, delivery: Delivery, *, now: float, lease_until: float) -> InboxRow:
        payload = envelope.payload
        claim = None if isinstance(payload, Inline) else payload
        return InboxRow(
            key=tables.inbox_key(
                consumer=self._consumer, tenant_id=envelope.tenant_id, idempotency_key=envelope.idempotency_key
            ),
            state="IN_PROGRESS",
            consumer=self._consumer,
            sqs_message_id=delivery.sqs_message_id,
            fingerprint=envelope.fingerprint,
            owner=self._runtime.new_id(),
            lease_until=lease_until,
            redriven=delivery.redrive_round,
            tenant_id=envelope.tenant_id,
            event_type=envelope.event_type,
            message_id=envelope.message_id,
            correlation_id=envelope.correlation_id,
            payload_bucket=claim.bucket if claim else None,
            payload_key=claim.key if claim else None,
            payload_version=claim.version_id if claim else None,
            payload_bytes=payload.content_length,
            group_id=delivery.group_id,
            first_seen_at=now,
            updated_at=now,
            ttl=self._expiry(now),
        )

    def _changed(self, row: InboxRow, *, at: float | None = None, **changes: object) -> InboxRow:
        now = self._runtime.now() if at is None else at
        return dataclasses.replace(row, updated_at=now, ttl=self._expiry(now), **changes)  # type: ignore[arg-type]

    def _expiry(self, now: float) -> int:
        return int(now) + self.ttl_seconds


def kept_message(envelope: Envelope, row: InboxRow) -> str | None:
    """What `message_of` needs beside the other fields of a row; None if it is too long, or cannot be verified.

    Nothing is stored twice, so that the row of a claim fits into one write unit.
    """
    payload = envelope.payload
    if not payload.verified or (isinstance(payload, Inline) and payload.content_length > KEPT_MESSAGE_BYTES):
        return None
    fields, reference = _known(row)
    rest = _without(to_document(envelope), fields)
    if "payloadRef" in rest:
        rest["payloadRef"] = _without(rest["payloadRef"], reference)
    message = dump(rest)
    return message if len(message.encode()) <= KEPT_MESSAGE_BYTES else None


def message_of(row: InboxRow) -> str:
    """The body of the message that a row has kept; empty if it has none that this version can read."""
    fields, reference = _known(row)
    try:
        document = fields | json.loads(row.message or "")
        if "payloadRef" in document:
            document["payloadRef"] = reference | document["payloadRef"]
        return encode(from_document(document))
    except (ConsumeError, TypeError, ValueError):
        return ""


def _known(row: InboxRow) -> tuple[dict[str, Any], dict[str, Any]]:
    """The fields of an envelope and of its claim that a row has, too."""
    return {
        "messageId": row.message_id,
        "idempotencyKey": row.message_id,
        "eventType": row.event_type,
        "tenantId": row.tenant_id,
        "correlationId": row.correlation_id,
    }, {
        "bucket": row.payload_bucket,
        "key": row.payload_key,
        "versionId": row.payload_version,
        "contentLength": row.payload_bytes,
        "sha256": row.fingerprint.partition(":")[0],
    }


def _without(document: Mapping[str, Any], known: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in document.items() if value != known.get(name)}


def can_be_rerun(row: InboxRow) -> bool:
    """Whether a row is completed, or was reopened and its message not received yet."""
    return row.state == "COMPLETED" or (row.state == "FAILED" and row.last_code == RERUN)


def last_reason(row: InboxRow) -> tuple[str, str]:
    """Code and text of the error for which a row is dead-lettered."""
    if row.state == "IN_PROGRESS" or row.last_code is None:
        return ErrorCode.HANDLER_CRASHED, "an attempt was never closed: the process died or ran out of time"
    return row.last_code, row.last_message or ""


def _is(row: InboxRow | None, owner: str, state: str) -> bool:
    return row is not None and row.owner == owner and row.state == state
