"""The ledger: what was applied of each object, and what an event means for that.

A row never goes back. Its state is one that the bucket had at or after the event of its sequencer. Where the state is
that very event's (`LedgerRow.exact`), a later event may be applied as it is. Where the bucket itself was read, the
state may be later than any event so far, so that the bucket is read again.

In a bucket with versions, an old version can still be read, and its event can have a later sequencer than that of the
current one. Sequencers alone therefore never decide between two versions: see `is_certainly_newer` and
`Verdict.PROBABLY_STALE`.

The bucket is also read when an event has no sequencer, and because deleting a version makes an older one current
without any event.

The version recorded in a row may not have been current when it was applied, so an event with an earlier sequencer is
checked against the bucket before it's treated as stale.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import TYPE_CHECKING, Final, Protocol

from claim_check.ingest.events import ObjectEvent, ObjectState, same_second
from claim_check.tables import LEDGER_STATES, unknown_state

if TYPE_CHECKING:
    from claim_check.consume.inbox import WriteRefused
    from claim_check.dynamodb.transaction import TableWrite
    from claim_check.errors import UnsupportedVersion
    from claim_check.settings import SequencerPad
    from claim_check.tables import LedgerState

CLOCK_SECONDS: Final = 60
"""How far the clocks of S3 and of this process may be apart."""

VERIFICATION: Final = "Verification"
"""Kind of the rows that `claim-check verify` writes before it puts an object, for which no handler is called."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LedgerRow:
    """What was last applied of one object.

    Attributes:
        revision: Unique id of the write.
        sequencer: No event up to this one is applied any more; None if none is known.
        exact: Whether the state is that of ``sequencer``; otherwise it is that of the bucket at some later time.
        modified_at: When the object was written according to the store, epoch seconds.
        ttl: When DynamoDB may delete the row, epoch seconds; tombstones only.
    """

    bucket: str
    key: str = field(repr=False)
    state: LedgerState
    revision: str
    sequencer: str | None = None
    exact: bool = False
    kind: str = ""
    version_id: str | None = None
    etag: str | None = None
    size: int | None = None
    modified_at: float | None = None
    applied_at: float = 0.0
    ttl: int | None = None

    @property
    def object(self) -> ObjectState | None:
        """The object that was applied; None if its absence was."""
        if self.state == "DELETED":
            return None
        return ObjectState(self.version_id, self.etag, self.size, self.modified_at)


@dataclass(frozen=True, slots=True)
class LedgerRefused:
    """The row has changed since it was read; `row` is the present one, or None if there is none."""

    row: LedgerRow | None


class LedgerTable(Protocol):
    """Conditional writes of ledger rows. Every one is a single request; none is applied in part.

    All raise `Unavailable` for throttles, conflicts, 5xx and lost answers: it is then unknown whether a write took
    effect, and repeating the same one is safe.
    """

    def read(self, *, bucket: str, key: str) -> LedgerRow | None:
        """The row as it is now, never an earlier one."""

    def write(
        self, row: LedgerRow, *, seen: str | None, writes: Sequence[TableWrite]
    ) -> LedgerRefused | WriteRefused | None:
        """Write a row and the handler's writes in one transaction, if the row is as it was read. None on success.

        Args:
            row: The row; its revision also makes a repeated request the same request.
            seen: Revision that was read; None if there was no row.
            writes: The handler's writes.

        Raises:
            CommitFailed: Refused for a reason that a retry cannot fix (validation, access).
        """

    def count_failure(self, sqs_message_id: str, *, receive_count: int, expires_at: int) -> int:
        """Count a failure of a handler for a message, once for each receive; returns how many there were.

        Args:
            sqs_message_id: SQS's id of the message.
            receive_count: How often the message was received: a repeated call counts once.
            expires_at: When DynamoDB may delete the count, epoch seconds.
        """

    def first_failure(self, sqs_message_id: str, *, now: float, expires_at: int) -> float:
        """When a handler first failed for a message, epoch seconds. The first call records ``now``."""

    def rows(self, *, bucket: str, prefix: str, start_after: str) -> Iterator[LedgerRow]:
        """Rows of a bucket whose keys come after ``start_after``, tombstones too, in the order of the keys' bytes.

        Lazily: memory does not grow with the number of rows.
        """


# --- Rules ------------------------------------------------------------------------------------------------------------


class Verdict(Enum):
    """What is to be done about an event."""

    APPLY = "apply"
    """Apply it: it is later than all that was applied."""

    READ_BUCKET = "read bucket"
    """Read the bucket: the event does not say enough."""

    UNDECIDED = "undecided"
    """Read the bucket: the sequencers do not compare."""

    DUPLICATE = "duplicate"
    STALE = "stale"
    PROBABLY_STALE = "probably stale"
    """Stale, unless the bucket is what the event says: the row's version may not have been the current one."""

    OUTDATED = "outdated"
    """A synthetic event whose ledger row has changed since."""


def unknown_state_of(row: LedgerRow) -> UnsupportedVersion | None:
    """The error to report if this version does not know the state or the format of a row."""
    return None if row.state in LEDGER_STATES else unknown_state("ledger", row.state)


def judge(row: LedgerRow | None, event: ObjectEvent, *, now: float, tombstone_seconds: int) -> Verdict:  # noqa: PLR0911 - one rule each
    """What an event means for a row.

    If the event is older than ``tombstone_seconds``, a missing row does not mean that it is new.

    Raises:
        UnsupportedVersion: This version does not know the state of the row.
    """
    if row is not None and (error := unknown_state_of(row)):
        raise error
    if event.seen is not None:
        same = event.seen.revision == (None if row is None else row.revision)
        return Verdict.READ_BUCKET if same else Verdict.OUTDATED
    comparison = None if row is None else order(event.sequencer, row.sequencer)
    if comparison == 0:
        return Verdict.DUPLICATE
    if row is not None and comparison is not None and comparison < 0:
        read_by_version = row.exact and row.state == "PRESENT" and row.version_id is not None
        return Verdict.PROBABLY_STALE if read_by_version else Verdict.STALE
    if event.sequencer is None:
        return Verdict.UNDECIDED
    if row is not None and row.sequencer is not None and comparison is None:
        return Verdict.UNDECIDED
    if event.action == "look" or (event.action == "put" and event.version_id is None and event.etag is None):
        return Verdict.READ_BUCKET
    if row is None:
        known = event.occurred_at is not None and now - event.occurred_at <= tombstone_seconds
        return Verdict.APPLY if known else Verdict.READ_BUCKET
    return Verdict.APPLY if row.exact and row.sequencer is not None else Verdict.READ_BUCKET


def is_certainly_newer(row: LedgerRow | None, state: ObjectState, *, now: float, tombstone_seconds: int) -> bool:
    """Whether an object was written after the state of a row. If not, it may replace it only while it is current."""
    if state.modified_at is None:
        return False
    if row is None:  # if it was removed since, there would still be a tombstone
        return state.modified_at > now - tombstone_seconds
    if row.state == "DELETED":  # the bucket had no current object when the tombstone was written
        return state.modified_at > row.applied_at + CLOCK_SECONDS
    if row.modified_at is None:
        return False
    return state.modified_at > row.modified_at and not same_second(state.modified_at, row.modified_at)


def matches_event(current: ObjectState | None, event: ObjectEvent) -> bool:
    """Whether the bucket, as it is now, is what an event says."""
    if event.seen is not None:
        return event.seen.etag == (None if current is None else current.etag)
    match event.action:
        case "look":
            return True
        case "delete":
            return current is None
        case "put":
            named = event.version_id is not None or event.etag is not None
            return current is not None and (not named or current.same_as(event.state))


def already_applied(row: LedgerRow | None, current: ObjectState | None) -> bool:
    """Whether the ledger has the current state of the bucket."""
    if row is None:
        return False
    applied = row.object
    if current is None:
        return applied is None
    return applied is not None and applied.same_as(current)


def row_after(
    row: LedgerRow | None,
    event: ObjectEvent,
    current: ObjectState | None,
    *,
    exact: bool,
    revision: str,
    now: float,
    tombstone_seconds: int,
    pad: SequencerPad,
) -> LedgerRow:
    """The row once a state was applied.

    ``current`` is what was applied, None for the object's absence; ``exact``: it is the event's own state.
    """
    before = None if row is None else row.sequencer
    tombstone = LedgerRow(
        bucket=event.bucket,
        key=event.key.text,
        state="DELETED",
        revision=revision,
        sequencer=event.sequencer if exact else latest(event.sequencer, before, pad),
        exact=exact,
        kind=event.kind,
        version_id=event.version_id if exact else None,
        applied_at=now,
        ttl=int(now) + tombstone_seconds,
    )
    if current is None:
        return tombstone
    return replace(
        tombstone,
        state="PRESENT",
        version_id=current.version_id,
        etag=current.etag,
        size=current.size,
        modified_at=current.modified_at,
        ttl=None,
    )


def effect_token(row: LedgerRow | None, event: ObjectEvent) -> str:
    """Names an effect: the same whenever it is tried again, and never that of another one."""
    position = event.sequencer or f"after {None if row is None else row.revision}"
    return hashlib.sha256(f"{event.bucket}/{event.key.text}/{position}".encode()).hexdigest()


# --- Sequencers -----------------------------------------------------------------------------------------------------
# They order the events of one key; sequencers of different keys do not compare. A sequencer is hexadecimal and begins
# with a time of fixed width. Mostly both have one length and compare as text. For unequal lengths AWS's user guide pads
# the shorter on the right, older texts on the left. So such a comparison never decides alone: the bucket is asked.


def newer(a: str, b: str, pad: SequencerPad = "right") -> bool:
    """Whether sequencer ``a`` is later than ``b``.

    The shorter one is filled with zeros on the side ``pad``.
    """
    width = max(len(a), len(b))
    fill = str.ljust if pad == "right" else str.rjust
    return fill(a, width, "0").upper() > fill(b, width, "0").upper()


def order(a: str | None, b: str | None) -> int | None:
    """1 if ``a`` is later than ``b``, 0 if they are one event, -1 if it is earlier; None if that is not certain."""
    if a is None or b is None or len(a) != len(b):
        return None
    a = a.upper()
    b = b.upper()
    return (a > b) - (a < b)


def is_from_the_future(sequencer: str | None, now: float) -> bool:
    """Whether a sequencer is later than now, so that S3 did not make it: above its last 32 bits are epoch seconds."""
    return sequencer is not None and int(sequencer, 16) >> 32 > now + CLOCK_SECONDS


def latest(a: str | None, b: str | None, pad: SequencerPad) -> str | None:
    """The later of two sequencers, either of which may be missing."""
    if a is None or b is None:
        return b if a is None else a
    return a if newer(a, b, pad) else b
