"""The rule of the gate: which worker may handle a message."""

from __future__ import annotations

import dataclasses
from enum import Enum, auto
from typing import Final

from claim_check.consume.inbox.rows import InboxRow
from claim_check.consume.inbox.store import Taken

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
        case "DEAD_LETTERING":  # SQS's own moves and redrives may come before an unfinished dead-lettering ends
            return another_message and lease_ended
        case "COMPLETED":
            return False


def taken(wanted: InboxRow, before: InboxRow | None) -> Taken:
    """What the gate makes of a row: one attempt more, the history and the position of the current row kept.

    A row that was redriven once stays marked, whatever takes it later.
    """
    if before is None:
        return Taken(dataclasses.replace(wanted, attempts=1), interrupted=False)
    row = dataclasses.replace(
        wanted,
        fingerprint=before.fingerprint,
        attempts=before.attempts + 1,
        attempts_spent=before.attempts_spent,
        redriven=wanted.redriven or before.redriven,
        last_code=before.last_code,
        last_message=before.last_message,
        first_seen_at=before.first_seen_at,
    )
    return Taken(row, interrupted=before.state == "IN_PROGRESS")


def judge(row: InboxRow, wanted: InboxRow, *, now: float, max_attempts: int) -> Verdict:
    """What a row that rejected the gate means for this delivery."""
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
