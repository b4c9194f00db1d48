"""Verifies one destination of an outbox by staging a test event."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from claim_check.aws.wiring import outbox_table
from claim_check.outbox import Outbox
from claim_check.spec.object_keys import id_hash
from claim_check.spec.tables import outbox_key
from claim_check_ops.operations.verify.checks import Check, Steps
from claim_check_ops.operations.verify.consumers import SentEvent
from claim_check_ops.operations.verify.events import new_identity, producer_with
from claim_check_ops.operations.verify.routes import Routes

if TYPE_CHECKING:
    from claim_check.outbox.rows import OutboxRow
    from claim_check.settings import RelaySettings


class OutboxTest:
    """Checks that a deployed outbox can deliver an event to one of its destinations.

    The check writes a test event to the outbox table. The deployed relay must then send the event, using the relay's
    own IAM role, and the destination's consumer must complete it.
    """

    def __init__(self, settings: RelaySettings, destination: str, routes: Routes) -> None:
        """Prepare the check by finding the destination's consumer. The test event is written later, by `checks`."""
        self.name = settings.name
        self._destination = destination
        self._publishing = settings.destinations[destination].producer
        self._route = routes.to_destination(self._publishing.queue_url)
        self._store = outbox_table(settings.table)
        self._identity = new_identity()
        tenant_id = self._route.event.tenant_id
        self._key = outbox_key(destination=destination, tenant_id=tenant_id, id_hash=id_hash(self._identity))
        self._has_unsent_payload = False

    def checks(self) -> Iterator[Check]:
        """Yield one check: that the relay sends the event, and the consumer completes it."""
        yield Check(self.name, f"outbox row for {self._destination}", "completed", self._stage())

    def clean_up(self, left: list[str]) -> None:
        """Delete the outbox row, and anything that the event left behind in the consumer."""
        self._route.consumer.clean_up(left)
        self._store.delete(self._key)
        if self._has_unsent_payload:
            left.append(f"{self.name}: the payload of an event that was not sent, which expires")

    def _stage(self) -> Steps:
        event = self._route.event
        outbox = Outbox({self._destination: producer_with(self._publishing, self._identity)}, self._store)
        with outbox.transaction() as tx:
            staged = outbox.stage(event, tx)
        self._has_unsent_payload = staged.claim is not None
        while (row := self._row()) is None or row.state == "PENDING":
            yield f"not sent: {row.last_code}" if row is not None and row.last_code else "not sent"
        if row.state != "SENT":
            yield f"{row.state.lower()}: {row.last_code}"
            return
        self._has_unsent_payload = False
        sent = SentEvent(
            tenant_id=event.tenant_id,
            idempotency_key=self._identity,
            payload=staged.payload,
            shared=self._publishing.queue_url.startswith("arn:"),
        )
        yield from self._route.consumer.follow(sent)

    def _row(self) -> OutboxRow | None:
        return self._store.rows([self._key]).get(self._key)
