"""What each store does with inbox rows."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

from claim_check._former import former
from claim_check.consume.inbox.rows import InboxRow
from claim_check.errors import ConsumeError
from claim_check.tables import InboxState

if TYPE_CHECKING:
    from claim_check.runtime import Deadline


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
    """The row must still be as it was seen: who owns it, in which state, with which lease, at which position.

    The owner alone is not enough: a delayed request of the gate can restore an earlier token.
    """

    owner: str
    state: InboxState
    lease_until: float | None = None
    fingerprint: str | None = None


@dataclass(frozen=True, slots=True)
class Refused:
    """A conditional write was rejected; `row` is the current row, or None if there is none."""

    row: InboxRow | None


@dataclass(frozen=True, slots=True)
class WriteRefused:
    """The transaction was rejected by a condition of the handler's own write number `index` (from 0)."""

    index: int


@former("steps")
class HandlerTransaction(Protocol):
    """What a handler writes with. Its other members are those of its store."""

    def load(self, items: Iterable[Any], apply: Callable[[list[Any], Any], object], size: int | None = None) -> int:
        """See `claim_check.consume.handler_transaction.BaseTransaction`."""

    def end(self) -> Any:  # noqa: ANN401 - what `InboxTable.complete` of the same store takes
        """The writes, once the handler has returned; later ones raise, since they would be lost."""

    def refusal(self, index: int) -> ConsumeError:
        """The error to raise if the write at ``index`` is rejected."""


class InboxTable(Protocol):
    """Conditional writes of inbox rows. Every one is a single request; none is applied in part.

    All raise `Unavailable` for throttles, conflicts, 5xx and lost responses: it is then unknown whether the write took
    effect, and repeating it is safe.
    """

    def transaction(
        self, deadline: Deadline, end_reading: Callable[[], None]
    ) -> AbstractContextManager[HandlerTransaction]:
        """The transaction of one handler; what `complete` did not commit is undone when the block ends.

        Args:
            deadline: Writes after it are rejected.
            end_reading: Verifies the payload. Called before anything is locked, so that no lock lasts for a download.
        """

    def take(self, wanted: InboxRow, *, now: float, max_attempts: int) -> Taken | Refused:
        """The gate's one conditional update: write ``wanted`` if `claim_check.consume.inbox.may_take` allows it.

        Attempts, the position and the time of first sight carry over from the current row; one attempt is added.

        Raises:
            InvalidEnvelope: The table does not take such a row.
        """

    def replace(self, row: InboxRow, *, guard: Guard | None) -> Refused | None:
        """Write ``row`` if the current one matches the guard (None: if there is no row). None on success."""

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
            row: The completed row, or that with the next position of a load.
            guard: What the current row must match.
            writes: What the handler's transaction has returned at its end.
            token: Makes a repeated request the same request, up to 36 characters.

        Raises:
            CommitFailed: Rejected for a reason that repeating cannot fix (validation, access).
        """


class InboxReader(Protocol):
    """Reads inbox rows for operators and for reconciliations. Only `completed_rows` scans the table.

    All raise `ReadRefused` if the table denies access, and `Unavailable` for throttles, 5xx and lost responses.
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

    def state_row(self, key: str) -> InboxRow | None:
        """A row with only the fields of `claim_check.states.settings.STATE_ATTRIBUTES`; None if there is none."""

    def delete(self, key: str) -> None:
        """Delete a row, such as that of a test event."""

    def changed_rows(
        self, *, after: float, tenants: Collection[str], on_skipped: Callable[[int], object]
    ) -> Iterator[InboxRow]:
        """Rows that were changed since a time, of these tenants or of all, in no order; lazily.

        DynamoDB reads the whole table. Between two pages, ``on_skipped`` gets the number of rows that were read and did
        not match, so that the caller can show progress, or raise to end the scan.
        """

    def tenant_rows(self, tenant_id: str) -> Iterator[InboxRow]:
        """All rows of a tenant, in no order; lazily. DynamoDB reads the whole table."""

    def consumers(self, *, rows: int) -> set[str]:
        """Names of the consumers in a sample of so many rows."""
