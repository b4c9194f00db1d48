"""Measures how much faster the outbox relay sends events than a baseline that makes one request at a time."""

import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final, cast

from benchmarks import child, large_tables
from benchmarks.far_database import FarDatabase
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.pipeline import QUEUE_URL
from claim_check.aws.session import shared
from claim_check.aws.sqs import SqsQueue
from claim_check.dynamodb.client import to_dynamodb
from claim_check.messages.delivery import OutgoingMessage
from claim_check.outbox import wiring
from claim_check.outbox.items import outbox_item
from claim_check.outbox.relay import PARALLEL, Relay
from claim_check.outbox.rows import BATCH, OutboxRow
from claim_check.outbox.table import DynamoDbOutbox
from claim_check.settings import Destination, ProducerSettings, RelaySettings
from claim_check.spec.limits import SQS_MAX_BATCH_ENTRIES
from claim_check.spec.object_keys import id_hash
from claim_check.spec.tables import outbox_key
from claim_check.sql import connecting as postgres

if TYPE_CHECKING:
    from benchmarks.stand import Stand

STRETCH: Final = 5
"""The factor by which all latencies are increased, so that the CPU doesn't limit the rates."""

SQS_SECONDS: Final = 0.020 * STRETCH
DYNAMODB_SECONDS: Final = 0.005 * STRETCH
DATABASE_SECONDS: Final = 0.0005 * STRETCH
EVENTS: Final = 400


def measure(stand: Stand) -> Iterator[Figure]:
    """Measure how many events per second the outbox relay sends."""
    url = large_tables.new_url(stand.postgres.url)
    with FarDatabase(url, seconds=DATABASE_SECONDS) as far, stand.stand_ins(other_seconds=SQS_SECONDS) as environment:
        rates = child.run(f"{__name__}:rates", environment=environment, url=far.url)
    latencies = f"Latencies are {STRETCH} times those of AWS on both sides."
    for kind in ("standard queue", f"{BATCH} FIFO groups"):
        how = f"A backlog of {EVENTS} events, beside a bare loop of SendMessageBatch. {latencies}"
        ratio = round(rates[kind] / rates["loop"], 1)
        name = f"events/s of the outbox relay with PostgreSQL, {kind} : one call at a time"
        yield Figure.at_least(name, ratio, 4, unit="x", how=how)
    how = f"One stream batch of {BATCH} events, beside the same requests one after another. {latencies}"
    name = "events/s of the outbox relay with DynamoDB : one call at a time"
    ratio = round(rates["DynamoDB"] / rates["DynamoDB in turn"], 1)
    yield Figure.at_least(name, ratio, 4, unit="x", how=how)


def rates(url: str) -> dict[str, float]:
    """Return the events sent per second by each relay configuration, and by a plain send loop."""
    queue = SqsQueue(shared().sqs)
    batch = [OutgoingMessage(body="x" * 300, attributes={})] * SQS_MAX_BATCH_ENTRIES
    queue.send_batch(QUEUE_URL, batch)
    began = time.perf_counter()
    for _ in range(EVENTS // len(batch)):
        queue.send_batch(QUEUE_URL, batch)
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


def settings_of(table: str, *, fifo: bool) -> RelaySettings:
    """Return the settings of a relay with one destination."""
    producer = ProducerSettings(bucket="bench", queue_url=QUEUE_URL + ".fifo" * fifo, before_send_seconds=86_400)
    return RelaySettings(
        name="outbox",
        table=table,
        destinations={large_tables.DESTINATION: Destination(producer=producer)},
        ttl_seconds=86_400,
        before_send_seconds=86_400,
    )
