"""A consumer on fakes whose handler stages events, and the relay that sends them."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from claim_check.dynamodb.transaction import Transaction
from claim_check.dynamodb.writes import TableWrite
from claim_check.handler.message import Message
from tests.support.fakes.outbox_table import FakeOutboxTable
from tests.support.harness import Fakes
from tests.support.outbox_world import REMAINING_SECONDS, OutboxWorld, place_order, until

LONG_ENOUGH = REMAINING_SECONDS + 30


def settle(world: OutboxWorld) -> None:
    """Let stream and sweep do their work, in new processes, until nothing is waiting."""

    def step() -> None:
        world.clock.advance(LONG_ENOUGH)
        world.deliver()
        world.sweep()

    step()
    until(lambda: {"PENDING", "SCHEDULED"}.isdisjoint(world.states()), step)


@dataclass
class Chain:
    """A consumer whose handler commits an order and its outgoing message together with the inbox row."""

    source: Fakes = field(default_factory=Fakes)

    def __post_init__(self) -> None:
        """Let both worlds share clock, faults and time."""
        self.target = OutboxWorld(clock=self.source.clock, faults=self.source.faults)
        self.source.table.applied = _Forwarding(self.target.table)

    def handle(self, message: Message, tx: Transaction) -> None:
        place_order(self.target.outbox(), tx, message.message_id, content=message.read(), content_type="text/plain")

    def deliver(self) -> None:
        self.source.deliver(self.source.consumer(self.handle))


class _Forwarding(list[TableWrite]):
    """Commits an inbox's writes to the outbox table, as if both were in one transaction."""

    def __init__(self, table: FakeOutboxTable) -> None:
        super().__init__()
        self._table = table

    def extend(self, writes: Iterable[TableWrite]) -> None:
        committed = list(writes)
        super().extend(committed)
        self._table.apply(committed)
