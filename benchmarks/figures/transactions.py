"""Compares the CPU time of staging events, and of `tx.get`, with the same transactions written by hand.

To stage, the other side writes one row of JSON for each event: with one `TransactWriteItems` call in DynamoDB, and with
`executemany` in PostgreSQL. This library also validates each event, wraps it in an envelope, logs it, and first reads
the table to detect repeats.

For `tx.get`, a whole message is timed, whose handler reads items and puts them back. The other side makes a conditional
write in place of the inbox's lease, calls `get_item` for each item, and commits conditional puts.

Each result is the median of alternating rounds.
"""

from __future__ import annotations

import json
import os
import uuid
from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import boto3
import psycopg

from benchmarks import child, large_tables, pairs
from benchmarks.far_services import FULL_TABLE, far_services
from benchmarks.figure import Figure
from benchmarks.figures.peers import lambda_environment
from benchmarks.figures.publish_batch import QUEUE
from benchmarks.figures.request_counts import RequestCounter
from benchmarks.pipeline import handle, inline_record, small_event
from claim_check import Table
from claim_check.aws import wiring
from claim_check.aws.session import shared
from claim_check.settings import ConsumerSettings, Destination, OutboxSettings, ProducerSettings
from claim_check.spec.limits import DAY_SECONDS, KIB

if TYPE_CHECKING:
    from benchmarks.stand import Stand
    from claim_check import Message, Transaction
    from claim_check.outbox import Outbox

ROUNDS: Final = 30
FEW: Final = 1
MANY: Final = 50
EVENT_BYTES: Final = 200


def measure(stand: Stand) -> Iterator[Figure]:
    """Time each kind of transaction with one item and with many."""
    large_tables.new_database(stand.postgres.url, "staging").close()
    url = large_tables.url_of(stand.postgres.url, "staging")
    with far_services(other_seconds=0) as endpoint:
        run = partial(child.run, environment=lambda_environment(stand) | {"AWS_ENDPOINT_URL": endpoint})
        one, many, calls = run(f"{__name__}:stage_in_dynamodb")
        how = pairs.FEATURES_HOW
        yield pairs.figure(f"Staging {MANY} events in DynamoDB", many, pairs.FEATURES, how=how, limit=7)
        yield pairs.figure("Staging one event in DynamoDB", one, how=how)
        yield Figure.exactly(f"calls to stage {MANY} events in DynamoDB", calls, 2, how="Counted at the client.")
        yield from pairs.features(run(f"{__name__}:stage_in_postgres", url=url))
        yield from pairs.features(run(f"{__name__}:get_and_put"))


def stage_in_dynamodb() -> list[Any]:
    """Return both sides' CPU seconds for one event and for many, and then this library's calls for many."""
    ours = partial(_stage, _outbox("outbox"))
    dynamodb = boto3.client("dynamodb")

    def plain(count: int) -> None:
        puts = [{"TableName": "outbox", "Item": {"pk": {"S": key}, "body": {"S": body}}} for key, body in _rows(count)]
        writes: Any = [{"Put": put | {"ConditionExpression": "attribute_not_exists(pk)"}} for put in puts]
        dynamodb.transact_write_items(TransactItems=writes)

    seconds = [_compare(ours, plain, count) for count in (FEW, MANY)]
    counter = RequestCounter(shared())
    ours(MANY)
    return [*seconds, sum(counter.take().values())]


def stage_in_postgres(url: str) -> dict[str, list[float]]:
    """Return both sides' CPU seconds for one event and for many, on the application's own connection."""
    outbox = _outbox(url)

    def ours(count: int) -> None:
        with connection.transaction():
            outbox.stage_many([small_event(EVENT_BYTES, str(uuid.uuid4())) for _ in range(count)], connection)

    def plain(count: int) -> None:
        with connection.transaction():
            connection.cursor().executemany("INSERT INTO plain_outbox VALUES (%s, %s)", _rows(count))

    with psycopg.connect(url, autocommit=True) as connection:
        connection.execute("CREATE TABLE plain_outbox (id text PRIMARY KEY, body text)")
        return {
            "Staging one event in PostgreSQL": _compare(ours, plain, FEW),
            f"Staging {MANY} events in PostgreSQL": _compare(ours, plain, MANY),
        }


def get_and_put() -> dict[str, list[float]]:
    """Return both sides' CPU seconds for a message that changes one item, and for one that changes many."""
    accounts = Table(FULL_TABLE, "id")
    dynamodb = boto3.client("dynamodb")

    def deposit(message: Message, tx: Transaction) -> None:
        for number in range(int(message.message_id)):
            account: Any = tx.get(accounts, {"id": str(number)})
            tx.put(accounts, {**account, "balance": account["balance"] + 1})

    def plain(count: int) -> None:
        done = {"pk": {"S": json.loads(records[count]["body"])["messageId"]}}
        dynamodb.put_item(TableName="inbox", Item=done, ConditionExpression="attribute_not_exists(pk)")
        writes: list[Any] = [{"Put": {"TableName": "inbox", "Item": done}}]
        for number in range(count):
            item = dynamodb.get_item(TableName=FULL_TABLE, Key={"id": {"S": str(number)}}, ConsistentRead=True)["Item"]
            unchanged = {
                "ConditionExpression": "balance = :old",
                "ExpressionAttributeValues": {":old": item["balance"]},
            }
            item["balance"] = {"N": str(int(item["balance"]["N"]) + 1)}
            writes.append({"Put": {"TableName": FULL_TABLE, "Item": item, **unchanged}})
        dynamodb.transact_write_items(TransactItems=writes)

    records = {count: inline_record(str(count), KIB) for count in (FEW, MANY)}
    consumer = wiring.consumer(ConsumerSettings.from_environment(os.environ), handler=deposit)
    compare = partial(_compare, lambda count: handle(consumer, [records[count]]), plain)
    return {"`tx.get` of one item": compare(FEW), f"`tx.get` of {MANY} items": compare(MANY)}


def _compare(ours: Callable[[int], object], plain: Callable[[int], object], count: int) -> list[float]:
    return pairs.cpu_seconds(partial(ours, count), partial(plain, count), rounds=ROUNDS)


def _outbox(table: str) -> Outbox:
    producer = ProducerSettings(bucket="bench", queue_url=QUEUE, before_send_seconds=DAY_SECONDS)
    return wiring.outbox(
        OutboxSettings(name="bench", table=table, destinations={"orders": Destination(producer=producer)})
    )


def _stage(outbox: Outbox, count: int) -> None:
    with outbox.transaction() as tx:
        outbox.stage_many([small_event(EVENT_BYTES, str(uuid.uuid4())) for _ in range(count)], tx)


def _rows(count: int) -> list[tuple[str, str]]:
    return [(str(uuid.uuid4()), json.dumps({"text": "x" * EVENT_BYTES})) for _ in range(count)]
