"""Reads the outboxes that send to a consumer, so that their rows can be compared with its inbox after a restore."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple

from claim_check.aws import wiring
from claim_check.settings import RelaySettings
from claim_check.spec import tables
from claim_check_ops.discovery.deployments import settings_of
from claim_check_ops.discovery.inventory import current_inventory
from claim_check_ops.operations.inbox.restore.scans import changed_rows

if TYPE_CHECKING:
    from claim_check.inbox import InboxRow
    from claim_check.outbox.rows import OutboxRow
    from claim_check.settings import ConsumerSettings, ProducerSettings


class Route(NamedTuple):
    """An outbox's table, and the name that the outbox has for the consumer's queue or topic."""

    table: str
    destination: str

    def counterparts(self, rows: Sequence[InboxRow]) -> Iterator[tuple[InboxRow, OutboxRow]]:
        by_key = {self._key_of(row): row for row in rows}
        return ((by_key[key], staged) for key, staged in wiring.outbox_table(self.table).rows([*by_key]).items())

    def new_rows(
        self, known: Sequence[InboxRow], *, since: float, on_progress: Callable[[str], object]
    ) -> Iterator[OutboxRow]:
        """Yield the rows that were staged after a time for events that aren't known, unless they were discarded."""
        known_keys = set(map(self._key_of, known))
        for row in changed_rows(wiring.outbox_table(self.table), "outbox", after=since, on_progress=on_progress):
            is_new = row.staged_at > since and row.key not in known_keys
            if is_new and row.destination == self.destination and row.state != "DISCARDED":
                yield row

    def unsent_rows(self, consumer: str) -> Iterator[tuple[str, OutboxRow]]:
        """Yield the pending and failed rows, each with its event's key in the consumer's inbox."""
        for state in ("PENDING", "FAILED"):
            for row in wiring.outbox_table(self.table).open_rows(state, [self.destination]):
                _, tenant_id, id_hash = row.key.rsplit("#", 2)
                yield tables.inbox_key_of_hash(consumer=consumer, tenant_id=tenant_id, id_hash=id_hash), row

    def _key_of(self, row: InboxRow) -> str:
        _, tenant_id, id_hash = row.key.split("#")
        return tables.outbox_key(destination=self.destination, tenant_id=tenant_id, id_hash=id_hash)


def routes_to(consumer: ConsumerSettings) -> set[Route]:
    """Find the outboxes whose relays are in this account and Region."""
    inventory = current_inventory()
    inventory.reject_outdated(lambda function: function.mentions(consumer.bucket))
    inventory.report_unreadable(
        "An event that an outbox has staged again may be applied twice", ("claim_check.handlers.outbox",)
    )
    return {
        Route(relay.table, name)
        for relay in settings_of(RelaySettings, inventory.functions_and_workers())
        for name, destination in relay.destinations.items()
        if _reaches(destination.producer, consumer)
    }


def _reaches(producer: ProducerSettings, consumer: ConsumerSettings) -> bool:
    if producer.queue_url.startswith("arn:"):  # a topic's subscribers share its publisher's bucket
        return producer.bucket == consumer.bucket
    return producer.queue_url == consumer.queue_url
