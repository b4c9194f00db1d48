"""The transitions of an inbox row, each as a conditional write. The package's docstring has a table of them.

Start with `Inbox.gate` and `Inbox.complete`. Every write under a lease requires the row to still have that lease's
owner token, so a consumer that has been taken over can't change it. The condition also covers the position of a load,
so a delayed write can't move the position back.

A row in ``DEAD_LETTERING`` has a lease too, so that the row can't stay stuck in that state. Suppose that a consumer
stops before it sends the message's copy to the DLQ, and SQS later moves the original there itself. When the message is
redriven, it has a new SQS message ID, so it looks like a different message. The lease has expired by then, which lets
the redriven message take over the row. At worst, the DLQ ends up with two copies.

See docs/internals/protocol.md#consuming-a-message.
"""

import hashlib
import threading
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Final

from claim_check.errors import ConsumeError, ErrorCode, LostLease, Unavailable
from claim_check.inbox.gate import UNLIMITED_ATTEMPTS, Verdict, judge
from claim_check.inbox.kept_messages import encode_copy, shorten
from claim_check.inbox.rejections import Rejections
from claim_check.inbox.rows import (
    DELETED,
    ERASED,
    NEVER,
    PAUSED,
    REOPENED,
    REOPENED_AFTER_SKIP,
    REPLACING,
    RERUN,
    SKIPPED,
    InboxRow,
    Position,
    Status,
    replaced_key,
)
from claim_check.inbox.store import Guard, InboxTable, Taken, WriteRefused
from claim_check.messages.delivery import Delivery
from claim_check.messages.envelope import Envelope
from claim_check.messages.payload_kinds import ComparedClaim, Inline
from claim_check.runtime import Deadline, Retry, Runtime
from claim_check.spec import tables
from claim_check.spec.limits import DAY_SECONDS, DEFAULT_MAX_ATTEMPTS
from claim_check.spec.stored_formats import former_dead_letter_key
from claim_check.spec.tables import InboxState
lazy from claim_check.sharing.turns import TryLock

_TOKEN_LENGTH: Final = 32

_PATIENT_FROM_RECEIVE: Final = 5
_GATE_RETRY: Final = Retry(attempts=3, budget=5.0)
"""The gate's retry policy for a message with many receives, as in a long load, whose next backoff could be minutes."""


@dataclass(frozen=True, slots=True)
class Lease:
    """The right to process an event and commit the result.

    Attributes:
        row: The row as this delivery last wrote it, including the owner token.
        possibly_crashing: Whether the message may have crashed a process: an earlier attempt never finished, and didn't
            commit any part of a load.
        interrupted: Whether the previous attempt never finished.
        copy: Returns a copy of the message to store in the row. It's set only if a failure would block the message's
            FIFO group.
    """

    row: InboxRow
    possibly_crashing: bool
    interrupted: bool = False
    copy: Callable[[], str] | None = field(default=None, compare=False, repr=False)


class HeldLease:
    """The lease of a running attempt. Until it's closed, a heartbeat can extend it from another thread."""

    def __init__(self, inbox: Inbox, lease: Lease) -> None:
        self._inbox = inbox
        self._lease = lease
        self._closed = False
        self._lock = threading.Lock()

    @property
    def until(self) -> float:
        """When the lease expires, in seconds since the epoch."""
        return self._lease.row.lease_until

    @property
    def lease(self) -> Lease:
        """The current lease, including any changes that heartbeats and batch commits have made to its inbox row."""
        return self._lease

    @property
    def is_closed(self) -> bool:
        return self._closed

    def advance(self, writes: Any, position: Position, *, receive_count: int = 0) -> int | None:
        """Commit one batch of a load. The result and errors are the same as for `Inbox.complete`.

        Heartbeats wait until the commit has finished. A successful commit also resumes them if the caller had stopped
        them with `extend_and_close`, as it may after a transaction conflict.
        """
        with self._lock:
            answer = self._inbox.advance(self._lease, writes, position, receive_count=receive_count)
            if not isinstance(answer, Lease):
                return answer
            self._lease = answer
            self._closed = False
            return None

    def extend(self, seconds: float) -> None:
        """Call `Inbox.extend`, unless the lease is closed."""
        with self._lock:
            if not self._closed:
                self._lease = self._inbox.extend(self._lease, seconds=seconds)

    def extend_and_close(self, seconds: float) -> None:
        """Call `Inbox.extend` even if the lease is closed, and stop the heartbeats, which would shorten it again."""
        with self._lock:
            self._closed = True
            self._lease = self._inbox.extend(self._lease, seconds=seconds)

    def reopen(self) -> None:
        """Resume the heartbeats that `extend_and_close` stopped."""
        with self._lock:
            self._closed = False

    def close(self) -> Lease:
        """Stop further extensions, and return the lease as it was last written."""
        with self._lock:
            self._closed = True
            return self._lease

    def give_back(self, error: ConsumeError) -> bool:
        """Release the lease without counting the attempt. The result and errors are the same as for `Inbox.fail`."""
        return self._inbox.fail(self.close(), code=error.code, message=str(error), refund=True)


@dataclass(frozen=True, slots=True)
class NotTaken:
    """The gate's result when a delivery doesn't get the lease: why not, and the row that the gate found."""

    verdict: Verdict
    row: InboxRow


class Inbox:
    """One consumer's inbox, with a method for each state change of an event's row.

    Methods that reach the database raise `Unavailable` if it doesn't respond, and are then safe to repeat. Those that
    need a lease raise `LostLease`, having written nothing, if someone else has taken over the row.

    Rows are kept for ``ttl_seconds`` after their last change. A consumer without a DLQ passes `UNLIMITED_ATTEMPTS` as
    ``max_attempts``.
    """

    def __init__(
        self,
        table: InboxTable,
        *,
        consumer: str,
        ttl_seconds: int,
        max_attempts: int = DEFAULT_MAX_ATTEMPTS,
        keep_messages: bool = True,
        runtime: Runtime = Runtime(),
    ) -> None:
        self._table = table
        self._consumer = consumer
        self._keep_messages = keep_messages
        self._runtime = runtime
        self.ttl_seconds = ttl_seconds
        self.max_attempts = max_attempts
        self.rejections = Rejections(
            table=table, consumer=consumer, ttl_seconds=ttl_seconds, keep_messages=keep_messages, runtime=runtime
        )

    # --- The protocol: take a lease, then commit or fail ------------------------------------------------------------

    def gate(
        self,
        envelope: Envelope,
        delivery: Delivery,
        *,
        lease_seconds: float,
        limits_attempts: bool = True,
        expires: bool = True,
    ) -> Lease | NotTaken:
        """Take the lease on an event with one conditional write, or return the reason that it can't be taken.

        If ``limits_attempts`` is false, the caller decides when to give up. If ``expires`` is false, the row is kept
        forever.

        Raises:
            UnsupportedVersion: This version doesn't know the row's state. The row is left unchanged.
        """
        now = self._runtime.now()
        wanted = self._wanted(envelope, delivery, now=now, lease_until=now + lease_seconds, expires=expires)
        max_attempts = self.max_attempts if limits_attempts else UNLIMITED_ATTEMPTS
        take = partial(self._table.take, wanted, now=now, max_attempts=max_attempts)
        reply = take() if delivery.receive_count < _PATIENT_FROM_RECEIVE else _GATE_RETRY.call(take, self._runtime)
        if isinstance(reply, Taken):
            had_advanced = reply.row.attempts == 1 and reply.row.position.loops > 0
            crashed = (reply.interrupted and not had_advanced) or reply.row.last_code == ErrorCode.HANDLER_CRASHED
            lease = Lease(reply.row, possibly_crashing=crashed, interrupted=reply.interrupted)
            return self._with_copy(lease, envelope, delivery)
        if reply.row is None:
            raise Unavailable("the inbox row was deleted while the gate was checking it")
        if error := reply.row.version_error:
            raise error
        if _is(reply.row, wanted.owner, "IN_PROGRESS"):  # our write succeeded, but its response was lost
            lease = Lease(reply.row, possibly_crashing=reply.row.attempts > 1)  # the previous state is unknown
            return self._with_copy(lease, envelope, delivery)
        verdict = judge(reply.row, wanted, now=now, max_attempts=max_attempts)
        # A message whose payload was replaced is obsolete only once the event is completed. Until then, it may be the
        # event's only message, because the replacement may never have been sent, or may have been deleted.
        may_be_obsolete = verdict is Verdict.CONFLICT and reply.row.is_completed
        if may_be_obsolete and (marker := self.look(replaced_key(reply.row.key, wanted.fingerprint))):
            for row in (marker, reply.row):
                # Renewing an uploaded file's row could overwrite a concurrent `keep_forever`.
                if self._expiry(delivery.sent_at) > row.ttl and not wanted.is_of_file:
                    self._renew(row, ttl=wanted.ttl)
            return NotTaken(Verdict.DUPLICATE, reply.row)
        lacks_message = self._keep_messages and reply.row.status is Status.SKIPPED and reply.row.message is None
        if verdict is Verdict.DUPLICATE and (lacks_message or self._expiry(delivery.sent_at) > reply.row.ttl):
            self._renew(self._with_duplicate(reply.row, envelope, delivery), ttl=wanted.ttl)
        return NotTaken(verdict, reply.row)

    def turn_lock(self) -> TryLock | None:
        """Return a function that locks out this consumer's other processes, or None if the store has no locks."""
        try_lock = self._table.try_turn_lock
        return None if try_lock is None else partial(try_lock, self._consumer)

    def transaction(self, deadline: Deadline, end_reading: Callable[[], None]) -> AbstractContextManager[Any]:
        """Open a transaction for a handler's writes. See `InboxTable.transaction`."""
        return self._table.transaction(deadline, end_reading)

    def complete(
        self, lease: Lease, writes: Any, *, at: float, message: str | None = None, number: int = 1
    ) -> int | None:
        """Commit the handler's writes together with the ``COMPLETED`` row, if the row still has this lease's token.

        Return None on success, or the index of a write that the database rejected. ``message`` comes from
        `kept_message`. ``number`` counts the commits within this attempt, so that each call of the handler gets its own
        client token. When you repeat a commit, pass the same arguments, including the time ``at``: DynamoDB requires
        identical requests for one client token.

        Raises:
            CommitFailed: The commit was rejected for a reason that a retry can't fix.
        """
        row = self._changed(
            lease.row,
            at=at,
            state="COMPLETED",
            fingerprint=lease.row.event_fingerprint,
            attempts=max(1, lease.row.attempts),
            lease_until=0.0,
            message=message,
            last_code=None,
            last_message=None,
        )
        token = _attempt_of(row)
        if number > 1:
            token = hashlib.sha256(f"{token}/{number}".encode()).hexdigest()[:_TOKEN_LENGTH]
        answer = self._commit(lease, row, writes, token=token)
        return answer if isinstance(answer, int) else None

    def _commit(self, lease: Lease, row: InboxRow, writes: Any, *, token: str) -> InboxRow | int:
        """Commit ``row`` and ``writes`` under a lease. Return the stored row, or the index of a rejected write."""
        guard = Guard.of(lease.row, "IN_PROGRESS")
        reply = self._table.complete(row, guard=guard, writes=writes, token=token)
        if reply is None:
            return row
        if isinstance(reply, WriteRefused):
            return reply.index
        if reply.row is not None and _is(reply.row, row.owner, row.state):  # an earlier request already committed it
            return reply.row
        raise LostLease("another worker has taken this message over; nothing was committed")

    def fail(
        self, lease: Lease, *, code: str, message: str | None, refund: bool, failing_since: float | None = None
    ) -> bool:
        """Record a failed attempt, and release the lease. With ``refund``, the attempt doesn't count.

        Return True if the attempt actually succeeded: the database applied its commit, but the response was lost.
        """
        attempts = max(0, lease.row.attempts - 1) if refund else lease.row.attempts
        row = self._changed(
            lease.row, state="FAILED", lease_until=0.0, attempts=attempts, last_code=code, last_message=message
        )
        if lease.copy is not None and row.message is None and code != PAUSED:
            row = replace(row, message=lease.copy())
        if failing_since is not None:
            row = replace(row, first_seen_at=failing_since)
        reply = self._table.replace(row, guard=Guard.of(row, "IN_PROGRESS"))
        if reply is None:
            return False
        present = reply.row
        if present is not None and _attempt_of(present) == _attempt_of(row):
            if present.state == "IN_PROGRESS":  # a batch of a load was committed, but the response was lost
                advanced = Lease(present, possibly_crashing=False, copy=lease.copy)
                return self.fail(advanced, code=code, message=message, refund=refund)
            return present.state == "COMPLETED"
        raise LostLease("another worker has taken this message over; the failure was not recorded")

    def extend(self, lease: Lease, *, seconds: float) -> Lease:
        """Make a lease expire ``seconds`` from now."""
        row = replace(lease.row, lease_until=self._runtime.now() + seconds)
        reply = self._table.replace(row, guard=Guard.of(row, "IN_PROGRESS"))
        if reply is None:
            return replace(lease, row=row)
        if reply.row is not None and _attempt_of(reply.row) == _attempt_of(row):  # the attempt has ended or advanced
            return lease
        raise LostLease("another worker has taken this message over; its lease cannot be extended")

    def advance(self, lease: Lease, writes: Any, position: Position, *, receive_count: int = 0) -> Lease | int:
        """Commit one batch of a load with its new position. Return the new lease, or the index of a rejected write.

        Progress resets the count of failures. The position is also appended to ``owner``, so a repeat of the commit
        fails its condition, and can't apply the batch twice.
        """
        row = self._changed(
            lease.row,
            owner=f"{_attempt_of(lease.row)}/{position.loops}/{position.items}",
            fingerprint=lease.row.fingerprint_at(position),
            attempts=0,
            attempts_spent=receive_count,
            message=None,
            last_code=None,
            last_message=None,
        )
        answer = self._commit(lease, row, writes, token=self._runtime.new_id())
        return answer if isinstance(answer, int) else Lease(answer, possibly_crashing=False, copy=lease.copy)

    # --- The protocol: dead-lettering -------------------------------------------------------------------------------

    def start_dead_lettering(
        self,
        row: InboxRow,
        delivery: Delivery,
        *,
        code: str,
        message: str,
        lease_seconds: float,
        envelope: Envelope | None = None,
        holds_lease: bool = False,
    ) -> InboxRow:
        """Mark a row as ``DEAD_LETTERING``, and reset its attempts so that a redrive starts from zero.

        Call this if you hold the row's lease, if its attempts are used up, or to resume an unfinished dead-lettering.
        If ``envelope`` is given, the row stores a copy of the message, so that the message can be resent even after it
        has expired from the DLQ.

        The write is rejected if the lease has been renewed, unless ``holds_lease`` is true. The holder doesn't know the
        stored expiry if the response to its last heartbeat was lost.
        """
        spent = row.attempts_spent if row.state == "DEAD_LETTERING" else max(1, row.attempts)
        dead_lettering = self._changed(
            row,
            state="DEAD_LETTERING",
            owner=self._runtime.new_id(),
            sqs_message_id=delivery.sqs_message_id,
            lease_until=self._runtime.now() + lease_seconds,
            attempts=0,
            attempts_spent=spent,
            message=encode_copy(envelope, delivery) if envelope and self._keep_messages else row.message,
            last_code=code,
            last_message=message,
        )
        self._replace(dead_lettering, Guard.of(row, with_lease=not holds_lease))
        return dead_lettering

    def start_dead_lettering_unclaimed(
        self, delivery: Delivery, *, code: str, message: str, lease_seconds: float
    ) -> InboxRow | None:
        """Start dead-lettering a rejected message without changing any event's row.

        For example, the message may be undecodable, or may reuse the idempotency key of a different event. The
        dead-lettering is tracked in a separate row, keyed by the SQS message ID. Return that row, or None if the
        message was already dead-lettered, skipped, or erased.
        """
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
        if delivery.receive_count > 1:
            dead_lettering = self._under_former_key(dead_lettering)
        reply = self._table.replace(dead_lettering, guard=None)
        if reply is None or reply.row is None:
            return dead_lettering
        if reply.row.is_settled:
            return None
        if error := reply.row.version_error:
            raise LostLease(str(error))
        if reply.row.owner != dead_lettering.owner:
            self._replace(dead_lettering, Guard.of(reply.row))
        return dead_lettering

    def _under_former_key(self, row: InboxRow) -> InboxRow:
        """Return ``row`` under the key that release 0.1 used, if that release began to dead-letter the message.

        As in `look`, the write is sure to fail: its condition requires ``row.owner``, which hasn't been stored yet.
        """
        former = replace(row, key=former_dead_letter_key(row.sqs_message_id))
        refused = self._table.replace(former, guard=Guard.of(row))
        return row if refused is not None and refused.row is None else former

    def finish_dead_lettering(self, row: InboxRow) -> None:
        """Mark a row as ``DEAD_LETTERED``, once its copy is in the DLQ."""
        dead_lettered = self._changed(row, state="DEAD_LETTERED", lease_until=0.0)
        self._replace(dead_lettered, Guard.of(row, "DEAD_LETTERING"))

    def reopen(self, row: InboxRow) -> None:
        """Change a row from ``DEAD_LETTERING`` back to ``FAILED``, because the consumer's DLQ has been removed."""
        failed = self._changed(row, state="FAILED", lease_until=0.0)
        self._replace(failed, Guard.of(row, "DEAD_LETTERING", with_lease=True))

    # --- Repairs that operators make through the CLI ----------------------------------------------------------------

    def rerun(self, row: InboxRow) -> None:
        """Reopen a row that `can_be_rerun`. A load that was skipped partway continues after its last committed item."""
        reopened = self._changed(
            row,
            state="FAILED",
            owner=self._runtime.new_id(),
            attempts=0,
            last_code=RERUN,
            last_message=REOPENED_AFTER_SKIP if row.was_skipped else REOPENED,
        )
        self._replace(reopened, Guard.of(row))

    def skip(self, row: InboxRow, *, note: str) -> None:
        """Complete an unfinished row without running the handler, so that its message is deleted as a duplicate.

        The row keeps its copy of the message and a load's position, so that a rerun can continue the load.
        """
        skipped = self._changed(
            row, state="COMPLETED", owner=self._runtime.new_id(), last_code=SKIPPED, last_message=note
        )
        self._replace(skipped, Guard.of(row))

    def unreceived_row(self, envelope: Envelope, delivery: Delivery) -> InboxRow:
        """Build a row for a dead-lettered event that has no inbox row, without storing it."""
        expires = not isinstance(envelope.payload, ComparedClaim)
        row = self._wanted(envelope, delivery, now=self._runtime.now(), lease_until=0.0, expires=expires)
        return replace(row, state="DEAD_LETTERED")

    def record_replaced(self, row: InboxRow) -> None:
        """Store a marker for the payload of ``row``, which is being replaced.

        A message with the old payload may still arrive after the event is completed. The marker makes it a duplicate
        instead of a conflict.
        """
        record = self._record_of(row, row.event_fingerprint)
        if self._table.replace(record, guard=None) is not None:
            self._table.replace(record, guard=Guard(owner=REPLACING, state="COMPLETED"))  # renews its time to live

    def replace_payload(
        self, row: InboxRow, envelope: Envelope, *, exists: bool, state: InboxState = "DEAD_LETTERED"
    ) -> InboxRow:
        """Point an event's row at the new payload of ``envelope``. The row keeps a load's position and digest.

        After ``dlq replace``, the row stays ``DEAD_LETTERED`` until the new message arrives. A consumer that is about
        to process a file's new upload passes ``state="FAILED"``, so that the gate lets it through.
        """
        replaced = self._changed(
            row.with_claim_of(envelope),
            state=state,
            owner=REPLACING + self._runtime.new_id(),
            fingerprint=envelope.fingerprint + row.fingerprint.removeprefix(row.event_fingerprint),
            lease_until=0.0,
            attempts=0,
            attempts_spent=row.attempts or row.attempts_spent,
            payload_bytes=envelope.payload.content_length,
            message=None,
        )
        self._replace(replaced, Guard.of(row, with_lease=True) if exists else None)
        return replaced

    def mark_deleted(self, row: InboxRow, *, note: str) -> None:
        """Record that an operator deleted a dead-lettered message. If the row has changed since, nothing is written.

        The row isn't completed, so the event is processed if it's published again. The row's copy of the message is
        removed right away. The row normally expires in a day, but two kinds of row keep their existing ``ttl``. The row
        of a partly committed load is kept because, without the saved position, the committed items would be applied
        again. The row of a file that was uploaded to a watched S3 prefix is kept because ``catch-up`` would otherwise
        conclude that the file was never received.

        A row isn't marked if it's completed, leased, reopened for a rerun, or in an unknown state.
        """
        now = self._runtime.now()
        expires = row.ttl if row.position.loops or row.is_of_file else int(now) + DAY_SECONDS
        deleted = replace(row.without_copy(), last_code=DELETED, last_message=note, ttl=expires)
        if row.state == "DEAD_LETTERED":
            self._table.replace(deleted, guard=Guard.of(row))
        elif row.is_unfinished and not row.can_be_rerun and row.lease_until <= now:
            # SQS moved the message to the DLQ itself. The row must still show that the event was abandoned.
            spent = max(row.attempts, row.attempts_spent)
            moved = replace(deleted, state="DEAD_LETTERED", lease_until=0.0, attempts=0, attempts_spent=spent)
            self._table.replace(moved, guard=Guard.of(row, with_lease=True))
        elif row.state == "DEAD_LETTERING" and row.message is not None:
            self._table.replace(row.without_copy(), guard=Guard.of(row))

    def erase(self, row: InboxRow) -> None:
        """Erase the event's data from an inbox row, except for the fields that are needed to recognize a duplicate.

        The row is also marked ``COMPLETED``, so that the event isn't processed later. If the row changes concurrently,
        the write is retried.

        Raises:
            UnsupportedVersion: This version doesn't know the row's state. The row is left unchanged.
        """
        present: InboxRow | None = row
        while present is not None:
            if error := present.version_error:
                raise error
            erased = InboxRow(
                key=present.key,
                state="COMPLETED",
                consumer=present.consumer,
                sqs_message_id=present.sqs_message_id,
                fingerprint=present.event_fingerprint,
                owner=self._runtime.new_id(),
                last_code=ERASED,
                ttl=present.ttl,
            )
            refused = self._table.replace(self._changed(erased), guard=Guard.of(present))
            present = refused.row if refused else None

    # --- Repeated uploads of dropped files: see claim_check.drops.repeated_uploads --------------------------------

    def look(self, key: str) -> InboxRow | None:
        """Return the row with this key, if there is one.

        A consumer may not be allowed to read rows, so this makes a write whose condition fails, which returns the row.
        """
        nothing = InboxRow(key=key, state="COMPLETED", consumer=self._consumer, sqs_message_id="")
        refused = self._table.replace(nothing, guard=Guard(owner="nobody", state="FAILED"))
        return None if refused is None else refused.row

    def keep_forever(self, row: InboxRow, *, fingerprint: str) -> None:
        """Give a file's row the lifetime and the ``fingerprint`` that ``once_per`` needs. It must not be leased."""
        position = row.fingerprint.removeprefix(row.event_fingerprint)
        kept = replace(row, ttl=NEVER, fingerprint=fingerprint + position)
        if self._table.replace(kept, guard=Guard.of(row, with_lease=True)) is not None:
            raise LostLease("the row of an earlier upload has just changed")

    def link(self, key: str, row: InboxRow, *, message_id: str, replacing: InboxRow | None = None) -> None:
        """Store a link under ``key``, which leads to a file's original event: ``row``, with the ID ``message_id``.

        ``replacing`` is the row that's already stored under ``key``, if any. It must not be leased.
        """
        link = replace(self._record_of(row, REPLACING), key=key, message_id=message_id, ttl=NEVER)
        guard = None if replacing is None else Guard.of(replacing, with_lease=True)
        refused = self._table.replace(link, guard=guard)
        if refused is not None and (refused.row is None or refused.row.linked_id != message_id):
            raise LostLease("another upload of this file has just been received")

    # --- Helpers ----------------------------------------------------------------------------------------------------

    def kept_message(self, envelope: Envelope, row: InboxRow, delivery: Delivery | None = None) -> str | None:
        """Shorten a message for its completed row. Return None if it isn't to be kept, or can't be."""
        return shorten(envelope, row.kept_message, delivery) if self._keep_messages else None

    def _with_copy(self, lease: Lease, envelope: Envelope, delivery: Delivery) -> Lease:
        """Have the row keep a copy of a message that can block its FIFO group, because its attempts are unlimited.

        A first attempt saves the copy only if it fails, so success costs nothing extra. A retry saves the copy before
        the handler runs, in case the handler crashes. It can't rely on an earlier copy, because the gate overwrites it.
        """
        if self.max_attempts != UNLIMITED_ATTEMPTS or not self._keep_messages:
            return lease
        row = lease.row
        copy = partial(encode_copy, envelope, delivery)
        if row.attempts > 1 or lease.possibly_crashing:
            row = replace(row, message=copy())
            with suppress(Unavailable):  # the attempt doesn't need the copy, and its next write detects a lost lease
                self._table.replace(row, guard=Guard.of(row, "IN_PROGRESS"))
        return replace(lease, row=row, copy=copy)

    def _with_duplicate(self, row: InboxRow, envelope: Envelope, delivery: Delivery) -> InboxRow:
        """Point a completed row at a newer duplicate, whose payload expires later, so that a rerun reads that one."""
        if row.status is Status.ERASED:
            return row
        changed = row.with_claim_of(envelope)
        if self._keep_messages and row.kept_message.is_readable:
            message = row.kept_message.renewed(envelope, changed.kept_message)
            return row if message is None else replace(changed, message=message)
        changed = replace(changed, group_id=delivery.group_id, correlation_id=envelope.correlation_id)
        message = self.kept_message(envelope, changed, delivery)
        needs_copy = message is None or delivery.was_completed  # only a copy shows that a rerun was skipped
        if needs_copy and self._keep_messages and row.status is Status.SKIPPED:
            return changed.with_copy(envelope, delivery)
        return replace(changed, message=message)

    def _renew(self, row: InboxRow, *, ttl: int) -> None:
        """Postpone a completed row's expiry. It has to exist for as long as a duplicate can be redelivered."""
        if self._table.replace(replace(row, ttl=ttl), guard=Guard.of(row, "COMPLETED")) is not None:
            raise Unavailable("the inbox row changed while the gate was checking it")

    def _record_of(self, row: InboxRow, fingerprint: str) -> InboxRow:
        """Build the marker for the replaced payload that has this ``fingerprint``."""
        record = InboxRow(
            key=replaced_key(row.key, fingerprint),
            state="COMPLETED",
            consumer=row.consumer,
            sqs_message_id=row.sqs_message_id,
            fingerprint=fingerprint,
            owner=REPLACING,
            last_code=ERASED,
            ttl=row.ttl,
        )
        return self._changed(record)

    def _replace(self, row: InboxRow, guard: Guard | None) -> None:
        """Write a row, or raise `LostLease`, unless an earlier request has already written it."""
        reply = self._table.replace(row, guard=guard)
        if reply is not None and not _is(reply.row, row.owner, row.state):
            raise LostLease("another worker has taken this message over")

    def _key_of(self, envelope: Envelope) -> str:
        """Return an event's inbox key. An existing row under an earlier release's spelling of the tenant is kept."""
        key = partial(tables.inbox_key, consumer=self._consumer, idempotency_key=envelope.idempotency_key)
        former = getattr(envelope, "former_tenant_id", None)
        is_stored = former is not None and self.look(key(tenant_id=former)) is not None
        return key(tenant_id=str(former) if is_stored else envelope.tenant_id)

    def _wanted(
        self, envelope: Envelope, delivery: Delivery, *, now: float, lease_until: float, expires: bool
    ) -> InboxRow:
        """Build the row that the gate tries to write, with a new owner token."""
        payload = envelope.payload
        claim = None if isinstance(payload, Inline) else payload
        return InboxRow(
            key=self._key_of(envelope),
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
            ttl=self._expiry(now) if expires else NEVER,
        )

    def _changed(self, row: InboxRow, *, at: float | None = None, **changes: object) -> InboxRow:
        """Return a copy of a row with these changes, and with its ``updated_at`` and ``ttl`` renewed."""
        now = self._runtime.now() if at is None else at
        ttl = NEVER if row.ttl == NEVER else self._expiry(now)
        return replace(row, updated_at=now, ttl=ttl, **changes)  # type: ignore[arg-type]

    def _expiry(self, now: float) -> int:
        return int(now) + self.ttl_seconds


def _is(row: InboxRow | None, owner: str, state: str) -> bool:
    return row is not None and row.owner == owner and row.state == state


def _attempt_of(row: InboxRow) -> str:
    """Return the token of the attempt that leased a row, without the position that a load appends to it."""
    return row.owner.partition("/")[0]
