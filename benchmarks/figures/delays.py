"""Measures how late delayed events are when many fall due at the same instant, and what that does to ordinary events.

PostgreSQL is real, and holds twice as many events that aren't due yet. The stand-in for DynamoDB stores nothing, so its
index is imitated, and only a standard queue is measured. The sweep runs on a whole core. A function has a share of one,
so the time that the same CPU work takes on that share is reported too.
"""

from __future__ import annotations

import threading
import time
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from benchmarks import child, large_tables
from benchmarks.far_services import SQS_SECONDS, far_services
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.figures.outbox import item_of, settings_of
from claim_check.aws import wiring
from claim_check.aws.session import shared
from claim_check.aws.sqs import SqsQueue
from claim_check.dynamodb.client import from_dynamodb
from claim_check.outbox.items import outbox_row
from claim_check.outbox.relay import Relay
from claim_check.outbox.table import DynamoDbOutbox

if TYPE_CHECKING:
    from benchmarks.stand import Stand
    from claim_check.messages.delivery import OutgoingMessage, SendResult
    from claim_check.outbox.rows import OutboxRow, OutboxStore
    from claim_check.settings import RelaySettings

EVENTS: Final = 100_000
GROUPS: Final = 1000
DYNAMODB_SHARE: Final = 10
"""DynamoDB is measured with one in this many events, because its time is proportional to their number."""

_CORE_MIB: Final = 1769
_POSTGRES_SWEEP_MIB: Final = 256
_RUN_SECONDS: Final = 60
_ORDINARY_SECONDS: Final = 0.5
"""The interval at which ordinary events are staged."""

_LABEL: Final = b"""
UPDATE claim_check.outbox SET body = concat_ws(' ', state, extract(epoch FROM staged_at), repeat('x', 270))
WHERE due_at < now()
"""


def measure(stand: Stand, events: int = EVENTS) -> Iterator[Figure]:
    """Measure the seconds from the due time of ``events`` delayed events until the last one is sent."""
    url = large_tables.url_of(stand.postgres.url, "delays")
    large_tables.new_database(stand.postgres.url, "delays").close()
    with far_services(sqs_seconds=SQS_SECONDS) as endpoint:
        environment = stand.bare_environment() | {"AWS_ENDPOINT_URL": endpoint}
        for kind, groups in {"standard queue": 0, f"{GROUPS:,} FIFO groups": GROUPS}.items():
            task = f"{__name__}:in_postgres"
            found = child.run(task, environment=environment, timeout=1800, url=url, events=events, groups=groups)
            yield _lateness(f"PostgreSQL, {kind}", events, found, _POSTGRES_SWEEP_MIB)
            how = f"The longest wait of the events that were staged meanwhile, one every {_ORDINARY_SECONDS} s."
            name = f"an ordinary event's wait during that burst, {kind}"
            yield Figure.at_most(name, round(found["wait"], 1), 5, unit="s", how=how).as_goal()
        sample = events // DYNAMODB_SHARE
        found = child.run(f"{__name__}:in_dynamodb", environment=environment, events=sample)
    scaled = {name: seconds * DYNAMODB_SHARE for name, seconds in found.items()}
    yield _lateness(f"DynamoDB, standard queue, scaled from {sample:,}", events, scaled, _CORE_MIB)


def _lateness(kind: str, events: int, found: dict[str, float], memory_mib: int) -> Figure:
    how = (
        f"On a whole core, of which the sweep used {found['cpu']:.0f} s. A sweep function with "
        f"{memory_mib} MiB needs {found['cpu'] * _CORE_MIB / memory_mib:.0f} s for that much CPU time."
    )
    return Figure.noted(
        f"the last of {events:,} delayed events is late, {kind}", round(found["late"]), unit="s", how=how
    )


def in_postgres(url: str, events: int, groups: int) -> dict[str, float]:
    """Send a burst while ordinary events are staged. Return its seconds, its CPU time, and their longest wait."""
    with closing(large_tables.connect(url)) as application:
        large_tables.empty(application)
        large_tables.fill_outbox(application, 2 * events, state="SCHEDULED", groups=groups, due_in=86_400)
        large_tables.fill_outbox(application, events, state="SCHEDULED", groups=groups, due_in=0)
        application.execute(_LABEL)
        large_tables.analyze(application)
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
