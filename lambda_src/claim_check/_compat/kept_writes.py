"""Supports ``tx.resumable`` loops on DynamoDB, by combining the writes of several iterations in one transaction."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from claim_check._compat.merging import merged
from claim_check.dynamodb.transaction import INBOX_ROW_BYTES
from claim_check.errors import CommitFailed, ConsumeError, InvalidSetting
from claim_check.limits import TRANSACTION_MAX_BYTES, TRANSACTION_MAX_ITEMS

if TYPE_CHECKING:
    from claim_check.dynamodb.reads import ItemReader
    from claim_check.dynamodb.transaction import TableWrite, Transaction


class _Kept(NamedTuple):
    write: TableWrite
    refusal: ConsumeError | None
    item: int


class _ReaderAfterCommit(NamedTuple):
    """Commits the pending writes of a finished ``tx.resumable`` loop before reading a DynamoDB item.

    A ``tx.get`` call after the loop therefore sees the loop's writes, as it did in release 0.4.
    """

    reader: ItemReader
    commit: Callable[[], None]

    def get(self, table: str, key: Mapping[str, Any]) -> Mapping[str, Any] | None:
        self.commit()
        return self.reader.get(table, key)

    def holds(self, checks: Sequence[TableWrite]) -> bool:
        return self.reader.holds(checks)


class KeptWrites:
    """Buffers the DynamoDB writes of a ``tx.resumable`` loop, so that several items can be committed together.

    This class implements `claim_check._compat.resumable.Steps`. A step is the writes that the handler makes for one
    item of the loop, or before the loop. Finished steps are buffered here, and the `Transaction` itself holds only the
    current step.
    """

    def __init__(self, transaction: Transaction) -> None:
        self._transaction = transaction
        self._reader = transaction._reader
        self._pending = transaction._pending
        self._kept: dict[object, _Kept] = {}
        self._bytes = 0

    def begin_loop(self, *, repeated: bool) -> None:
        self._reject_reads()
        if repeated:
            self._pending.clear()

    def has_new_writes(self) -> bool:
        self._reject_reads()
        return bool(self._pending.writes)

    def _reject_reads(self) -> None:
        """Raise if the handler has used ``tx.get``, because ``tx.resumable`` commits without rechecking those reads."""
        if self._pending.reads:
            raise InvalidSetting("a handler cannot use both tx.get() and tx.resumable(). Fix: use tx.load()")

    def keep(self, item: int | None) -> bool:
        self._reject_reads()
        pending = self._pending
        step = {}
        count = len(self._kept)
        for identity, write, refusal in zip(pending.identities, pending.writes, pending.refusals, strict=True):
            earlier = self._kept.get(identity)
            if earlier is None:
                count += 1
                step[identity] = _Kept(write, refusal, item or 0)
            elif both := merged(earlier.write, write):
                step[identity] = _Kept(both, refusal, item or 0)
            else:
                return False
        if count >= TRANSACTION_MAX_ITEMS or self._bytes + pending.size > TRANSACTION_MAX_BYTES - INBOX_ROW_BYTES:
            return False
        self._kept |= step
        self._bytes += pending.size
        pending.clear()
        return True

    def is_full(self) -> bool:
        return False  # `keep` decides that, because the next step may merge into an existing write

    def can_commit(self) -> bool:
        return True

    def drop_step(self) -> bool:
        return True  # the step was never buffered

    def needs_rest_of_transaction(self) -> bool:
        return False

    def before_reading(self, commit: Callable[[], None]) -> None:
        if self._reader is not None:
            self._transaction._reader = _ReaderAfterCommit(self._reader, commit)

    def join_handlers_commit(self) -> bool:
        pending = self._pending
        if pending.reads or not self.keep(None):
            return False
        pending.identities = dict.fromkeys(self._kept)
        pending.writes = [kept.write for kept in self._kept.values()]
        pending.refusals = [kept.refusal for kept in self._kept.values()]
        return True

    def item_of_write(self, index: int) -> int:
        return list(self._kept.values())[index].item if index < len(self._kept) else 0

    def kept(self) -> tuple[TableWrite, ...]:
        return tuple(kept.write for kept in self._kept.values())

    def forget(self) -> None:
        self._kept.clear()
        self._bytes = 0

    def refusal(self, index: int) -> tuple[ConsumeError, int | None]:
        write, declared, item = list(self._kept.values())[index]
        return declared or CommitFailed(
            f"the condition of a write ({write.action} on {write.table}) does not hold"
        ), item
