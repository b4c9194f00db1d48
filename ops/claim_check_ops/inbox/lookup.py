"""Which inbox rows an id means."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable
from itertools import islice, product
from typing import TYPE_CHECKING, Final

from claim_check import tables
from claim_check.consume.inbox.rows import ERASED, SKIPPED, event_key, is_rejection, is_withdrawn, linked_id
from claim_check.object_keys import id_hash
from claim_check.states.lookup import idempotency_keys as idempotency_keys  # noqa: PLC0414 - for other commands

if TYPE_CHECKING:
    from claim_check.consume.inbox import InboxReader, InboxRow

MAX_ROWS: Final = 10_000

END_OF_TIME: Final = 2.0**33
"""An upper bound for `completed_rows` that both databases accept."""


def tenant_of(row: InboxRow) -> str:
    """The tenant of a row; an erased row has it only in its key."""
    return row.tenant_id or row.key.partition("#")[2].partition("#")[0]


def is_given_up(row: InboxRow) -> bool:
    """Whether an operator completed a row by skipping or erasing its event, so that it does not mean success."""
    return row.state == "COMPLETED" and row.last_code in {SKIPPED, ERASED}


class EventIds:
    """Ids that an operator has named: ids or idempotency keys of events, SQS's ids of messages, or keys of rows.

    Attributes:
        hashes: What stands for them in the keys of rows and objects.
    """

    def __init__(self, ids: Collection[str]) -> None:
        """Compute the hash of each idempotency key that the ids can mean."""
        self._ids = ids
        self._ids_by_hash = defaultdict[str, set[str]](set)
        for identity in ids:
            for key in idempotency_keys(identity):
                self._ids_by_hash[id_hash(key)].add(identity)
        self.hashes = frozenset(self._ids_by_hash)

    def of(self, row: InboxRow) -> set[str]:
        """Those of the ids that mean a row."""
        named = {name for name in (row.key, row.message_id, row.sqs_message_id) if name and name in self._ids}
        return named | self._ids_by_hash.get(event_key(row).rpartition("#")[2], set())

    def row_keys(self, consumers: Collection[str], tenants: Collection[str]) -> list[str]:
        """Keys of the rows whose idempotency keys are the ids; none without consumers and tenants."""
        return [
            tables.inbox_key_of_hash(consumer=consumer, tenant_id=tenant, id_hash=hashed)
            for consumer, tenant, hashed in product(consumers, tenants, sorted(self.hashes))
        ]

    def rows_by_key(self, reader: InboxReader, consumers: Collection[str], tenants: Collection[str]) -> list[InboxRow]:
        """The rows whose keys follow from the ids. They can be of other consumers and tenants if an id is a key."""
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
    """Find rows of a consumer by their keys, or else by the event's id or SQS's among rows that are not completed.

    With ``with_rejections``, an event's row does not hide a rejected message that has the same ID and blocks its group.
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
