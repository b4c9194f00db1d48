"""Adapts custom stores that implement the 0.1 interfaces to the current ones. Built-in stores need no adapter."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from claim_check.outbox.items import OutboxItems
from claim_check.tables import PARTITION_KEY, ledger_checkpoint_key

if TYPE_CHECKING:
    from claim_check.dynamodb.transaction import TableWrite
    from claim_check.ingest.ledger import LedgerRow
    from claim_check.outbox.rows import OutboxRow
    from claim_check.payloads.objects import ListedObject
    from claim_check.reconciliation.runs import Checkpoint as TodaysCheckpoint
    from claim_check.tables import OutboxState

# The stores come from applications, so they are typed as Any.


def listing_of(listing: Any) -> Any:
    """Adapt a 0.1 listing to `ObjectListing`, if necessary."""
    return listing if hasattr(listing, "pages") else _Listing(listing)


def objects_of(payloads: Any) -> Any:
    """Adapt a 0.1 payload store to the part of `ObjectReader` that reconciliation uses, if necessary."""
    return _Objects(payloads) if hasattr(payloads, "look") else payloads


def ledger_of(ledger: Any) -> Any:
    """Adapt a 0.1 ledger to the part of `LedgerTable` that reconciliation uses, if necessary."""
    return _Ledger(ledger) if hasattr(ledger, "row") else ledger


def outbox_rows_of(table: Any) -> Any:
    """Adapt a 0.1 outbox table to the part of `OutboxStore` that reconciliation uses, if necessary."""
    return table if hasattr(table, "leases") else _OutboxRows(table)


def ledger_checkpoint_of(checkpoints: Any, name: str) -> TodaysCheckpoint:
    """Adapt a 0.1 checkpoint store, which can be a `DynamoDbLedger`, for ledger reconciliation."""
    if hasattr(checkpoints, "load"):
        return _UnleasedCheckpoint(checkpoints, name)
    return _in_dynamodb(checkpoints._client, checkpoints._table, ledger_checkpoint_key(name))  # noqa: SLF001 - one class in 0.1


def payload_checkpoint_of(checkpoints: Any, name: str) -> TodaysCheckpoint:
    """Adapt a 0.1 checkpoint store for payload reconciliation."""
    return _NamedCheckpoint(checkpoints, name)


def _in_dynamodb(client: Any, table: str, key: Mapping[str, str]) -> TodaysCheckpoint:
    from claim_check.aws.reconciliation import DynamoDbCheckpoint  # other stores need no boto3

    return DynamoDbCheckpoint(client, table, key)


@dataclass(frozen=True)
class _Listing:
    former: Any

    def pages(self, *, bucket: str, prefix: str = "", start_after: str = "") -> Iterator[Sequence[ListedObject]]:
        while True:
            page = self.former.page(bucket=bucket, prefix=prefix, start_after=start_after)
            if not page.objects:
                return
            yield page.objects
            if not page.more:
                return
            start_after = page.objects[-1].key


@dataclass(frozen=True)
class _Objects:
    former: Any

    def head(self, *, bucket: str, key: str, version_id: str | None = None) -> object:
        return self.former.look(bucket=bucket, key=key, version_id=version_id)


@dataclass(frozen=True)
class _Ledger:
    former: Any

    def read(self, *, bucket: str, key: str) -> object:
        return self.former.row(bucket=bucket, key=key)

    def rows(self, *, bucket: str, prefix: str, start_after: str) -> Iterator[LedgerRow]:
        rows: Iterator[LedgerRow] = iter(self.former.rows(bucket=bucket, prefix=prefix, start_after=start_after))
        return rows


@dataclass(frozen=True)
class _OutboxRows:
    former: Any

    def rows(self, keys: Sequence[str]) -> object:
        return self.former.rows(keys)

    def open_rows(self, state: OutboxState, destinations: Collection[str]) -> Iterator[OutboxRow]:
        rows = self.former.open_rows("PARKED" if state == "FAILED" else state)
        return (row for row in rows if row.destination in destinations)


@dataclass(frozen=True)
class _UnleasedCheckpoint:
    """A checkpoint without a lease. In release 0.1, ledger reconciliations could run concurrently, which is safe."""

    former: Any
    name: str

    def take(self, **_: object) -> str:
        return self.former.load(self.name) or ""

    def save(self, state: str, **_: object) -> bool:
        self.former.save(self.name, state)
        return True


@dataclass(frozen=True, kw_only=True)
class Checkpoint:
    """The value that a 0.1 checkpoint store returns and saves during payload reconciliation."""

    name: str
    state: str = ""


@dataclass(frozen=True)
class _NamedCheckpoint:
    former: Any
    name: str

    def take(self, *, owner: str, now: float, until: float) -> str | None:
        taken = self.former.take(self.name, owner=owner, now=now, until=until)
        return None if taken is None else str(taken.state)

    def save(self, state: str, *, owner: str, until: float) -> bool:
        return bool(self.former.save(Checkpoint(name=self.name, state=state), owner=owner, until=until))


@dataclass(frozen=True)
class DynamoDbCheckpoints:
    """The 0.1 store for payload reconciliation checkpoints, in one DynamoDB table."""

    client: Any
    table: str

    def take(self, name: str, *, owner: str, now: float, until: float) -> Checkpoint | None:
        """Take the lease and return the checkpoint, or return None if another run holds the lease."""
        state = self._of(name).take(owner=owner, now=now, until=until)
        return None if state is None else Checkpoint(name=name, state=state)

    def save(self, checkpoint: Checkpoint, *, owner: str, until: float) -> bool:
        """Save the checkpoint unless another run has taken the lease, and return whether it was saved."""
        return self._of(checkpoint.name).save(checkpoint.state, owner=owner, until=until)

    def _of(self, name: str) -> TodaysCheckpoint:
        return _in_dynamodb(self.client, self.table, {PARTITION_KEY: name})


def S3Payloads(client: Any, *, once: object = None) -> object:  # noqa: ARG001, N802 - a class in 0.1, where only deletion used `once`
    """Return an `S3ObjectStore` that uses ``client``.

    Code written for release 0.1 passes the result to a reconciliation, as the ``payloads`` argument.
    """
    from claim_check.aws.s3 import S3ObjectStore  # other stores need no boto3

    return S3ObjectStore(client)


@dataclass(frozen=True)
class DynamoDbTransactions:
    """Runs DynamoDB transactions with a boto3 client.

    Code written for release 0.1 passes an instance to an outbox, as the ``transactions`` argument.
    """

    client: Any

    def commit(self, writes: Sequence[TableWrite], *, token: str) -> int | None:
        """Apply the writes atomically. Return None on success, or the index of the write whose condition failed."""
        from claim_check.aws.dynamodb import transact  # other stores need no boto3

        failed = transact(self.client, writes, token=token)
        return None if failed is None else failed.index


class OutboxParts(OutboxItems):
    """A `StagingStore` built from the ``table``, ``reader``, and ``transactions`` arguments of a 0.1 outbox."""

    def __init__(self, table: str, reader: Any, transactions: Any) -> None:
        self.name = table
        self._reader = reader
        self._transactions = transactions

    def rows(self, keys: Sequence[str], tx: object = None) -> Mapping[str, OutboxRow]:  # noqa: ARG002 - part of the interface
        return dict(self._reader.rows(keys))

    def commit(self, writes: Sequence[TableWrite], *, token: str) -> int | None:
        refused: int | None = self._transactions.commit(writes, token=token)
        return refused
