"""Finds the inbox rows that an operator means by an ID.

An event ID is unique only within a tenant, and its row's key needs that tenant. Any other lookup is a search, so each
caller of `find` chooses the places that are worth their cost.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain, islice, product
from typing import Final, Literal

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

type Place = Literal["keys", "unfinished", "some completed", "completed", "all"]
"""Where `find` looks.

- ``keys``: Rows by their key. Without the tenant, this finds only a row key or a rejected message's SQS message ID.
- ``unfinished``: The first ``max_rows`` unfinished rows, from an index.
- ``some completed``: The completed rows among the table's first ``max_rows``. Errors are ignored, so it's only a hint.
- ``completed``: Every completed row, however long the scan takes.
- ``all``: Every row, to rule out other tenants. It raises `TooManyRows` after ``max_rows``, so it fails on a large
  inbox, and is no use to a command that must work there.
"""


class TooManyRows(Exception):
    """A search of all rows has reached its limit. ``found`` has its matches until then."""

    def __init__(self, found: list[InboxRow]) -> None:
        self.found = found


def tenant_of(row: InboxRow) -> str:
    """Return a row's tenant. An erased row has no tenant field, so its tenant is read from the key.

    The key of a rejected message has no tenant, so the result can be `NO_TENANT`.
    """
    tenant, has_tenant, _ = row.key.partition("#")[2].partition("#")
    return row.tenant_id or (tenant if has_tenant else NO_TENANT)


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
    store: InboxStore,
    *ids: str,
    consumer: str,
    tenant: str | None = None,
    places: Sequence[Place] = ("keys", "unfinished"),
    max_rows: int = MAX_LOOKUP_ROWS,
    with_rejections: bool = False,
) -> list[InboxRow]:
    """Return a consumer's rows with these IDs, from the first of the ``places`` that has any.

    A rejected message can have the same ID as an event, but is stored in a separate row. Pass ``with_rejections`` to
    get that row too, if the rejected message is blocking its FIFO group.
    """
    wanted = EventIds(ids)
    meant = partial(_matching, wanted, consumer, tenant)
    for place in places:
        match place:
            case "keys":
                found = meant(wanted.rows_by_key(store, [consumer], [] if tenant is None else [tenant]))
                if found and with_rejections and tenant is not None:
                    failed = meant(islice(store.open_rows(consumer, state="FAILED"), max_rows))
                    keys = {row.key for row in found}
                    found += [row for row in failed if row.is_rejection and row.key not in keys]
            case "unfinished":
                found = meant(islice(store.open_rows(consumer), max_rows))
            case "some completed":
                rows = some_completed_rows(store, consumer, after=0.0, max_rows=max_rows)
                found = meant(row for row in rows if row.status is not Status.WITHDRAWN)
            case "completed":
                found = meant(store.completed_rows(consumer, after=0, before=END_OF_TIME))
            case "all":
                every = chain(store.open_rows(consumer), store.completed_rows(consumer, after=0, before=END_OF_TIME))
                found = meant(islice(every, max_rows))
                if next(every, None) is not None:
                    raise TooManyRows(found)
        if found:
            return found
    return []


def _matching(ids: EventIds, consumer: str, tenant: str | None, rows: Iterable[InboxRow]) -> list[InboxRow]:
    return [row for row in rows if row.consumer == consumer and tenant in {None, tenant_of(row)} and ids.of(row)]


def several_tenants(tenants: Iterable[str]) -> str:
    """Say why an ID is ambiguous."""
    return f"several tenants use this ID: {', '.join(sorted(tenants))}"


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
