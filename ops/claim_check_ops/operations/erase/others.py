"""Protects the data of other consumers and outboxes when an erasure touches a table or bucket that they share."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Literal

from claim_check.aws.wiring import inbox_table, outbox_table
from claim_check.inbox import InboxRow, Status
from claim_check.outbox.rows import OutboxRow
from claim_check.settings import ConsumerSettings, RelaySettings
from claim_check.spec.object_keys import parse_object_key
from claim_check.spec.tables import inbox_key_of_hash
from claim_check_ops.discovery.inventory import DeployedFunction, settings_of

Kind = Literal["inbox", "outbox"]


@dataclass(frozen=True, slots=True, order=True)
class Owner:
    """The owner of some rows in a table: a consumer in an inbox, or a destination in an outbox."""

    kind: Kind
    table: str
    name: str

    def rows(self, keys: Collection[str]) -> Mapping[str, InboxRow | OutboxRow]:
        store = inbox_table(self.table) if self.kind == "inbox" else outbox_table(self.table)
        return store.rows(list(keys))


def owners_of(functions: Iterable[DeployedFunction]) -> defaultdict[Owner, set[str]]:
    functions = list(functions)
    owners = defaultdict[Owner, set[str]](set)
    for consumer in settings_of(ConsumerSettings, functions):
        owners[Owner("inbox", consumer.inbox_table, consumer.consumer)].add(consumer.bucket)
    for relay in settings_of(RelaySettings, functions):
        for name, destination in relay.destinations.items():
            owners[Owner("outbox", relay.table, name)].add(destination.producer.bucket)
    return owners


def needed_payloads(others: Mapping[Owner, Collection[str]], bucket: str, keys: Iterable[str]) -> dict[str, str]:
    """Return the payload keys that must not be erased, because another consumer or outbox destination needs them.

    ``others`` maps each consumer or destination outside the erasure to the buckets that it uses. The result maps each
    needed key to the name of a consumer or destination that needs it.
    """
    parsed = {key: parts for key in keys if (parts := parse_object_key(key))}
    needed: dict[str, str] = {}
    for owner in sorted(owner for owner, buckets in others.items() if bucket in buckets):
        row_keys = {
            key: inbox_key_of_hash(consumer=owner.name, tenant_id=parts.tenant_id, id_hash=parts.id_hash)
            for key, parts in parsed.items()
        }
        rows = owner.rows(row_keys.values())
        needed |= {key: owner.name for key, row_key in row_keys.items() if _needs_payload(rows.get(row_key))}
    return needed


def _needs_payload(row: InboxRow | OutboxRow | None) -> bool:
    """Return whether a row's event still needs its payload.

    Even a completed event needs its payload, for reruns and for derived data.
    """
    if isinstance(row, InboxRow):
        return row.status is not Status.ERASED
    return row is not None and row.state != "DISCARDED"
