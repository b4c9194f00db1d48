"""Finds the inbox rows that match an ID. An event ID is unique only within a tenant, and a row's key needs both."""

from collections import defaultdict
from collections.abc import Collection, Iterable
from contextlib import suppress
from itertools import islice, product
from typing import Final

from claim_check.inbox import InboxReader, InboxRow, InboxStore, Status
from claim_check.inbox.row_filter import RowFilter
from claim_check.spec import tables
from claim_check.spec.object_keys import id_hash
from claim_check.states.query import idempotency_keys
from claim_check_ops.operations.defaults import MAX_LOOKUP_ROWS
from claim_check_ops.operations.events.meter import LimitReached, Meter
from claim_check_ops.shell.aws import AWS_ERRORS

NO_TENANT: Final = "-"

END_OF_TIME: Final = 2.0**33
"""A far-future timestamp that both DynamoDB and PostgreSQL accept as the upper bound of `completed_rows`."""


def tenant_of(row: InboxRow) -> str:
    """Return a row's tenant. An erased row has no tenant field, so its tenant is read from the key.

    The key of a rejected message has no tenant, so the result can be `NO_TENANT`.
    """
    tenant, has_tenant, _ = row.key.partition("#")[2].partition("#")
    return row.tenant_id or (tenant if has_tenant else NO_TENANT)


def several_tenants(tenants: Iterable[str]) -> str:
    return f"several tenants use this ID: {', '.join(sorted(tenants))}"


class EventIds:
    """The IDs that an operator passed: event IDs, idempotency keys, SQS message IDs, or row keys."""

    def __init__(self, ids: Collection[str]) -> None:
        """A row key has the hash of the idempotency key, which is the ID, with a prefix for a direct upload."""
        self._ids = ids
        self._ids_by_hash = defaultdict[str, set[str]](set)
        for identity in ids:
            for key in idempotency_keys(identity):
                self._ids_by_hash[id_hash(key)].add(identity)
        self.hashes = frozenset(self._ids_by_hash)

    def of(self, row: InboxRow) -> set[str]:
        named = {name for name in (row.key, row.message_id, row.sqs_message_id) if name and name in self._ids}
        return named | self._ids_by_hash.get(row.event_key.rpartition("#")[2], set())

    def among(self, rows: Iterable[InboxRow], consumer: str, tenant: str | None) -> list[InboxRow]:
        return [row for row in rows if row.consumer == consumer and tenant in {None, tenant_of(row)} and self.of(row)]

    def row_keys(self, consumers: Collection[str], tenants: Collection[str]) -> list[str]:
        return [
            tables.inbox_key_of_hash(consumer=consumer, tenant_id=tenant, id_hash=hashed)
            for consumer, tenant, hashed in product(consumers, tenants, sorted(self.hashes))
        ]

    def rows_by_key(self, reader: InboxReader, consumers: Collection[str], tenants: Collection[str]) -> list[InboxRow]:
        """Get rows by key. Each ID is also tried as a row key and an SQS message ID, for any consumer and tenant."""
        if not self._ids:
            return []
        keys = self.row_keys(consumers, tenants)
        keys += [identity for identity in self._ids if "#" in identity]
        keys += [key for identity in self._ids for key in tables.dead_letter_keys(identity)]
        return [
            row for row in reader.rows(keys).values() if row.status is not Status.WITHDRAWN and row.linked_id is None
        ]


def find(
    reader: InboxReader,
    identity: str,
    *,
    consumer: str,
    tenant: str | None,
    max_rows: int = MAX_LOOKUP_ROWS,
    with_rejections: bool = False,
) -> list[InboxRow]:
    """Find a consumer's rows for an ID by key lookup or, failing that, among ``max_rows`` unfinished ones.

    A rejected message can have the same ID as an event, but is stored in a separate row. Pass ``with_rejections`` to
    get that row too, if the rejected message is blocking its FIFO group.
    """
    ids = EventIds([identity])
    rows = ids.among(ids.rows_by_key(reader, [consumer], [] if tenant is None else [tenant]), consumer, tenant)
    if not rows:
        return ids.among(islice(reader.open_rows(consumer), max_rows), consumer, tenant)
    if with_rejections and tenant is not None:
        failed = islice(reader.open_rows(consumer, state="FAILED"), max_rows)
        keys = {row.key for row in rows}
        rows += [row for row in ids.among(failed, consumer, tenant) if row.is_rejection and row.key not in keys]
    return rows


def some_completed_rows(store: InboxStore, consumer: str, *, after: float, max_rows: int) -> list[InboxRow]:
    """Return a consumer's completed rows among the table's first ``max_rows``, because they aren't indexed.

    The result is only a hint, so after an error, it's the rows that were found so far.
    """
    meter = Meter(max_rows)
    found: list[InboxRow] = []
    with suppress(LimitReached, *AWS_ERRORS):
        rows = meter.each(store.changed_rows(RowFilter(after=after, on_skipped=meter.add)))
        found.extend(row for row in rows if row.consumer == consumer and row.is_completed and row.linked_id is None)
    return found


def find_completed(
    store: InboxStore, identity: str, *, consumer: str, tenant: str | None, max_rows: int = MAX_LOOKUP_ROWS
) -> list[InboxRow]:
    """Find a consumer's rows for an ID among `some_completed_rows`. Finding none proves nothing."""
    rows = some_completed_rows(store, consumer, after=0.0, max_rows=max_rows)
    return [row for row in EventIds([identity]).among(rows, consumer, tenant) if row.status is not Status.WITHDRAWN]
