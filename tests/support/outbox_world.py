"""An outbox on fakes, with an application that stages events, and the relays and sweeps that publish them."""

import itertools
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from claim_check.dynamodb.transaction import Transaction
from claim_check.dynamodb.writes import Table
from claim_check.messages.delivery import MessageQueue
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import decode
from claim_check.messages.event import Event
from claim_check.outbox import Outbox
from claim_check.outbox.delays import Delays
from claim_check.outbox.relay import Relay
from claim_check.outbox.rows import OutboxRow
from claim_check.outbox.sweep import StreamRelay, Sweep, Swept
from claim_check.payloads.writer import PayloadWriter
from claim_check.runtime import Runtime
from claim_check.settings import Destination, OnPoison, ProducerSettings, RelaySettings
from claim_check.spec import object_keys, tables
from claim_check.testing.clock import ManualClock
from claim_check.testing.faults import Faults
from claim_check.testing.objects import InMemoryObjects
from claim_check.testing.queue import InMemoryQueues
from tests.support.fakes.outbox_table import OUTBOX, FakeOutboxTable
from tests.support.fakes.telemetry import RecordedTelemetry
from tests.support.producers import make_producer

BUCKET = "payloads-bucket"
DESTINATION = "invoices"
TENANT = "t-1"
EVENT_TYPE = "OrderPlaced"
ORDERS = Table("orders", partition_key="pk")
REMAINING_SECONDS = 60.0
BEFORE_SEND_SECONDS = 86_400
TTL_SECONDS = 30 * 86_400
MAX_DELAY_SECONDS = 30 * 86_400


@dataclass
class OutboxWorld:
    """The in-memory services that outlive the processes: the table and its stream, the bucket, and the queues.

    Attributes:
        fifo: Whether the queue is FIFO.
        on_poison: What a row that cannot be sent does to its group.
        clock: The services' clock.
        faults: Injects failures into the services, and records their calls.
        parallel: The number of concurrent calls that a relay makes. With 1, their order is always the same.
    """

    fifo: bool = False
    on_poison: OnPoison = "block"
    clock: ManualClock = field(default_factory=ManualClock)
    faults: Faults = field(default_factory=Faults)
    parallel: int = 1

    def __post_init__(self) -> None:
        self.queue_url = f"https://sqs/000000000000/invoices{'.fifo' if self.fifo else ''}"
        self.other_url = "https://sqs/000000000000/audit"
        self.table = FakeOutboxTable(faults=self.faults)
        self.objects = InMemoryObjects(self.clock, faults=self.faults)
        self.queue = InMemoryQueues(self.clock, faults=self.faults)
        self.queue.create(self.queue_url, visibility_timeout=360)
        self.telemetry = RecordedTelemetry()
        self.delays = Delays(MAX_DELAY_SECONDS)
        self._tokens = itertools.count(1)
        self._read = 0

    # --- The processes ----------------------------------------------------------------------------------------------

    def outbox(self, *, destinations: Iterable[str] = (DESTINATION,), **producer: Any) -> Outbox:
        """Create the application's outbox, as a cold start would."""
        store = PayloadWriter(
            self.objects,
            bucket=BUCKET,
            before_send_seconds=BEFORE_SEND_SECONDS,
            runtime=self.clock.runtime(),
        )
        urls = {DESTINATION: self.queue_url}
        producers = {
            name: make_producer(
                store,
                self.queue,
                queue_url=urls.get(name, self.other_url),
                runtime=self.clock.runtime(telemetry=self.telemetry, new_id=self.new_token),
                **producer,
            )
            for name in destinations
        }
        return Outbox(producers, self.table, runtime=self.runtime(), delays=self.delays)

    def runtime(self) -> Runtime:
        return self.clock.runtime(telemetry=self.telemetry, new_id=self.new_token)

    def relay(self, *, queue: MessageQueue | None = None, destinations: Iterable[str] = (DESTINATION,)) -> Relay:
        """Create a relay, as a cold start would."""
        urls = {DESTINATION: self.queue_url, "audit": self.other_url}
        settings = relay_settings({name: urls[name] for name in destinations}, on_poison=self.on_poison)
        return Relay(self.table, queue or self.queue, settings, runtime=self.runtime(), parallel=self.parallel)

    def new_token(self) -> str:
        return f"token-{next(self._tokens)}"

    def after(self, seconds: float) -> datetime:
        """The time that many seconds from now, for ``deliver_at``."""
        return datetime.fromtimestamp(self.clock.now() + seconds, UTC)

    # --- What they do -----------------------------------------------------------------------------------------------

    def stage(self, identity: str, *, group: str | None = None, outbox: Outbox | None = None, **event: Any) -> str:
        """Commit an order and its message. Returns the row's key."""
        outbox = outbox or self.outbox()
        with outbox.transaction() as tx:
            place_order(outbox, tx, identity, group=group, **event)
        return self.key(identity)

    def deliver(self, relay: Relay | None = None, *, count: int = 100) -> list[str]:
        """Deliver the stream's next batch as Lambda does, and return its keys."""
        batch = self.table.stream[self._read : self._read + count]
        if not batch:
            return []
        answer = StreamRelay(relay or self.relay()).handle(
            stream_event(batch, start=self._read), remaining_seconds=REMAINING_SECONDS
        )
        failed = [int(one["itemIdentifier"]) for one in answer["batchItemFailures"]]
        self._read = failed[0] if failed else self._read + len(batch)
        return batch

    def sweep(self, relay: Relay | None = None) -> Swept:
        sweep = Sweep(relay or self.relay())
        return sweep.run(remaining_seconds=REMAINING_SECONDS)

    # --- What came of it --------------------------------------------------------------------------------------------

    def key(self, identity: str, destination: str = DESTINATION) -> str:
        return tables.outbox_key(destination=destination, tenant_id=TENANT, id_hash=object_keys.id_hash(identity))

    def row(self, identity: str) -> OutboxRow:
        """An event's row; it must exist."""
        return self.table.items[self.key(identity)]

    def states(self) -> list[str]:
        """States of all rows, in the order staged."""
        return [row.state for row in self.table.items.values()]

    def ordered(self) -> list[str]:
        """Identities of the orders that were committed, in order."""
        return [str(write.key["pk"]) for write in self.table.applied if write.table == ORDERS.name]

    def envelopes(self) -> list[Envelope]:
        return [decode(one.message.body) for one in self.queue.messages(self.queue_url)]

    def sent(self) -> list[str]:
        """Return the identities of the queued events, in order."""
        return [envelope.idempotency_key for envelope in self.envelopes()]


def relay_settings(
    queues: Mapping[str, str], *, on_poison: OnPoison = "block", before_send_seconds: int = BEFORE_SEND_SECONDS
) -> RelaySettings:
    """Return relay settings for these queues, keyed by destination name. The default is one unused queue."""
    return RelaySettings(
        name="outbox",
        table=OUTBOX,
        destinations={
            name: Destination(
                producer=ProducerSettings(bucket=BUCKET, queue_url=url, before_send_seconds=BEFORE_SEND_SECONDS),
                on_poison=on_poison,
            )
            for name, url in (queues or {"unused": "https://sqs/unused"}).items()
        },
        ttl_seconds=TTL_SECONDS,
        before_send_seconds=before_send_seconds,
    )


def place_order(
    outbox: Outbox,
    tx: Transaction,
    identity: str,
    *,
    group: str | None = None,
    content: bytes = b"{}",
    deliver_at: datetime | None = None,
    **event: Any,
) -> None:
    """Write an order and stage its message in one transaction."""
    tx.put(ORDERS, {"pk": identity})
    outbox.stage(event_of(identity, group=group, payload=content, **event), tx, deliver_at=deliver_at)


def event_of(identity: str | None, *, group: str | None = None, **fields: Any) -> Event:
    known: dict[str, Any] = {"payload": b"{}", "content_type": "application/json"}
    return Event(tenant_id=TENANT, event_type=EVENT_TYPE, message_id=identity, group_id=group, **{**known, **fields})


def stream_event(keys: Iterable[str], *, start: int = 0, name: str = "INSERT") -> dict[str, Any]:
    """Build Lambda's stream event for these items, with sequence numbers that begin at ``start``."""
    return {
        "Records": [
            {
                "eventID": f"id-{start + place}",
                "eventName": name,
                "eventVersion": "1.1",
                "eventSource": "aws:dynamodb",
                "awsRegion": "us-east-1",
                "dynamodb": {
                    "Keys": {"pk": {"S": key}},
                    "SequenceNumber": str(start + place),
                    "SizeBytes": 26,
                    "StreamViewType": "KEYS_ONLY",
                },
                "eventSourceARN": "arn:aws:dynamodb:us-east-1:000000000000:table/outbox/stream/2026",
            }
            for place, key in enumerate(keys)
        ]
    }


def until(done: Callable[[], bool], step: Callable[[], object], *, rounds: int = 50) -> int:
    """Repeat a step until a condition holds, and return the number of repetitions."""
    for number in range(rounds):
        if done():
            return number
        step()
    assert done(), f"not done after {rounds} rounds"
    return rounds
