"""Measures the DynamoDB write units of the guide's example handler while it loads ten files at once.

Each file has 5,000 rows, and threads stand in for ten functions. The stand-in for DynamoDB responds in 5 ms, cancels
overlapping transactions, and still bills them. The results include the inbox row and its index.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from benchmarks.far_services import DYNAMODB_SECONDS
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.sales import example
from claim_check import Event, Unavailable
from claim_check.consume.batch import Consumer
from claim_check.consume.processor import Processor
from claim_check.dynamodb.inbox import inbox_item
from claim_check.dynamodb.items import item_size
from claim_check.inbox import Inbox
from claim_check.settings import ConsumerSettings
from claim_check.spec.limits import DAY_SECONDS, KIB
from claim_check.testing.inbox import InMemoryInbox
from claim_check.testing.objects import InMemoryObjects
from claim_check.testing.world import BUCKET, Simulation, producer_of

if TYPE_CHECKING:
    from benchmarks.stand import Stand
    from claim_check import Message, Transaction
    from claim_check.consume.processor import Handler
    from claim_check.dynamodb.writes import TableWrite
    from claim_check.inbox import InboxRow, Refused, WriteRefused

FILES: Final = 10
ROWS: Final = 5000

_INDEX_UNITS: Final = 2
"""A commit moves the inbox row in the index of open rows: one entry is deleted, and one is written."""


@dataclass
class _BilledInbox(InMemoryInbox):
    """An inbox that counts write units. Like DynamoDB, it cancels conflicting transactions and still bills them."""

    units: int = 0
    canceled: int = 0
    _in_use: set[object] = field(default_factory=set)
    _billing: threading.Lock = field(default_factory=threading.Lock)

    def complete(
        self,
        row: InboxRow,
        *,
        writes: Sequence[TableWrite],
        **options: Any,
    ) -> Refused | WriteRefused | None:
        items = [inbox_item(row), *(write.item or write.key for write in writes)]
        keys: set[object] = {write.identity for write in writes}
        with self._billing:
            self.units += 2 * sum(math.ceil(item_size(item) / KIB) for item in items)
            overlaps = not keys.isdisjoint(self._in_use)
            if overlaps:
                self.canceled += 1
                raise Unavailable("DynamoDB: TransactionConflict")
            self.units += _INDEX_UNITS
            self._in_use |= keys
        time.sleep(DYNAMODB_SECONDS)  # simulated latency, during which other transactions can overlap
        with self._billing:
            self._in_use -= keys
        return super().complete(row, writes=writes, **options)


def measure(stand: Stand) -> Iterator[Figure]:
    """Measure the DynamoDB write units per row of the example handler in docs/guides/large-loads.md.

    The handler keeps a running total for each file. It's measured unchanged, and again with one total that all files
    share.
    """
    stand.say(f"loading {FILES} files at once")
    own, shared = map(_load, handlers())
    if not shared.canceled:
        raise BenchmarkError("the stand-in canceled no transaction, although all files share one total")
    how = f"The guide's handler loads {FILES} files at once, and keeps a total for each file or one for all."
    for total, inbox in {"its own total": own, "a shared total": shared}.items():
        units = round(inbox.units / (FILES * ROWS), 2)
        figure = Figure.at_most(f"writes for each row of a load with {total}", units, 2.2, unit="units", how=how)
        yield figure if inbox is own else figure.as_goal()  # the number of conflicts depends on timing


def handlers() -> tuple[Handler, Handler]:
    """Return the guide's handler, and a version of it whose files all add to one total."""
    handle = example("test_load_orders.py")["handle"]

    def with_a_shared_total(message: Message, tx: Transaction) -> None:
        message.idempotency_key = "all"
        handle(message, tx)

    return handle, with_a_shared_total


def _load(handler: Handler) -> _BilledInbox:
    world = Simulation()
    objects = InMemoryObjects(world.clock)
    for file in range(FILES):
        lines = ["id,cents", *(f"order-{file}-{number},5" for number in range(ROWS))]
        event = Event("Orders", tenant_id="t", message_id=f"file-{file}", payload="\n".join(lines).encode())
        producer_of(world, objects).publish(event)
    table = _BilledInbox()
    settings = ConsumerSettings(
        consumer="bench",
        bucket=BUCKET,
        queue_url=world.queue_url,
        inbox_table="inbox",
        inbox_ttl_seconds=2**31,
        one_message=False,
    )
    inbox = Inbox(table, consumer="bench", ttl_seconds=DAY_SECONDS)
    processor = Processor(handler, settings, inbox=inbox, objects=lambda _: objects, dead_lettering=None)
    consumer = Consumer(processor, world.queues, queue_url=world.queue_url, concurrency=FILES)
    consumer.handle_lambda(world.queues.lambda_event(world.queue_url), remaining_seconds=900)
    if len(table.items("orders")) != FILES * ROWS:
        raise BenchmarkError(f"the loads wrote {len(table.items('orders'))} rows")
    return table
