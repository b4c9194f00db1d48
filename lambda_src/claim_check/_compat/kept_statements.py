"""Supports ``tx.resumable`` loops on PostgreSQL, where the writes of several iterations share one transaction."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final

from psycopg.pq import TransactionStatus

from claim_check.errors import ConsumeError, InvalidSetting
from claim_check.sql.sessions import listen

if TYPE_CHECKING:
    from claim_check.sql.transaction import Transaction

_DSQL_STEPS: Final = 500
"""The most steps in one Aurora DSQL transaction, which is limited to changing 3,000 rows."""

_USES_TEMPORARY_OR_DEFERRED: Final = b"""
SELECT EXISTS (
  SELECT FROM pg_locks JOIN pg_class ON pg_class.oid = relation
  WHERE pid = pg_backend_pid()
    AND (relpersistence = 't' OR EXISTS (SELECT FROM pg_trigger WHERE tgrelid = relation AND tgdeferrable))
)
"""

_WRITE_BEFORE_LOOP: Final = (
    "the handler has written or locked rows before a loop over tx.resumable(), which it would do again after an "
    "interruption. Fix: do that after the last loop, or with an item: if rows.count == 1. To write between files, "
    "make one loop over a generator of the rows of all files, which also yields an item at the end of each"
)
_LOCAL_BEFORE_LOOP: Final = (
    "a setting or a lock of the transaction, before a loop over tx.resumable(), would end with the first commit. "
    "Fix: repeat the statement for each item, or make it the first one of apply(batch, tx) in tx.load()"
)
_LOOP_IN_BLOCK: Final = (
    "a loop over tx.resumable() cannot commit within copy(), pipeline(), executemany(), stream() or a savepoint. "
    "Fix: open that inside the loop, and make each item a list of many rows. Or open it in apply(batch, tx) of "
    "tx.load(), which makes the batches for you"
)


class KeptStatements:
    """Tracks which writes of a ``tx.resumable`` loop are in the open PostgreSQL transaction and ready to commit.

    This class implements `claim_check._compat.resumable.Steps`. A step is the writes that the handler makes for one
    item of the loop. `PostgresInbox.complete` commits the finished steps.
    """

    def __init__(self, transaction: Transaction) -> None:
        listen()  # the handler itself may have imported SQLAlchemy
        self._sessions = transaction._sessions
        self._transaction = transaction
        self._dsql = transaction._database.dsql
        self._statements = 0
        """The transaction's statement count at the end of the last step."""
        self._steps = 0
        self._has_read_with_functions = False
        """If true, each step is committed separately, because the server only knows if a whole transaction wrote."""

    def begin_loop(self, *, repeated: bool) -> None:  # noqa: ARG002 - writes before a loop are never allowed
        """Raise `InvalidSetting` if the handler wrote to the database before starting a ``tx.resumable`` loop.

        After an interruption, the handler runs again from the top, so it would repeat those writes. Rolling back the
        repeats wouldn't be enough. For example, a repeated ``INSERT`` could fail on a duplicate key, or return a
        different generated key than it did the first time.
        """
        state = self._transaction.state
        if self._sessions.have_changes():
            raise InvalidSetting(_WRITE_BEFORE_LOOP)
        if state is None:
            return
        if state.is_in_block():
            raise InvalidSetting(_LOOP_IN_BLOCK)
        if state.has_local_effects:
            raise InvalidSetting(_LOCAL_BEFORE_LOOP)
        if self._steps:
            has_written = state.counted_statements != self._statements
        else:
            has_written = state.writes > 0 or (self.has_begun and state.has_id())
        if has_written:
            raise InvalidSetting(_WRITE_BEFORE_LOOP)
        self._statements = state.counted_statements

    def has_new_writes(self) -> bool:
        """Return whether the handler has finished any database writes since the last call to `keep`.

        The ``tx.resumable`` loop calls `keep` after each item that wrote something. If the handler uses a library such
        as SQLAlchemy, its writes count as finished only when that library commits.
        """
        state = self._transaction.state
        if state is None or state.counted_statements == self._statements or not self.can_commit():
            return False
        if self._steps or self._dsql or state.has_writes():
            return True
        self._statements = state.counted_statements
        self._has_read_with_functions = True
        return False

    def keep(self, item: int | None) -> bool:  # noqa: ARG002 - the server reports errors at once
        state = self._transaction.state
        if state is not None:
            self._statements = state.counted_statements
            state.has_local_effects = False  # an item's settings and locks aren't meant for a later loop
        self._steps += 1
        return True

    def is_full(self) -> bool:
        return self._has_read_with_functions or (self._dsql and self._steps >= _DSQL_STEPS)

    def can_commit(self) -> bool:
        state = self._transaction.state
        return not (self._sessions.are_open() or (state is not None and state.is_occupied()))

    def drop_step(self) -> bool:
        """Return whether earlier items' writes can still be committed after the handler failed on the current item.

        They can't if the transaction has failed, or if the handler has already run a SQL statement for the current item
        that may have written data.
        """
        state = self._transaction.state
        if state is None or state.status is not TransactionStatus.INTRANS or state.failure is not None:
            return False
        return state.counted_statements == self._statements

    def needs_rest_of_transaction(self) -> bool:
        state = self._transaction.state
        if state is None or self._dsql or not self._steps:
            return False
        if state.is_in_block() or state.status is not TransactionStatus.INTRANS:
            return True
        with state.lock:
            return state.connection.execute(_USES_TEMPORARY_OR_DEFERRED).fetchone() == (True,)

    def before_reading(self, commit: Callable[[], None]) -> None:
        """Do nothing, because a PostgreSQL transaction sees its own writes."""

    def join_handlers_commit(self) -> bool:
        return True

    def item_of_write(self, index: int) -> int:  # noqa: ARG002 - PostgreSQL doesn't say which write failed
        return 0

    def kept(self) -> KeptStatements:
        return self

    def forget(self) -> None:
        self._statements = 0
        self._steps = 0

    def refusal(self, index: int) -> tuple[ConsumeError, int | None]:
        return self._transaction.refusal(index), None

    # --- For the inbox ----------------------------------------------------------------------------------------------

    @property
    def has_begun(self) -> bool:
        return self._transaction.has_begun

    def commit(self, statement: bytes, values: Mapping[str, Any]) -> bool:
        return self._transaction.commit_part(statement, values)
