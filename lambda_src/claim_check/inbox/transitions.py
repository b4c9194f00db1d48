"""The changes that a consumer makes to an event's inbox row. Start at `Inbox.gate` and `Inbox.complete`.

::

    no row, FAILED -------gate-------------------> IN_PROGRESS     the first attempt, or a retry
    IN_PROGRESS ----------gate-------------------> IN_PROGRESS     a takeover, after the lease has expired
    DEAD_LETTERED --------gate-------------------> IN_PROGRESS     a redrive
    DEAD_LETTERING -------gate-------------------> IN_PROGRESS     a redrive, after a crash while dead-lettering
    IN_PROGRESS ----------extend, advance--------> IN_PROGRESS     a worker's heartbeat, or a batch of a load
    IN_PROGRESS ----------complete---------------> COMPLETED
    IN_PROGRESS ----------fail-------------------> FAILED
    IN_PROGRESS, FAILED --start_dead_lettering---> DEAD_LETTERING
    DEAD_LETTERING -------finish_dead_lettering--> DEAD_LETTERED
    DEAD_LETTERING -------reopen-----------------> FAILED          the DLQ has been removed
    COMPLETED ------------rerun------------------> FAILED          by an operator: see `claim_check.inbox.repairs`

The gate stores a new random *owner token* in the row. Each later write has a `Guard`, which requires the row to still
have that token, its state, and its fingerprint. So if a slow consumer's lease expires and another delivery takes over,
the slow one can no longer commit, and gets `LostLease`.

A write whose guard fails returns the stored row. If that row has the writer's own token, nobody took over: an earlier
request succeeded, and only its response was lost. So every request is safe to repeat. The same goes for calling a
method again, unless it creates a new token, as `gate` and `start_dead_lettering` do.
"""

import hashlib
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from functools import partial
from typing import Any, Final

from claim_check.errors import ErrorCode, LostLease, Unavailable
from claim_check.inbox.gate import Verdict, judge
from claim_check.inbox.kept_messages import encode_copy, shorten
from claim_check.inbox.rejections import Rejections
from claim_check.inbox.rows import NEVER, PAUSED, InboxRow, Position
from claim_check.inbox.store import Guard, InboxTable, Taken, WriteRefused
from claim_check.messages.delivery import Delivery
from claim_check.messages.envelope import Envelope
from claim_check.messages.payload_kinds import Inline
from claim_check.runtime import Deadline, Retry, Runtime
from claim_check.spec import tables
from claim_check.spec.limits import DEFAULT_MAX_ATTEMPTS
lazy from claim_check.inbox.duplicates import Duplicates
lazy from claim_check.inbox.former_keys import stored_tenant, under_former_key
lazy from claim_check.sharing.turns import TryLock

_CLIENT_TOKEN_LENGTH: Final = 32

_ANY_NUMBER_OF_ATTEMPTS: Final = 1_000_000_000  # the databases' conditions need a number to compare with

_RETRY_GATE_FROM_RECEIVE: Final = 5  # from this receive on, the next delivery could be minutes away, so retry in place
_GATE_RETRY: Final = Retry(attempts=3, budget=5.0)


@dataclass(frozen=True, slots=True)
class Lease:
    """The right to process an event and commit the result."""

    row: InboxRow  # as this delivery last wrote it, including the owner token
    possibly_crashing: bool  # an earlier attempt may never have finished, and committed no part of a load
    interrupted: bool = False  # the previous attempt never finished
    copy: Callable[[], str] | None = field(default=None, compare=False, repr=False)  # see `Inbox._with_copy`


@dataclass(frozen=True, slots=True)
class NotTaken:
    """The gate's result when a delivery doesn't get the lease: why not, and the row that the gate found."""

    verdict: Verdict
    row: InboxRow


class FailResult(Enum):
    """What `Inbox.fail` found."""

    RECORDED = auto()
    """The row has the failure, and the lease is released."""
    ALREADY_COMMITTED = auto()
    """The attempt didn't fail after all: its commit succeeded, and only the response was lost."""


class Inbox:
    """One consumer's inbox. ``table`` makes the writes, in DynamoDB or PostgreSQL.

    A method raises `Unavailable` if the database doesn't respond, in which case its write may have succeeded. One that
    needs a lease raises `LostLease`, having written nothing, if someone else has taken over the row.

    Rows are kept for ``ttl_seconds`` after their last change. A row's ``last_code`` and ``last_message`` are the last
    error's code and text. Its ``message`` is unrelated: with ``keep_messages``, that's a copy of the SQS message, which
    an operator can send again. If the consumer has no DLQ, the row of a failing message has such a copy too.
    """

    def __init__(
        self,
        table: InboxTable,
        *,
        consumer: str,
        ttl_seconds: int,
        has_dlq: bool = True,
        keep_messages: bool = True,
        runtime: Runtime = Runtime(),
    ) -> None:
        self._table = table
        self._consumer = consumer
        self._has_dlq = has_dlq
        self._keep_messages = keep_messages
        self._runtime = runtime
        self.ttl_seconds = ttl_seconds
        self.rejections = Rejections(  # records invalid messages, for a consumer without a DLQ
            table=table, consumer=consumer, ttl_seconds=ttl_seconds, keep_messages=keep_messages, runtime=runtime
        )

    # --- The gate -----------------------------------------------------------------------------------------------------

    def gate(
        self,
        envelope: Envelope,
        delivery: Delivery,
        *,
        lease_seconds: float,
        max_attempts: int | None = DEFAULT_MAX_ATTEMPTS,  # if None, the caller decides when to give up
        expires: bool = True,  # if false, the row is kept forever
    ) -> Lease | NotTaken:
        """Take the lease on an event and count an attempt, or return why that isn't possible.

        Nothing is read first. The database applies the rule of `gate.may_take` itself, as the condition of the write.

        Raises:
            UnsupportedVersion: A newer release wrote the row, which is left unchanged.
        """
        now = self._runtime.now()
        wanted = self._wanted(envelope, delivery, now=now, lease_until=now + lease_seconds, expires=expires)
        limit = _ANY_NUMBER_OF_ATTEMPTS if max_attempts is None else max_attempts
        take = partial(self._table.take, wanted, now=now, max_attempts=limit)
        reply = take() if delivery.receive_count < _RETRY_GATE_FROM_RECEIVE else _GATE_RETRY.call(take, self._runtime)
        row = reply.row
        if row is None:
            raise Unavailable("the inbox row was deleted while the gate was checking it")

        if isinstance(reply, Taken):
            lease = Lease(row, possibly_crashing=_may_have_crashed(reply), interrupted=reply.interrupted)
        elif error := row.version_error:
            raise error
        elif _is_own_write(row, wanted.owner, "IN_PROGRESS"):  # our write succeeded, but its response was lost
            lease = Lease(row, possibly_crashing=row.attempts > 1)  # the previous state is unknown
        else:
            verdict = judge(row, wanted, now=now, max_attempts=limit)
            return self._not_taken(verdict, row, wanted, envelope, delivery)

        needs_copy = self._keep_messages and not self._has_dlq
        return self._with_copy(lease, envelope, delivery) if needs_copy else lease

    def _not_taken(
        self, verdict: Verdict, row: InboxRow, wanted: InboxRow, envelope: Envelope, delivery: Delivery
    ) -> NotTaken:
        """Build the gate's result. A duplicate may renew the row, and a conflict may turn out to be a duplicate."""
        if verdict in {Verdict.DUPLICATE, Verdict.CONFLICT}:
            duplicates = Duplicates(self._table, ttl_seconds=self.ttl_seconds, keep_messages=self._keep_messages)
            if verdict is Verdict.DUPLICATE:
                duplicates.keep_row(row, wanted, envelope, delivery)  # extends its life, if this message is newer
            elif duplicates.is_obsolete(row, wanted, delivery):  # an operator has replaced this message's payload
                return NotTaken(Verdict.DUPLICATE, row)
        return NotTaken(verdict, row)

    def _with_copy(self, lease: Lease, envelope: Envelope, delivery: Delivery) -> Lease:
        """Have the row keep a copy of a message that can block its FIFO group, because there's no DLQ to move it to.

        A first attempt saves the copy only if it fails, so success costs nothing extra. A retry saves the copy before
        the handler runs, in case the handler crashes. It can't rely on an earlier copy, because the gate overwrites it.
        """
        row = lease.row
        copy = partial(encode_copy, envelope, delivery)
        if row.attempts > 1 or lease.possibly_crashing:
            row = replace(row, message=copy())
            with suppress(Unavailable):  # the attempt doesn't need the copy, and its next write detects a lost lease
                self._table.replace(row, guard=Guard.of(row, "IN_PROGRESS"))
        return replace(lease, row=row, copy=copy)

    # --- An attempt: its transaction, and its commit or failure -------------------------------------------------------

    def transaction(self, deadline: Deadline, end_reading: Callable[[], None]) -> AbstractContextManager[Any]:
        """Open the handler's ``tx``. It calls ``end_reading`` to finish the download before it locks anything."""
        return self._table.transaction(deadline, end_reading)

    def turn_lock(self) -> TryLock | None:
        """Return the lock that makes conflicting messages take turns across processes, if the database has one."""
        try_lock = self._table.try_turn_lock
        return None if try_lock is None else partial(try_lock, self._consumer)

    def kept_message(self, envelope: Envelope, row: InboxRow, delivery: Delivery | None = None) -> str | None:
        """Shorten a message for its completed row. Return None if it isn't to be kept, or can't be."""
        return shorten(envelope, row.kept_message, delivery) if self._keep_messages else None

    def complete(
        self, lease: Lease, writes: Any, *, at: float, kept_message: str | None = None, number: int = 1
    ) -> WriteRefused | None:
        """Commit the handler's ``writes`` and the ``COMPLETED`` row in one transaction, unless the lease was lost.

        Return None on success, or `WriteRefused` if the database rejected a write. To repeat a commit, pass the same
        arguments, including the time ``at``: DynamoDB recognizes a repeat by its *client token*, and requires it to be
        identical. If the handler is called again, its commit needs the next ``number``, which changes that token.

        Raises:
            CommitFailed: The commit was rejected for a reason that a retry can't fix.
        """
        row = self._changed(
            lease.row,
            at=at,
            state="COMPLETED",
            fingerprint=lease.row.event_fingerprint,  # drops a load's position
            attempts=max(1, lease.row.attempts),  # a load's progress resets the count
            lease_until=0.0,
            message=kept_message,
            last_code=None,
            last_message=None,
        )
        client_token = _token_of(row)
        if number > 1:
            client_token = hashlib.sha256(f"{client_token}/{number}".encode()).hexdigest()[:_CLIENT_TOKEN_LENGTH]
        result = self._commit(lease, row, writes, client_token)
        return result if isinstance(result, WriteRefused) else None

    def _commit(self, lease: Lease, row: InboxRow, writes: Any, client_token: str) -> InboxRow | WriteRefused:
        """Commit ``row`` and ``writes`` under a lease, and return the stored row."""
        guard = Guard.of(lease.row, "IN_PROGRESS")  # it ignores the time, so an expired lease can still commit
        refused = self._table.complete(row, guard=guard, writes=writes, token=client_token)
        if refused is None:
            return row
        if isinstance(refused, WriteRefused):
            return refused
        if refused.row is not None and _is_own_write(refused.row, row.owner, row.state):
            return refused.row  # an earlier request committed it
        raise LostLease("another worker has taken this message over; nothing was committed")

    def fail(
        self, lease: Lease, *, code: str, text: str | None, refund: bool, failing_since: float | None = None
    ) -> FailResult:
        """Record a failed attempt's error ``code`` and ``text``, and release the lease.

        With ``refund``, the attempt doesn't count.
        """
        attempts = max(0, lease.row.attempts - 1) if refund else lease.row.attempts
        row = self._changed(
            lease.row, state="FAILED", lease_until=0.0, attempts=attempts, last_code=code, last_message=text
        )
        if lease.copy is not None and row.message is None and code != PAUSED:  # it now blocks its FIFO group
            row = replace(row, message=lease.copy())
        if failing_since is not None:  # `retry_for` counts from here
            row = replace(row, first_seen_at=failing_since)
        refused = self._table.replace(row, guard=Guard.of(row, "IN_PROGRESS"))
        if refused is None:
            return FailResult.RECORDED
        stored = refused.row
        if stored is None or _token_of(stored) != _token_of(row):
            raise LostLease("another worker has taken this message over; the failure was not recorded")
        if stored.state == "IN_PROGRESS":  # a batch of a load was committed, but the response was lost
            # Try again from that row. Progress ends a series of failures, so `failing_since` no longer applies.
            advanced = Lease(stored, possibly_crashing=False, copy=lease.copy)
            return self.fail(advanced, code=code, text=text, refund=refund)
        return FailResult.ALREADY_COMMITTED if stored.state == "COMPLETED" else FailResult.RECORDED

    # --- Longer work: a worker renews its lease, and a load commits a large payload in batches ------------------------

    def extend(self, lease: Lease, *, seconds: float) -> Lease:
        """Make a lease expire ``seconds`` from now. A worker calls this regularly, as a heartbeat."""
        row = replace(lease.row, lease_until=self._runtime.now() + seconds)
        refused = self._table.replace(row, guard=Guard.of(row, "IN_PROGRESS"))
        if refused is None:
            return replace(lease, row=row)
        if refused.row is not None and _token_of(refused.row) == _token_of(row):  # the attempt has ended or advanced
            return lease
        raise LostLease("another worker has taken this message over; its lease cannot be extended")

    def advance(self, lease: Lease, writes: Any, position: Position, *, receive_count: int = 0) -> Lease | WriteRefused:
        """Commit one batch of a load with its new position, and return the new lease.

        The *position* says how many items are committed. It's appended to the row's token and fingerprint, so a
        repeated or delayed write fails its guard, and can't apply a batch twice or move the position back.
        """
        row = self._changed(
            lease.row,
            owner=f"{_token_of(lease.row)}/{position.loops}/{position.items}",
            fingerprint=lease.row.fingerprint_at(position),
            attempts=0,  # progress resets the count of failures
            attempts_spent=receive_count,  # so that the receives so far don't lengthen the next backoff
            message=None,
            last_code=None,
            last_message=None,
        )
        result = self._commit(lease, row, writes, self._runtime.new_id())
        if isinstance(result, WriteRefused):
            return result
        return Lease(result, possibly_crashing=False, copy=lease.copy)

    # --- Dead-lettering: mark the row, send a copy to the DLQ, and mark the row again ---------------------------------

    def start_dead_lettering(
        self,
        row: InboxRow,
        delivery: Delivery,
        *,
        code: str,
        text: str,
        lease_seconds: float,
        envelope: Envelope | None = None,  # to keep in the row, so that it can be resent after it expires from the DLQ
        holds_lease: bool = False,
    ) -> InboxRow:
        """Mark a row as ``DEAD_LETTERING``, so that if this consumer crashes, the next delivery sends the copy.

        Call this if you hold the row's lease, if its attempts are used up, or to resume an unfinished dead-lettering.

        This state has a lease too, or the row could get stuck: after a crash, SQS may move the message to the DLQ
        itself, and its redrive looks like a different message. At worst, the DLQ ends up with two copies.
        """
        spent = row.attempts_spent if row.state == "DEAD_LETTERING" else max(1, row.attempts)  # only for reports
        dead_lettering = self._changed(
            row,
            state="DEAD_LETTERING",
            owner=self._runtime.new_id(),
            sqs_message_id=delivery.sqs_message_id,
            lease_until=self._runtime.now() + lease_seconds,
            attempts=0,  # a redrive starts from zero
            attempts_spent=spent,
            message=encode_copy(envelope, delivery) if envelope and self._keep_messages else row.message,
            last_code=code,
            last_message=text,
        )
        # `with_lease` also compares the expiry, so that a lease that was just renewed isn't taken from its holder. The
        # holder skips that, because it doesn't know the stored expiry if the response to its last renewal was lost.
        self._replace(dead_lettering, Guard.of(row, with_lease=not holds_lease))
        return dead_lettering

    def finish_dead_lettering(self, row: InboxRow) -> None:
        """Mark a row as ``DEAD_LETTERED``, once its copy is in the DLQ."""
        dead_lettered = self._changed(row, state="DEAD_LETTERED", lease_until=0.0)
        self._replace(dead_lettered, Guard.of(row, "DEAD_LETTERING"))

    def reopen(self, row: InboxRow) -> None:
        """Change a row from ``DEAD_LETTERING`` back to ``FAILED``, because the consumer's DLQ has been removed."""
        failed = self._changed(row, state="FAILED", lease_until=0.0)
        self._replace(failed, Guard.of(row, "DEAD_LETTERING", with_lease=True))

    def start_dead_lettering_apart(
        self, delivery: Delivery, *, code: str, text: str, lease_seconds: float
    ) -> InboxRow | None:
        """Start dead-lettering a message that has no row of its own, because it's undecodable or a `Conflict`.

        It gets a separate row, keyed by its SQS message ID, so that no event's row changes. Return that row, or None if
        the message was already dead-lettered, skipped, or erased.
        """
        now = self._runtime.now()
        new = InboxRow(
            key=tables.dead_letter_key(delivery.sqs_message_id),
            state="DEAD_LETTERING",
            consumer=self._consumer,
            sqs_message_id=delivery.sqs_message_id,
            owner=self._runtime.new_id(),
            first_seen_at=now,
        )
        row = self._changed(new, lease_until=now + lease_seconds, last_code=code, last_message=text)
        if delivery.receive_count > 1:  # an earlier release may have begun this, under another key
            row = under_former_key(self._table, row)
        refused = self._table.replace(row, guard=None)  # without a guard, the row must not exist yet
        if refused is None or refused.row is None:
            return row
        if refused.row.is_settled:
            return None
        if error := refused.row.version_error:
            raise LostLease(str(error))
        if refused.row.owner != row.owner:  # an earlier delivery didn't finish, so take over
            self._replace(row, Guard.of(refused.row))
        return row

    # --- Building and writing rows ------------------------------------------------------------------------------------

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

    def _key_of(self, envelope: Envelope) -> str:
        """Return the key of an event's row, which is made of the consumer, the tenant, and the idempotency key."""
        tenant_id = envelope.tenant_id
        if (former := getattr(envelope, "former_tenant_id", None)) is not None:  # an earlier release's spelling
            tenant_id = stored_tenant(self._table, self._consumer, envelope, former)
        return tables.inbox_key(consumer=self._consumer, tenant_id=tenant_id, idempotency_key=envelope.idempotency_key)

    def _changed(self, row: InboxRow, *, at: float | None = None, **changes: object) -> InboxRow:
        """Return a copy of a row with these changes, and with its ``updated_at`` and ``ttl`` renewed."""
        now = self._runtime.now() if at is None else at
        ttl = NEVER if row.ttl == NEVER else self._expiry(now)
        return replace(row, updated_at=now, ttl=ttl, **changes)  # type: ignore[arg-type]

    def _expiry(self, now: float) -> int:
        return int(now) + self.ttl_seconds

    def _replace(self, row: InboxRow, guard: Guard | None) -> None:
        """Write a row, or raise `LostLease`, unless an earlier request has already written it."""
        refused = self._table.replace(row, guard=guard)
        if refused is not None and not _is_own_write(refused.row, row.owner, row.state):
            raise LostLease("another worker has taken this message over")


def _may_have_crashed(taken: Taken) -> bool:
    """Whether an earlier attempt may have crashed its process. One that committed a batch of a load is no suspect."""
    row = taken.row
    load_advanced = row.attempts == 1 and row.position.loops > 0  # a committed batch resets the count
    return (taken.interrupted and not load_advanced) or row.last_code == ErrorCode.HANDLER_CRASHED


def _is_own_write(row: InboxRow | None, owner: str, state: str) -> bool:
    """Whether the stored row is the one that we tried to write, so that an earlier request must have succeeded."""
    return row is not None and row.owner == owner and row.state == state


def _token_of(row: InboxRow) -> str:
    """Return a row's owner token, without the position that a load appends to it."""
    return row.owner.partition("/")[0]
