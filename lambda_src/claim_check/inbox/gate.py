"""The gate's rules: `may_take` says whether a delivery gets the lease on its event, and `judge` says why not.

Both compare the stored inbox ``row`` with ``wanted``, the row that the delivery is trying to write. In a row:

- ``fingerprint`` identifies the event's content: the payload's SHA-256, the event type, and its version. A load appends
  its progress, which ``event_fingerprint`` leaves out.
- ``owner`` is a random token, which is new for each lease.
- ``sqs_message_id`` stays the same when SQS redelivers a message, but a redriven or republished one has a new ID.
"""

from enum import Enum, auto

from claim_check.inbox.rows import InboxRow


def may_take(  # noqa: PLR0911 - one return for each case of the protocol
    row: InboxRow | None, wanted: InboxRow, *, now: float, max_attempts: int
) -> bool:
    """Whether a delivery may take the lease.

    The database evaluates this rule atomically with the write, so only one of two racing deliveries wins. For that,
    `claim_check.dynamodb.inbox` and `claim_check.sql.inbox` repeat it. Contract tests check that all three agree.
    """
    if row is None:  # the event is new
        return True
    if row.event_fingerprint != wanted.fingerprint or row.attempts >= max_attempts:
        return False
    another_message = row.sqs_message_id != wanted.sqs_message_id
    lease_ended = row.lease_until <= now
    match row.state:
        case "COMPLETED":
            return False
        case "FAILED":  # this is the retry
            return True
        case "IN_PROGRESS":  # its consumer may have crashed. If it's only slow, the new token stops its commit
            return lease_ended
        case "DEAD_LETTERED":  # a redrive starts again, but a redelivery of the original doesn't
            return another_message
        case "DEAD_LETTERING":  # a consumer died midway, SQS moved the message to the DLQ itself, and it was redriven
            return another_message and lease_ended


class Verdict(Enum):
    """Why a delivery didn't get the lease, and what to do with its message."""

    DUPLICATE = auto()
    """The event is already completed, perhaps by a consumer that crashed right after its commit. Delete the message."""
    DONE = auto()
    """The event is completed, under the very token that this delivery tried to write. Delete the message."""
    CONFLICT = auto()
    """The idempotency key was already used for different content. Dead-letter the message, and leave the row alone."""
    WAIT = auto()
    """Another delivery holds the lease, and may still fail. Leave the message in the queue."""
    EXHAUSTED = auto()
    """The event has no attempts left. Dead-letter the message with the reason for its last failure."""
    FINISH_DEAD_LETTERING = auto()
    """An earlier delivery of this message started to dead-letter it, but hasn't finished. Send the copy again."""
    DEAD_LETTERED = auto()
    """A copy of this message is already in the DLQ. Delete the message."""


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
    is_running = row.state == "IN_PROGRESS" and row.lease_until > now
    if row.attempts >= max_attempts and not is_running:  # a last attempt that's still running may succeed
        return Verdict.EXHAUSTED
    return Verdict.WAIT
