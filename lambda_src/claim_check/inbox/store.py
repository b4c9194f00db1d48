"""The interface that a database implements to hold the inbox.

The database must provide three conditional writes: `InboxTable.take` for the gate, `InboxTable.complete` for the
commit, and `InboxTable.replace` for every other change to a row.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from typing import Any, Protocol

from claim_check.inbox.rows import InboxRow
from claim_check.spec.tables import InboxState
lazy from claim_check.inbox.row_filter import RowFilter
lazy from claim_check.runtime import Deadline
lazy from claim_check.sharing.turns import Unlock


@dataclass(frozen=True, slots=True)
class Taken:
    """The gate's write succeeded. ``row`` is now stored, and ``interrupted`` means that it was ``IN_PROGRESS``."""

    row: InboxRow
    interrupted: bool


def taken(wanted: InboxRow, before: InboxRow | None) -> Taken:
    """Return the row as it's stored once the lease is taken. Its history and load position come from ``before``."""
    if before is None:
        return Taken(replace(wanted, attempts=1), interrupted=False)
    row = replace(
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


@dataclass(frozen=True, slots=True, kw_only=True)
class Guard:
    """The values that the stored row must still have for a write to succeed. A field that is None matches any value.

    Once a consumer has taken the lease, all its writes to the row use a guard. Each lease has its own ``owner`` token,
    so comparing ``owner`` stops a consumer that has lost its lease.

    The token alone isn't enough. Suppose that consumer A's request for the lease is delayed in the network. Meanwhile,
    consumer B commits a batch of a resumable load. When A's request arrives, it can store A's token, although A doesn't
    know about B's batch. Every batch changes ``fingerprint``, so comparing that field stops A.
    """

    owner: str
    state: InboxState
    lease_until: float | None = None
    fingerprint: str | None = None

    @classmethod
    def of(cls, row: InboxRow, state: InboxState | None = None, *, with_lease: bool = False) -> Guard:
        """Require the stored row to have the owner token and position of ``row``, and its state or ``state``."""
        lease_until = row.lease_until if with_lease else None
        return cls(
            owner=row.owner, state=state or row.state, lease_until=lease_until, fingerprint=row.fingerprint or None
        )


@dataclass(frozen=True, slots=True)
class Refused:
    """A conditional write was rejected. ``row`` is the stored row, or None if there isn't one."""

    row: InboxRow | None


@dataclass(frozen=True, slots=True)
class WriteRefused:
    """The transaction was rejected because of one of the handler's writes. ``index`` is its position, from 0."""

    index: int


class InboxTable(Protocol):
    """Conditional writes of inbox rows. Each one is atomic.

    They raise `Unavailable` after throttling, a transaction conflict, a server error, or a lost response. The write may
    or may not have taken effect, and it's safe to repeat.
    """

    @property
    def try_turn_lock(self) -> Callable[[str, float], Unlock | None] | None:
        """A function that locks out a consumer's other processes, or None if the database has no such lock.

        It takes the consumer's name and the most seconds to hold the lock. See `claim_check.sharing.turns`.
        """

    def transaction(self, deadline: Deadline, end_reading: Callable[[], None]) -> AbstractContextManager[Any]:
        """Open a ``tx`` for a handler. Anything that `complete` hasn't committed is discarded when the block ends.

        Writes are rejected after the ``deadline``. ``end_reading`` reads and verifies the rest of the payload. It's
        called before anything is locked, so that no lock is held during a download.
        """

    def take(self, wanted: InboxRow, *, now: float, max_attempts: int) -> Taken | Refused:
        """Take the lease atomically if `claim_check.inbox.may_take` allows it, as `claim_check.inbox.taken` describes.

        Raises:
            InvalidEnvelope: The database can't store one of the row's values.
        """

    def replace(self, row: InboxRow, *, guard: Guard | None) -> Refused | None:
        """Write ``row`` if the stored row matches ``guard``, or, without one, doesn't exist. Return None on success."""

    def complete(self, row: InboxRow, *, guard: Guard, writes: Any, token: str) -> Refused | WriteRefused | None:
        """Commit ``row`` and the result of `UnitOfWork.end` if ``guard`` matches. Return None on success.

        ``token`` has up to 36 characters, and lets the database recognize a repeated request.

        Raises:
            CommitFailed: The commit was rejected for a reason that a retry can't fix, such as denied access.
        """


def look(table: InboxTable, key: str, *, consumer: str) -> InboxRow | None:
    """Return the row with this key, if there is one.

    A consumer may not be allowed to read rows, so this makes a write whose condition fails, which returns the row.
    """
    nothing = InboxRow(key=key, state="COMPLETED", consumer=consumer, sqs_message_id="")
    refused = table.replace(nothing, guard=Guard(owner="nobody", state="FAILED"))
    return None if refused is None else refused.row


class InboxReader(Protocol):
    """Reads inbox rows for operators and for reconciliation. Only `completed_rows` scans the table.

    The methods raise `ReadRefused` if access is denied, and `Unavailable` after throttling, a server error, or a lost
    response.
    """

    def rows(self, keys: Sequence[str]) -> Mapping[str, InboxRow]:
        """Return the rows with these keys, leaving out any that don't exist. There's no limit on the number of keys."""

    def open_rows(self, consumer: str, *, state: InboxState | None = None) -> Iterator[InboxRow]:
        """Yield a consumer's rows that aren't completed.

        In DynamoDB, the rows come from a sharded secondary index. Within each shard, the least recently changed rows
        come first.

        Under sustained load, the results can omit events that the consumer is processing for the first time. To save
        DynamoDB write units, a busy consumer doesn't index such a row until the attempt fails or the lease is extended.
        """

    def open_shards(self, consumer: str) -> Sequence[Iterable[InboxRow]]:
        """Return the rows of `open_rows` in one or more shards, which are read lazily and which no row moves between.

        A resumed reconciliation skips the shards that it has finished.
        """

    def completed_rows(self, consumer: str, *, after: float, before: float) -> Iterator[InboxRow]:
        """Yield a consumer's rows that were completed between two times, in any order. This reads the whole table."""


class InboxStore(InboxTable, InboxReader, Protocol):
    """Everything that consumers and operators need from a database that holds the inbox.

    To support a database other than DynamoDB and PostgreSQL:

    1. Implement this protocol, and `claim_check.outbox.rows.OutboxStore`.
    2. In ``tests/stores``, add a fixture to ``test_inbox_table.py``, ``test_inbox_reader.py``, and
       ``test_outbox_table.py``, and add its name to ``case`` in ``conftest.py``.
    3. Pass the store to ``die_everywhere`` and ``fail_everywhere`` from ``tests/support/crash_points.py``, as
       ``tests/guarantees/faults/test_statement_boundaries.py`` does.
    4. Open it in `claim_check.inbox_stores`.
    """

    def state_row(self, key: str) -> InboxRow | None:
        """Return a row with only the fields in `claim_check.spec.state_settings.STATE_ATTRIBUTES`, or None."""

    def delete(self, key: str) -> None:
        """Delete a row, for example after a test event."""

    def changed_rows(self, wanted: RowFilter) -> Iterator[InboxRow]:
        """Yield the rows that pass a filter, in any order. DynamoDB reads the whole table."""

    def tenant_rows(self, tenant_id: str) -> Iterator[InboxRow]:
        """Yield all of a tenant's rows, in any order. DynamoDB reads the whole table."""

    def consumers(self, *, rows: int) -> set[str]:
        """Return the consumer names found in a sample of up to ``rows`` rows."""
