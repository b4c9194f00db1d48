"""Staging events in an outbox, compared with one plain row of JSON for each event, or with staging without a delay."""

import json
import uuid
from collections.abc import Callable
from dataclasses import asdict, dataclass
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, Final

import boto3
import psycopg

from benchmarks.cases.consuming import inbox_table
from benchmarks.pairs import cpu_time
from benchmarks.pipeline import BUCKET, QUEUE_URL, small_event
from claim_check.outbox import wiring
from claim_check.settings import Destination, OutboxSettings, ProducerSettings
from claim_check.spec.limits import DAY_SECONDS

if TYPE_CHECKING:
    from benchmarks.sides import Round
    from claim_check.outbox import Outbox

EVENT_BYTES: Final = 200


@dataclass
class Line:
    """One line of an order."""

    sku: str
    quantity: int


@dataclass
class OrderPlaced:
    """The model that's staged."""

    order: str
    lines: list[Line]


def in_dynamodb(count: int) -> list[Round]:
    """Stage events in DynamoDB. The other side makes one `TransactWriteItems` call."""
    dynamodb = boto3.client("dynamodb")

    return cpu_time(_staging(count), lambda: _put_rows(dynamodb, _rows(count)))


def models_in_dynamodb(count: int, lines: int = 3) -> list[Round]:
    """Stage dataclasses, with a call for each. The other side serializes them for one `TransactWriteItems` call."""
    dynamodb = boto3.client("dynamodb")
    outbox = _outbox(inbox_table())
    order_lines = [Line(f"SKU-{number}", 1) for number in range(lines)]

    def orders() -> list[OrderPlaced]:
        return [OrderPlaced(str(uuid.uuid4()), order_lines) for _ in range(count)]

    def ours() -> None:
        with outbox.transaction() as tx:
            for order in orders():
                outbox.stage(order, tx, tenant_id="bench", message_id=order.order)

    return cpu_time(ours, lambda: _put_rows(dynamodb, [(it.order, json.dumps(asdict(it))) for it in orders()]))


def in_postgres(count: int) -> list[Round]:
    """Stage events on the application's own connection. The other side calls `executemany`."""
    connection = psycopg.connect(inbox_table(), autocommit=True)
    connection.execute("CREATE TABLE plain_outbox (id text PRIMARY KEY, body text)")

    def plain() -> None:
        with connection.transaction():
            connection.cursor().executemany("INSERT INTO plain_outbox VALUES (%s, %s)", _rows(count))

    return cpu_time(_staging(count), plain)


def with_a_delay(count: int) -> list[Round]:
    """Stage events with ``deliver_at``, and without it."""
    return cpu_time(_staging(count, datetime.now(UTC) + timedelta(hours=1)), _staging(count))


def _staging(count: int, deliver_at: datetime | None = None) -> Callable[[], None]:
    """Return a function that stages and commits events, in the database that has the inbox."""
    table = inbox_table()
    outbox = _outbox(table)
    connection = psycopg.connect(table, autocommit=True) if table.startswith("postgresql:") else None

    def stage() -> None:
        events = [small_event(EVENT_BYTES, str(uuid.uuid4())) for _ in range(count)]
        with (connection or outbox).transaction() as tx:
            outbox.stage_many(events, connection or tx, deliver_at=deliver_at)

    return stage


def _outbox(table: str) -> Outbox:
    producer = ProducerSettings(bucket=BUCKET, queue_url=QUEUE_URL, before_send_seconds=2 * DAY_SECONDS)
    destinations = {"orders": Destination(producer=producer)}
    settings = OutboxSettings(name="bench", table=table, destinations=destinations, max_delay_seconds=DAY_SECONDS)
    return wiring.outbox(settings)


def _put_rows(dynamodb: Any, rows: list[tuple[str, str]]) -> None:
    puts = [{"TableName": "outbox", "Item": {"pk": {"S": key}, "body": {"S": body}}} for key, body in rows]
    writes = [{"Put": put | {"ConditionExpression": "attribute_not_exists(pk)"}} for put in puts]
    dynamodb.transact_write_items(TransactItems=writes)


def _rows(count: int) -> list[tuple[str, str]]:
    return [(str(uuid.uuid4()), json.dumps({"text": "x" * EVENT_BYTES})) for _ in range(count)]
