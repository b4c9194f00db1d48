"""Compares the inbox's DynamoDB cost with Powertools' idempotency utility, based on the items that each writes.

Each side handles 30 inline JSON orders of 1 kB with random values, one per invocation and under steady load, with a
handler that writes nothing. The prices cover writes, and storage with backups for the default retention. By default,
the inbox keeps each message so that you can rerun it. To match that, Powertools stores the message as its result.

The bytes that gzip saves in S3 are measured here too, with an order of 2 MB.
"""

import time
import uuid
from collections.abc import Iterator
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final

from aws_lambda_powertools.utilities import idempotency

from benchmarks import child
from benchmarks.figure import Figure, Tally
from benchmarks.orders import order_event, order_json
from benchmarks.page_rows import Row, Section, Topic, Unit
from benchmarks.pipeline import BUCKET, Pipeline, handle
from benchmarks.write_units import WriteUnits
from claim_check.aws import wiring
from claim_check.aws.session import Clients
from claim_check.dynamodb.inbox import STEADY_SECONDS
from claim_check.payloads import PayloadStore
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings
from claim_check.spec.limits import DAY_SECONDS, DEFAULT_PAYLOAD_DAYS
from claim_check.testing import InMemoryObjects
from claim_check_ops.plan.costs import dynamodb_cost

if TYPE_CHECKING:
    from benchmarks.stand import Stand

MESSAGES: Final = 30
_WORKLOAD: Final = f"{MESSAGES} JSON orders with random values, and a handler that writes nothing"
_TOPIC: Final = Topic(Section.COST, "The DynamoDB inbox vs. Powertools", "Powertools")
_PRICE_METHOD: Final = (
    "DynamoDB's writes and storage for a million messages of 1 kB. By default, only this "
    "library keeps messages for reruns."
)
_GZIP: Final = Topic(Section.COST, "Compressed vs. uncompressed JSON", "Uncompressed", ours="With gzip")


def measure(stand: Stand) -> Iterator[Figure]:
    """Compare the inbox's DynamoDB write units and cost per message with those of Powertools' idempotency utility.

    The cost includes storage.
    """
    counted = child.run(f"{__name__}:count", environment=stand.environment())
    units = {name: usage[0] for name, usage in counted.items()}
    usd = {name: dynamodb_cost(usage[0], usage[1], DEFAULT_PAYLOAD_DAYS) * 1e6 for name, usage in counted.items()}
    for case, name in (("1 kB", "1 kB inline"), ("not kept", "1 kB inline, keep_messages=False")):
        how = f"{_WORKLOAD}, under steady load: {units[case]:g} : {units['Powertools']:g} write units for each"
        ratio = round(units[case] / units["Powertools"], 2)
        yield Figure.at_most(f"inbox, {name} : Powertools", ratio, 1.3, unit=Tally.TIMES_THE_WRITE_UNITS, how=how)
    row = Row("Both keep the messages", Unit.USD, usd["1 kB"], usd["Powertools, kept"])
    yield Figure.comparing(row, _TOPIC, how=_PRICE_METHOD)
    row = Row("Neither keeps them", Unit.USD, usd["not kept"], usd["Powertools"])
    name = "inbox with storage, keep_messages=False : Powertools"
    figure = Figure.at_most(name, round(row.ratio, 2), 1.3, unit=Tally.TIMES_THE_BILL, how=_PRICE_METHOD)
    yield figure.on_page(_TOPIC, row)
    yield _compression(order_json(2_000_000, 0))


def _compression(content: bytes) -> Figure:
    objects = InMemoryObjects()
    claim = PayloadStore(BUCKET, objects=objects, compression="gzip").put(content)
    row = Row(
        "Size in S3", Unit.MEGABYTES, len(objects.content(BUCKET, claim.key) or content) / 1e6, len(content) / 1e6
    )
    how = "Both sides store the same generated order."
    figure = Figure.at_most("JSON with gzip : without", round(row.ratio, 3), 0.2, unit=Tally.TIMES_THE_BYTES, how=how)
    return figure.on_page(_GZIP, row)


def count() -> dict[str, tuple[float, float]]:
    """Return the write units and stored bytes per message for each case."""
    return {
        "Powertools": powertools(1000),
        "Powertools, kept": powertools(1000, keep_messages=True),
        "1 kB": ours(1000),
        "not kept": ours(1000, keep_messages=False),
    }


def ours(size: int, *, keep_messages: bool = True) -> tuple[float, float]:
    """Return the inbox's write units and bytes per message, after simulating sustained traffic."""
    clients = Clients()
    pipeline = Pipeline.make(clients, uuid.uuid4().hex)
    settings = ConsumerSettings(
        consumer="orders",
        bucket=pipeline.bucket,
        queue_url=pipeline.queue_url,
        dlq_url=pipeline.dlq_url,
        inbox_table=pipeline.inbox,
        inbox_ttl_seconds=DEFAULT_PAYLOAD_DAYS * DAY_SECONDS,
        handler="",
        keep_messages=keep_messages,
    )
    later = 0
    runtime = Runtime(now=lambda: time.time() + later)
    consumer = wiring.consumer(settings, handler=lambda message, _: message.json(), clients=clients, runtime=runtime)
    while later <= STEADY_SECONDS:
        handle(consumer, _records(pipeline, size, 1))
        later += STEADY_SECONDS // 3
    counter = WriteUnits(clients.dynamodb, reader=clients.session.client("dynamodb"))
    for record in _records(pipeline, size, MESSAGES):
        handle(consumer, [record])
    return counter.take() / MESSAGES, counter.average_bytes(pipeline.inbox)


def powertools(size: int, *, keep_messages: bool = False) -> tuple[float, float]:
    """Return the DynamoDB write units and stored bytes per message for Powertools' idempotency utility.

    The idempotency key is the message ID. With ``keep_messages``, the function returns the message's body.
    """
    clients = Clients()
    pipeline = Pipeline.make(clients, uuid.uuid4().hex)
    store = idempotency.DynamoDBPersistenceLayer(pipeline.inbox, key_attr="pk", boto3_client=clients.dynamodb)
    context: Any = SimpleNamespace(get_remaining_time_in_millis=lambda: 60_000)
    config = idempotency.IdempotencyConfig(event_key_jmespath="messageId", lambda_context=context)

    def respond(record: dict[str, Any]) -> Any:
        return record["body"] if keep_messages else None

    process = idempotency.idempotent_function(
        respond, data_keyword_argument="record", persistence_store=store, config=config
    )
    counter = WriteUnits(clients.dynamodb, reader=clients.session.client("dynamodb"))
    for record in _records(pipeline, size, MESSAGES):
        process(record=record)
    return counter.take() / MESSAGES, counter.average_bytes(pipeline.inbox)


def _records(pipeline: Pipeline, size: int, number: int) -> list[dict[str, Any]]:
    pipeline.producer().publish_batch(order_event(size, seed) for seed in range(number))
    return pipeline.receive(number)
