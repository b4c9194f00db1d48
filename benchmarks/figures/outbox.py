"""Measures how much faster the outbox relay sends events than a baseline that makes one request at a time.

Also measures PostgreSQL's CPU time per event while many rows are blocked behind failed rows.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, cast

from benchmarks import child, large_tables
from benchmarks.far_database import FarDatabase
from benchmarks.far_services import far_services
from benchmarks.figure import BenchmarkError, Figure
from claim_check.aws import wiring
from claim_check.aws.session import shared
from claim_check.aws.sqs import SqsQueue
from claim_check.dynamodb.client import to_dynamodb
from claim_check.messages.delivery import OutgoingMessage
from claim_check.outbox.items import outbox_item
from claim_check.outbox.relay import PARALLEL, Relay
from claim_check.outbox.rows import BATCH, OutboxRow
from claim_check.outbox.sweep import Sweep
from claim_check.outbox.table import DynamoDbOutbox
from claim_check.settings import Destination, ProducerSettings, RelaySettings
from claim_check.spec.limits import SQS_MAX_BATCH_ENTRIES
from claim_check.spec.object_keys import id_hash
from claim_check.spec.tables import outbox_key
from claim_check.sql import PostgresOutbox
from claim_check.sql import connecting as postgres

if TYPE_CHECKING:
    from benchmarks.stand import Stand

STRETCH: Final = 5
"""The factor by which all latencies are increased, so that the CPU doesn't limit the rates."""

SQS_SECONDS: Final = 0.020 * STRETCH
DYNAMODB_SECONDS: Final = 0.005 * STRETCH
DATABASE_SECONDS: Final = 0.0005 * STRETCH
EVENTS: Final = 400
SWEEP_EVENTS: Final = 60
"""The number of events that arrive during one minute-long sweep."""

_QUEUE: Final = "https://sqs.us-east-1.amazonaws.com/000000000000/bench"


def measure(stand: Stand) -> Iterator[Figure]:
    """Measure how many events per second the outbox relay sends, and how much CPU time PostgreSQL uses per event."""
    url = large_tables.url_of(stand.postgres.url, "outbox")
    large_tables.new_database(stand.postgres.url, "outbox").close()
    environment = stand.bare_environment()
    with FarDatabase(url, seconds=DATABASE_SECONDS) as far, far_services(other_seconds=SQS_SECONDS) as endpoint:
        rates = child.run(f"{__name__}:rates", environment=environment | {"AWS_ENDPOINT_URL": endpoint}, url=far.url)
    latencies = f"Latencies are {STRETCH} times those of AWS on both sides."
    for kind in ("standard queue", f"{BATCH} FIFO groups"):
        how = f"A backlog of {EVENTS} events, beside a bare loop of SendMessageBatch. {latencies}"
        ratio = round(rates[kind] / rates["loop"], 1)
        name = f"events/s of the outbox relay with PostgreSQL, {kind} : one call at a time"
        yield Figure.at_least(name, ratio, 4, unit="x", how=how).as_goal()
    how = f"One stream batch of {BATCH} events, beside the same requests one after another. {latencies}"
    name = "events/s of the outbox relay with DynamoDB : one call at a time"
    ratio = round(rates["DynamoDB"] / rates["DynamoDB in turn"], 1)
    yield Figure.at_least(name, ratio, 4, unit="x", how=how).as_goal()

    with far_services(other_seconds=0) as endpoint:
        environment["AWS_ENDPOINT_URL"] = endpoint
        few, many = child.run(f"{__name__}:server_seconds", environment=environment, url=url)
    how = (
        f"CPU of the server for a sweep that sends {SWEEP_EVENTS} events one by one, while rows wait behind the failed "
        f"rows of 5 groups: {1000 * many:.1f} ms : {1000 * few:.1f} ms for an event."
    )
    name = "PostgreSQL CPU per outbox event, 50,000 blocked rows : 50"
    yield Figure.at_most(name, round(many / few, 1), 3, unit="x", how=how).as_goal()


def rates(url: str) -> dict[str, float]:
    """Return the events sent per second by each relay configuration, and by a plain send loop."""
    queue = SqsQueue(shared().sqs)
    batch = [OutgoingMessage(body="x" * 300, attributes={})] * SQS_MAX_BATCH_ENTRIES
    queue.send_batch(_QUEUE, batch)
    began = time.perf_counter()
    for _ in range(EVENTS // len(batch)):
        queue.send_batch(_QUEUE, batch)
    measured = {"loop": EVENTS / (time.perf_counter() - began)}

    database = postgres.database(url)
    for kind, groups in {"standard queue": 0, f"{BATCH} FIFO groups": BATCH}.items():
        relay = wiring.relay(settings_of(url, fifo=bool(groups)))
        rounds = []
        for _ in range(3):
            large_tables.fill_outbox(database, EVENTS, groups=groups)
            rounds.append(_rate(relay, EVENTS))
        measured[kind] = max(rounds)

    store, keys = pending_in_dynamodb()
    for name, parallel in {"DynamoDB": PARALLEL, "DynamoDB in turn": 1}.items():
        measured[name] = _rate(Relay(store, queue, settings_of("outbox", fifo=False), parallel=parallel), BATCH, keys)
    return measured


def pending_in_dynamodb() -> tuple[DynamoDbOutbox, list[str]]:
    """Return an outbox on a fake DynamoDB table, and the keys of one stream batch of its pending rows."""
    keys = [
        outbox_key(destination=large_tables.DESTINATION, tenant_id=large_tables.TENANT, id_hash=id_hash(str(number)))
        for number in range(BATCH)
    ]
    return DynamoDbOutbox(cast("Any", _FarTable()), "outbox"), keys


def _rate(relay: Relay, events: int, keys: list[str] | None = None) -> float:
    began = time.perf_counter()
    if (sent := relay.run(keys, remaining_seconds=60).sent) != events:
        raise BenchmarkError(f"{sent} of {events} events were sent")
    return events / (time.perf_counter() - began)


class _FarTable:
    """A fake DynamoDB client that has a pending row for every key, accepts every write, and responds after a delay."""

    def batch_get_item(self, **request: Any) -> dict[str, Any]:
        time.sleep(DYNAMODB_SECONDS)
        return {"Responses": {"outbox": [item_of(key) for key in request["RequestItems"]["outbox"]["Keys"]]}}

    def update_item(self, **request: Any) -> dict[str, Any]:
        time.sleep(DYNAMODB_SECONDS)
        return {"Attributes": item_of(request["Key"])}

    def put_item(self, **_: object) -> dict[str, Any]:
        time.sleep(DYNAMODB_SECONDS)
        return {}


def item_of(key: dict[str, dict[str, str]]) -> dict[str, Any]:
    """Return a pending row with this key, as DynamoDB sends it."""
    row = OutboxRow(
        key=key["pk"]["S"],
        state="PENDING",
        destination=large_tables.DESTINATION,
        tenant_id=large_tables.TENANT,
        event_type="OrderPlaced",
        message_id=key["pk"]["S"],
        fingerprint="f",
        staged_at=time.time(),
        body="x" * 300,
    )
    return to_dynamodb(outbox_item(row))


def server_seconds(url: str) -> list[float]:
    """Return PostgreSQL's CPU seconds per sent event, first with 50 and then with 50,000 blocked outbox rows.

    A row is blocked when it waits behind a failed row in its FIFO group.
    """
    with closing(postgres.database(url)) as database, closing(large_tables.connect(url)) as application:

        class Busy(PostgresOutbox):
            """An outbox that stages a new event whenever the relay waits, as a busy application would."""

            left = SWEEP_EVENTS

            def wait(self, seconds: float) -> bool:  # noqa: ARG002 - returns without waiting
                self.left -= 1
                if self.left >= 0:
                    large_tables.fill_outbox(application, 1, groups=1)
                return self.left >= 0

        ((process,),) = database.execute(b"SELECT pg_backend_pid()")
        seconds = []
        for blocked in (50, 50_000):
            large_tables.empty(application)
            large_tables.block_groups(application, blocked, groups=5)
            large_tables.analyze(application)
            sweep = Sweep(Relay(Busy(database), SqsQueue(shared().sqs), settings_of(url, fifo=True)))
            before = _cpu_seconds(process)
            if (sent := sweep.run(remaining_seconds=240).sent) != SWEEP_EVENTS:
                raise BenchmarkError(f"{sent} of {SWEEP_EVENTS} events were sent")
            seconds.append((_cpu_seconds(process) - before) / SWEEP_EVENTS)
    return seconds


def _cpu_seconds(process: int) -> float:
    """Return another process's CPU time. This works only on Linux."""
    return int(Path(f"/proc/{process}/schedstat").read_text(encoding="ascii").split()[0]) / 1e9


def settings_of(table: str, *, fifo: bool) -> RelaySettings:
    """Return the settings of a relay with one destination."""
    producer = ProducerSettings(bucket="bench", queue_url=_QUEUE + ".fifo" * fifo, before_send_seconds=86_400)
    return RelaySettings(
        name="outbox",
        table=table,
        destinations={large_tables.DESTINATION: Destination(producer=producer)},
        ttl_seconds=86_400,
        before_send_seconds=86_400,
    )
