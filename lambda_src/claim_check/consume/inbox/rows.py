"""The inbox's record of an event, and what it says about the event."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final, NamedTuple

from claim_check import tables
from claim_check.errors import ErrorCode, UnsupportedVersion
from claim_check.tables import INBOX_STATES, InboxState, unknown_state

UNFINISHED: Final[tuple[InboxState, ...]] = ("IN_PROGRESS", "FAILED", "DEAD_LETTERING")
"""States in which a consumer has more to do."""

RERUN: Final = "Rerun"
"""Code of a row that was reopened, until its message is received."""

REOPENED: Final = "reopened by an operator; its message was not received yet"
REOPENED_AFTER_SKIP: Final = f"skipped, and then {REOPENED}"
"""Stored as the text of a reopened row, so that a repeated command still knows that the event was skipped."""

SKIPPED: Final = "Skipped"
"""Code of a row that an operator has completed without its handler."""

ERASED: Final = "Erased"
"""Code of a completed row that has no data of its event any more."""

DELETED: Final = "Deleted"
"""Code of a dead-lettered row whose message an operator has deleted."""

WITHDRAWN: Final = "Withdrawn"
"""Code of the record of a rejected message that has since passed the consumer's checks. It is not an event."""

PAUSED: Final = "Paused"
"""Code of a row whose load was stopped at a commit, until the next delivery continues it."""

REPLACING: Final = "replacing-"
"""How the owner of a row begins whose payload was replaced, until the new message is received. See `replaced_key`."""

NEVER: Final = 32_503_680_000
"""Time to live of a row that does not expire: the year 3000. No change of the row shortens it."""

FILE_ID_PREFIX: Final = "file-"
"""How the ID of a dropped file begins."""

POSITION_MARK: Final = "@"
DIGEST_MARK: Final = "~"
"""The fingerprint of a partly loaded event ends with ``~digest@loops/items``, or only with the second part.

See docs/internals/decisions.md#the-position-of-a-load-is-part-of-the-fingerprint.
"""


class Position(NamedTuple):
    """How far the loads of a handler are committed.

    Attributes:
        loops: Loads that have begun.
        items: Committed items of all these loads.
        digest: Identifies these items. ``tx.resumable`` has none.
    """

    loops: int = 0
    items: int = 0
    digest: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class InboxRow:
    """The inbox's record of one identity (or of one dead-lettered message without one).

    Times are epoch seconds. ``attempts_spent`` has the attempts of a dead-lettered event, or the receives that a load
    had used at its last commit.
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

    @property
    def event_fingerprint(self) -> str:
        """`Envelope.fingerprint` of its event."""
        return self.fingerprint.partition(POSITION_MARK)[0].partition(DIGEST_MARK)[0]

    @property
    def position(self) -> Position:
        """How far its load is committed. A completed row has none, unless an operator has skipped it."""
        before, _, position = self.fingerprint.partition(POSITION_MARK)
        if not position:
            return Position()
        loops, _, items = position.partition("/")
        return Position(int(loops), int(items), before.partition(DIGEST_MARK)[2])

    def fingerprint_at(self, position: Position) -> str:
        """Its fingerprint once a load is committed that far."""
        digest = f"{DIGEST_MARK}{position.digest}" if position.digest else ""
        return f"{self.event_fingerprint}{digest}{POSITION_MARK}{position.loops}/{position.items}"


def unknown_state_of(row: InboxRow) -> UnsupportedVersion | None:
    """The error to report if this version does not know the state or the format of a row."""
    return None if row.state in INBOX_STATES else unknown_state("inbox", row.state)


def can_be_rerun(row: InboxRow) -> bool:
    """Whether a row is completed, or was reopened and its message not received yet."""
    return row.state == "COMPLETED" or (row.state == "FAILED" and row.last_code == RERUN)


def was_skipped(row: InboxRow) -> bool:
    """Whether a row that `can_be_rerun` was completed by an operator, rather than by its handler."""
    return row.last_code == SKIPPED or (row.last_code == RERUN and row.last_message == REOPENED_AFTER_SKIP)


def is_erased(row: InboxRow) -> bool:
    """Whether a row has no data of its event any more. In other states, the code is that of a handler's error."""
    return row.state == "COMPLETED" and row.last_code == ERASED


def is_rejection(row: InboxRow) -> bool:
    """Whether a row is keyed by the SQS message ID of a rejected message, rather than by an event."""
    return row.key in tables.dead_letter_keys(row.sqs_message_id)


def is_withdrawn(row: InboxRow) -> bool:
    """Whether a row is all that remains of a rejection that no longer applies."""
    return row.state == "COMPLETED" and row.last_code == WITHDRAWN


def event_key(row: InboxRow) -> str:
    """The key of the event that a row is about. A rejection has the hash of the event's ID as its fingerprint."""
    if is_rejection(row) and row.tenant_id and row.fingerprint:
        return tables.inbox_key_of_hash(consumer=row.consumer, tenant_id=row.tenant_id, id_hash=row.fingerprint)
    return row.key


def is_paused(row: InboxRow) -> bool:
    """Whether a load waits for the next delivery of its message. Nothing has failed."""
    return row.state == "FAILED" and row.last_code == PAUSED


def awaits_replacement(row: InboxRow) -> bool:
    """Whether the payload of an event was replaced, and its new message is not received, or was never sent."""
    return row.state == "DEAD_LETTERED" and row.owner.startswith(REPLACING)


def is_replaced_record(row: InboxRow) -> bool:
    """Whether a row is that of `replaced_key` or `linked_id`, and so no event."""
    return row.state == "COMPLETED" and row.owner == REPLACING


def linked_id(row: InboxRow) -> str | None:
    """For a row that only stands in for the event of a file from before ``once_per``: the ID of that event."""
    return row.message_id if is_replaced_record(row) else None


def is_of_file(row: InboxRow) -> bool:
    """Whether a row is that of a dropped file."""
    return re.fullmatch(f"{FILE_ID_PREFIX}[0-9a-f]{{32}}", row.message_id or "") is not None


def is_abandoned_load(row: InboxRow) -> bool:
    """Whether an operator has deleted the message of a partial load, and so may have undone its items."""
    return row.state == "DEAD_LETTERED" and row.last_code == DELETED and row.position.loops > 0


def replaced_key(row_key: str, fingerprint: str) -> str:
    """Key of the row that exists if this payload of an event was replaced. It has no data, like an erased row.

    Only the content in ``fingerprint`` counts, so that the key of an object is enough to find it.
    """
    consumer, tenant_id, _ = row_key.split("#")
    content = fingerprint.partition(":")[0]
    return tables.inbox_key(consumer=consumer, tenant_id=tenant_id, idempotency_key=f"{row_key}\0{content}")


def last_reason(row: InboxRow) -> tuple[str, str]:
    """Code and text of the error for which a row is dead-lettered."""
    if row.state == "IN_PROGRESS" or row.last_code is None:
        return ErrorCode.HANDLER_CRASHED, "an attempt was never closed: the process died or ran out of time"
    return row.last_code, row.last_message or ""


def is_overdue(row: InboxRow, now: float) -> bool:
    """Whether a lease has expired before its work was done."""
    return row.state in {"IN_PROGRESS", "DEAD_LETTERING"} and row.lease_until <= now


def is_stuck(row: InboxRow, now: float, *, after_seconds: float) -> bool:
    """Whether the lease of an unfinished row ended, or its last attempt failed, more than so many seconds ago."""
    idle_since = row.updated_at if row.state == "FAILED" else row.lease_until
    return row.state in UNFINISHED and now - idle_since > after_seconds
