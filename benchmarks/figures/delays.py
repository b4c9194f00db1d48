"""Measures how late delayed events are when many fall due at the same instant, and what that does to ordinary events.

PostgreSQL is real, and holds twice as many events that aren't due yet. The other side is the same relay and table with
a backlog of ordinary events. The stand-in for DynamoDB stores nothing, so its index is imitated, and only a standard
queue is measured. The sweep runs on a whole core. A function has a share of one, so the rate that the same CPU work
allows on that share is reported too.
"""

import threading
import time
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from benchmarks import child, large_tables
from benchmarks.cpu_share import FULL_CORE_MIB
from benchmarks.far_services import SQS_SECONDS
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.figures.outbox import item_of, settings_of
from benchmarks.page_rows import Row, Section, Topic, Unit
from claim_check.aws.session import shared
from claim_check.aws.sqs import SqsQueue
from claim_check.dynamodb.client import from_dynamodb
from claim_check.outbox import wiring
from claim_check.outbox.items import outbox_row
from claim_check.outbox.relay import Relay
from claim_check.outbox.table import DynamoDbOutbox

if TYPE_CHECKING:
    from benchmarks.stand import Stand
    from claim_check.messages.delivery import OutgoingMessage, SendResult
    from claim_check.outbox.rows import OutboxRow, OutboxStore
    from claim_check.settings import RelaySettings
    from claim_check.sql import Database

EVENTS: Final = 100_000
GROUPS: Final = 1000
DYNAMODB_EVENTS: Final = 5000

_TOPIC: Final = Topic(Section.FEATURES, "Delayed vs. ordinary events", "Ordinary", ours="Delayed")
_HOW: Final = f"The time for a PostgreSQL outbox to send {EVENTS:,} events that are due at once."
_POSTGRES_SWEEP_MIB: Final = 256
_RUN_SECONDS: Final = 60
_ORDINARY_SECONDS: Final = 0.5
"""The interval at which ordinary events are staged."""

_LABEL: Final = b"""
UPDATE claim_check.outbox SET body = concat_ws(' ', state, extract(epoch FROM staged_at), repeat('x', 270))
WHERE due_at < now()
"""


def measure(stand: Stand) -> Iterator[Figure]:
    """Measure the seconds from the due time of many delayed events until the last one is sent."""
    url = large_tables.new_url(stand.postgres.url)
    with stand.stand_ins(sqs_seconds=SQS_SECONDS) as environment:
        for kind, groups in {"A standard queue": 0, f"{GROUPS:,} FIFO groups": GROUPS}.items():
            stand.say(kind)
            run = partial(child.run, environment=environment, timeout=900, url=url, events=EVENTS, groups=groups)
            found = run(f"{__name__}:in_postgres")
            row = Row(kind, Unit.SECONDS, found["late"], run(f"{__name__}:ordinary_seconds"))
            yield Figure.comparing(row, _TOPIC, how=_HOW)
            yield _rate(f"{kind}, PostgreSQL", EVENTS / found["cpu"], _POSTGRES_SWEEP_MIB)
            how = f"The longest wait of the events that were staged meanwhile, one every {_ORDINARY_SECONDS} s."
            name = f"{kind}: an ordinary event's wait during that burst"
            yield Figure.at_most(name, round(found["wait"], 1), 5, unit="s", how=how)
        found = child.run(f"{__name__}:in_dynamodb", environment=environment, events=DYNAMODB_EVENTS)
    yield _rate("A standard queue, DynamoDB", DYNAMODB_EVENTS / found["cpu"], FULL_CORE_MIB)


def _rate(kind: str, per_cpu_second: float, memory_mib: int) -> Figure:
    rate = round(per_cpu_second * memory_mib / FULL_CORE_MIB)
    how = "Calculated from the sweep's CPU time, and the share of a core that its function has."
    return Figure.noted(f"{kind}: delayed events sent at {memory_mib:,} MiB", rate, unit="/s", how=how)


def ordinary_seconds(url: str, events: int, groups: int) -> float:
    """Return the time to send a backlog of events without a delay."""
    with closing(large_tables.connect(url)) as application:
        _fill(application, events, groups, state="PENDING")
    relay = wiring.relay(settings_of(url, fifo=bool(groups)))
    began = time.monotonic()
    left = events
    while left and (sent := relay.run(remaining_seconds=_RUN_SECONDS).sent):
        left -= sent
    if left:
        raise BenchmarkError(f"{events - left} of {events} ordinary events were sent")
    return time.monotonic() - began


def _fill(database: Database, events: int, groups: int, *, state: str) -> None:
    """Replace the outbox's rows with ``events`` that can be sent now, and twice as many that are due tomorrow."""
    large_tables.empty(database)
    large_tables.fill_outbox(database, 2 * events, state="SCHEDULED", groups=groups, due_in=86_400)
    large_tables.fill_outbox(database, events, state=state, groups=groups, due_in=0 if state == "SCHEDULED" else None)
    database.execute(_LABEL)
    large_tables.analyze(database)


def in_postgres(url: str, events: int, groups: int) -> dict[str, float]:
    """Send a burst while ordinary events are staged. Return its seconds, its CPU time, and their longest wait."""
    with closing(large_tables.connect(url)) as application:
        _fill(application, events, groups, state="SCHEDULED")
        done = threading.Event()
        staged_at: list[float] = []

        def stage_ordinary_events() -> None:
            while not done.wait(_ORDINARY_SECONDS):
                staged_at.append(time.monotonic())
                large_tables.fill_outbox(application, 1, groups=min(groups, 1), prefix="ordinary-")

        stager = threading.Thread(target=stage_ordinary_events)
        stager.start()
        try:
            found, queue = _send(wiring.outbox_table(url), settings_of(url, fifo=bool(groups)), events)
        finally:
            done.set()
            stager.join()
    if groups and any(times != sorted(times) for times in queue.delayed.values()):
        raise BenchmarkError("a group's delayed events were sent out of order")
    sent_at = queue.ordinary + [queue.last_delayed] * (len(staged_at) - len(queue.ordinary))
    return found | {"wait": max((sent - staged for staged, sent in zip(staged_at, sent_at, strict=True)), default=0)}


def in_dynamodb(events: int) -> dict[str, float]:
    """Send a burst, and return its seconds and its CPU time."""
    return _send(_ImitatedIndex(events), settings_of("outbox", fifo=False), events)[0]


def _send(store: OutboxStore, settings: RelaySettings, events: int) -> tuple[dict[str, float], _Watched]:
    queue = _Watched(shared().sqs)
    relay = Relay(store, queue, settings, runtime=wiring.relay(settings).runtime)
    began = time.monotonic()
    cpu = time.process_time()
    while relay.run(remaining_seconds=_RUN_SECONDS).sent and queue.count < events:
        relay.runtime.telemetry.flush()
    if queue.count != events:
        raise BenchmarkError(f"{queue.count} of {events} delayed events were sent")
    return {"late": queue.last_delayed - began, "cpu": time.process_time() - cpu}, queue


class _Watched(SqsQueue):
    """Records when ordinary events were sent, and the staging times of each group's delayed events."""

    def __init__(self, client: Any) -> None:
        super().__init__(client)
        self.delayed: defaultdict[str | None, list[float]] = defaultdict(list)
        self.ordinary: list[float] = []
        self.last_delayed = 0.0

    @property
    def count(self) -> int:
        return sum(map(len, self.delayed.values()))

    def send_batch(self, queue_url: str, messages: Sequence[OutgoingMessage]) -> list[SendResult]:
        results = list(super().send_batch(queue_url, messages))
        for message in messages:
            if message.body.startswith("SCHEDULED"):
                self.delayed[message.group_id].append(float(message.body.split()[1]))
                self.last_delayed = time.monotonic()
            else:
                self.ordinary.append(time.monotonic())
        return results


class _ImitatedIndex(DynamoDbOutbox):
    """An outbox that makes real writes, but lists its due rows from memory."""

    def __init__(self, events: int) -> None:
        super().__init__(shared().dynamodb, "outbox")
        self._due = {
            f"{large_tables.DESTINATION}#{large_tables.TENANT}#{number:032x}": None for number in range(events)
        }

    def open_rows(self, *_: object, **__: object) -> Iterator[OutboxRow]:
        return iter(())

    def due_rows(self, now: float, destinations: Collection[str] | None = None) -> Iterator[OutboxRow]:  # noqa: ARG002 - there's only one
        for key in list(self._due):
            row = outbox_row(from_dynamodb(item_of({"pk": {"S": key}})))
            yield replace(row, state="SCHEDULED", due_at=now, body=f"SCHEDULED 0 {'x' * 288}")

    def replace_scheduled(self, stored: OutboxRow, row: OutboxRow) -> bool:
        del self._due[row.key]
        return super().replace_scheduled(stored, row)
