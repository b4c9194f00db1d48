"""Gives the payload reconciliation one way to read both inboxes and outboxes."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from claim_check.inbox import InboxReader, InboxRow
from claim_check.outbox.rows import OutboxRow, OutboxStore
from claim_check.spec import tables
from claim_check.spec.object_keys import KeyParts, key_hash

Row = InboxRow | OutboxRow


@dataclass(frozen=True, slots=True)
class Source:
    """Access to the inbox rows of one consumer, or the outbox rows of one destination.

    Attributes:
        checkpoint_id: Identifies the source in a checkpoint. It changes with the table, because a position in one table
            means nothing in another.
        open_shards: Returns the unfinished rows, in shards that are read lazily and that no row ever moves between. An
            outbox may include the rows of other destinations, because skipping them takes time too.
    """

    name: str
    checkpoint_id: str
    key_of: Callable[[KeyParts], str]
    rows: Callable[[Sequence[str]], Mapping[str, Row]]
    open_shards: Callable[[], Sequence[Iterable[Row]]]

    def owns(self, row: Row) -> bool:
        return not isinstance(row, OutboxRow) or row.destination == self.name


def inbox_source(consumer: str, reader: InboxReader, table: str | None) -> Source:
    def key_of(parts: KeyParts) -> str:
        return tables.inbox_key_of_hash(consumer=consumer, tenant_id=parts.tenant_id, id_hash=parts.id_hash)

    shards = partial(reader.open_shards, consumer)
    return Source(consumer, key_hash(f"inbox {consumer} {table}"), key_of, reader.rows, shards)


def outbox_source(destination: str, reader: OutboxStore, table: str | None) -> Source:
    def key_of(parts: KeyParts) -> str:
        return tables.outbox_key(destination=destination, tenant_id=parts.tenant_id, id_hash=parts.id_hash)

    shards = partial(reader.open_shards, destination)
    return Source(destination, key_hash(f"outbox {destination} {table}"), key_of, reader.rows, shards)
