"""Decides whether a delivery may take the lease on an inbox row, and what to do if it may not.

Throughout, ``wanted`` is the row that the delivery is trying to write, with its own token and lease. See
docs/internals/protocol.md#at-the-gate.
"""

from enum import Enum, auto
from typing import Final

from claim_check.inbox.rows import InboxRow

UNLIMITED_ATTEMPTS: Final = 1_000_000_000


class Verdict(Enum):
    """Why a delivery did not get the lease."""

    DONE = auto()
    """The row was completed under this attempt's own token. Acknowledge the message."""

    DUPLICATE = auto()
    """The event is already completed. Acknowledge the message."""

    CONFLICT = auto()
    """The idempotency key was already used for different content."""

    WAIT = auto()
    """Another delivery holds the lease. Return the message to the queue."""

    DEAD_LETTERED = auto()
    """A copy of this message is already in the DLQ. Acknowledge the message."""

    FINISH_DEAD_LETTERING = auto()
    """An earlier delivery of this message started to dead-letter it, but hasn't finished."""

    EXHAUSTED = auto()
    """The event has no attempts left. Dead-letter the message with the reason for its last failure."""


def may_take(  # noqa: PLR0911 - one return for each case of the protocol
    row: InboxRow | None, wanted: InboxRow, *, now: float, max_attempts: int
) -> bool:
    """Whether a delivery may take the lease, given the stored ``row``.

    A redriven message has a new SQS message ID, which is how the gate tells it from a redelivery of the original.

    The database has to evaluate this rule atomically with the write, so `claim_check.dynamodb.inbox` repeats it as a
    condition expression, and `claim_check.sql.inbox` as SQL. Contract tests check that all three agree.
    """
    if row is None:
        return True
    if row.event_fingerprint != wanted.fingerprint or row.attempts >= max_attempts:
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
        case "DEAD_LETTERING":  # SQS moved the message to the DLQ itself, and it was then redriven
            return another_message and lease_ended
        case "COMPLETED":
            return False


def judge(row: InboxRow, wanted: InboxRow, *, now: float, max_attempts: int) -> Verdict:
    """Return why a delivery didn't get the lease on the stored ``row``."""
    if row.event_fingerprint != wanted.fingerprint:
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
