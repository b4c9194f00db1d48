"""Finds the inbox rows that match an ID."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable
from itertools import islice, product
from typing import TYPE_CHECKING, Final

from claim_check.inbox.rows import ERASED, SKIPPED, event_key, is_rejection, is_withdrawn, linked_id
from claim_check.spec import tables
from claim_check.spec.object_keys import id_hash
from claim_check.states.lookup import idempotency_keys

if TYPE_CHECKING:
    from claim_check.inbox import InboxReader, InboxRow

MAX_ROWS: Final = 10_000

END_OF_TIME: Final = 2.0**33
"""A far-future timestamp that both DynamoDB and PostgreSQL accept as the upper bound of `completed_rows`."""


def tenant_of(row: InboxRow) -> str:
    """Return a row's tenant. An erased row has no tenant field, so its tenant is read from the key."""
    return row.tenant_id or row.key.partition("#")[2].partition("#")[0]


def is_given_up(row: InboxRow) -> bool:
    """Return whether a row is completed only because an operator skipped or erased its event."""
    return row.state == "COMPLETED" and row.last_code in {SKIPPED, ERASED}


class EventIds:
    """The IDs that an operator passed. Each can be an event ID, idempotency key, SQS message ID, or row key.

    Attributes:
        hashes: The hashes that represent these IDs in row keys and object keys.
    """

    def __init__(self, ids: Collection[str]) -> None:
        """Precompute the hashes by which to find the inbox rows for ``ids``.

        A row key contains the hash of the event's idempotency key. That key defaults to the event ID, with a prefix if
        the event is a direct upload. So each ID is hashed both with and without the prefix.
        """
        self._ids = ids
        self._ids_by_hash = defaultdict[str, set[str]](set)
        for identity in ids:
            for key in idempotency_keys(identity):
                self._ids_by_hash[id_hash(key)].add(identity)
        self.hashes = frozenset(self._ids_by_hash)

    def of(self, row: InboxRow) -> set[str]:
        """Return the IDs in this collection that match an inbox row.

        An ID matches if it equals the row's key, event ID, SQS message ID, or idempotency key.
        """
        named = {name for name in (row.key, row.message_id, row.sqs_message_id) if name and name in self._ids}
        return named | self._ids_by_hash.get(event_key(row).rpartition("#")[2], set())

    def row_keys(self, consumers: Collection[str], tenants: Collection[str]) -> list[str]:
        """Return the row key for each combination of consumer, tenant, and ID, taking the IDs as idempotency keys."""
        return [
            tables.inbox_key_of_hash(consumer=consumer, tenant_id=tenant, id_hash=hashed)
            for consumer, tenant, hashed in product(consumers, tenants, sorted(self.hashes))
        ]

    def rows_by_key(self, reader: InboxReader, consumers: Collection[str], tenants: Collection[str]) -> list[InboxRow]:
        """Look up the IDs from the command line by primary key, and return their inbox rows. The table isn't scanned.

        The result can include rows outside ``consumers`` and ``tenants``, because each ID is also tried as a complete
        row key and as an SQS message ID. Those two lookups ignore both arguments.
        """
        if not self._ids:
            return []
        keys = self.row_keys(consumers, tenants)
        keys += [identity for identity in self._ids if "#" in identity]
        keys += [key for identity in self._ids for key in tables.dead_letter_keys(identity)]
        return [row for row in reader.rows(keys).values() if not is_withdrawn(row) and linked_id(row) is None]


def find(
    reader: InboxReader,
    identity: str,
    *,
    consumer: str,
    tenant: str | None,
    max_rows: int = MAX_ROWS,
    with_rejections: bool = False,
) -> list[InboxRow]:
    """Find a consumer's rows for an ID by key lookup or, failing that, by searching its unfinished rows.

    A rejected message can have the same ID as an event, but is stored in a separate row. Pass ``with_rejections`` to
    get that row too, if the rejected message is blocking its FIFO group.
    """
    ids = EventIds([identity])

    def meant(rows: Iterable[InboxRow]) -> list[InboxRow]:
        return [row for row in rows if row.consumer == consumer and tenant in {None, tenant_of(row)} and ids.of(row)]

    tenants = [] if tenant is None else [tenant]
    rows = meant(ids.rows_by_key(reader, [consumer], tenants))
    if not rows:
        return meant(islice(reader.open_rows(consumer), max_rows))
    if with_rejections and tenants:
        failed = islice(reader.open_rows(consumer, state="FAILED"), max_rows)
        keys = {row.key for row in rows}
        rows += [row for row in meant(failed) if is_rejection(row) and row.key not in keys]
    return rows
