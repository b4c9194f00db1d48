"""Measures the memory use and speed of `tx.load` on a CSV file, and the guide's two ways to skip bad rows.

This library runs the handlers from the guide to large loads. The plain loops read the file from S3 with
`csv.DictReader` and convert the cells by hand. For DynamoDB, the loop sends 99 rows and their total in each
transaction. For PostgreSQL, both sides ``COPY`` into a table with a primary key, on a real server 0.5 ms away, and the
loop commits 5,000 rows at a time. Each result is the best of alternating rounds.

Both handlers that skip bad rows must store the same rows. One halves a failed ``COPY`` and records its rejects, and the
other takes a savepoint for each row. The bad rows are evenly spaced and repeat a key, so only the server can find them.
"""

from __future__ import annotations

import csv
import gc
import hashlib
import io
import os
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import closing
from datetime import date
from decimal import Decimal
from functools import partial
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import boto3
import psycopg

from benchmarks import child, large_tables, sales
from benchmarks.far_database import FarDatabase
from benchmarks.far_services import DYNAMODB_SECONDS, SQS_SECONDS, far_services
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.figures.peak_memory import peak_bytes
from benchmarks.figures.peers import SETTINGS
from benchmarks.figures.postgres import DATABASE_SECONDS
from benchmarks.page_rows import Row, Section, Topic, Unit
from benchmarks.pipeline import VISIBILITY_SECONDS, claim_record, handle
from claim_check.aws import wiring
from claim_check.dynamodb.writes import Table
from claim_check.settings import ConsumerSettings
from claim_check.spec.limits import MIB
from claim_check.sql.connecting import database
from claim_check.sql.migrations import migrate

if TYPE_CHECKING:
    from benchmarks.stand import Stand
    from claim_check import Consumer
    from claim_check.consume.processor import Handler
    from claim_check.dynamodb.transaction import Transaction

ROUNDS: Final = 3
DYNAMODB_ROWS: Final = 10_000
POSTGRES_ROWS: Final = 100_000
COPY_ROWS: Final = 5000
MEMORY_ROWS: Final = (50_000, 500_000)
ROWS_PER_WRITE: Final = 10
"""The memory check writes only one row in this many, because writing them all would take a minute."""

PUTS_PER_TRANSACTION: Final = 99

PAYMENT_ROWS: Final = 10_000
PAYMENT_ROUNDS: Final = 2

_BUCKET: Final = SETTINGS["CLAIM_CHECK_BUCKET"]
_ORDERS: Final = Table("orders", "id")
_COPY: Final = "COPY sale (tenant, id, sold_on, price, quantity, note) FROM STDIN"
_TOPIC: Final = Topic(Section.LARGE_PAYLOADS, "`tx.load` vs. a plain loop", "Plain loop")
_METHOD: Final = "Rows per second. Only `tx.load` verifies and validates the file, and can resume."
_SKIPPING_TOPIC: Final = Topic(Section.LARGE_PAYLOADS, "Skipping bad rows in a load", "Savepoints", ours="`COPY`")
_SKIPPING_METHOD: Final = "Rows per second for the two handlers in the [guide](guides/large-loads.md)."


def measure(stand: Stand) -> Iterator[Figure]:
    """Compare the rows per second of `tx.load` and a plain loop, for both DynamoDB and PostgreSQL.

    Then compare the two ways to skip bad rows, and check how much the peak memory grows at ten times the rows.
    """
    stand.say("loading into DynamoDB")
    seconds = _run(stand, "dynamodb_seconds", _orders(stand, DYNAMODB_ROWS))
    yield _rate("DynamoDB", DYNAMODB_ROWS, seconds, goal=0.85)

    stand.say("loading into PostgreSQL")
    large_tables.new_database(stand.postgres.url, "loads").close()
    path = stand.folder / "sales.csv"
    sales.write_sales(path, POSTGRES_ROWS)
    with FarDatabase(large_tables.url_of(stand.postgres.url, "loads"), seconds=DATABASE_SECONDS) as far:
        seconds = _run(stand, "postgres_seconds", path, url=far.url)
    yield _rate("PostgreSQL", POSTGRES_ROWS, seconds, goal=0.65).failing_beyond(0.5)

    yield from _skipping(stand)

    stand.say("memory at ten times the rows")
    few, many = (_run(stand, "peak_of_a_load", _orders(stand, rows), delay=0) for rows in MEMORY_ROWS)
    how = (
        f"Peak resident memory of a consumer that reads `rows()` and writes one of {ROWS_PER_WRITE} rows to DynamoDB: "
        f"{many / MIB:.0f} MiB : {few / MIB:.0f} MiB."
    )
    name = f"memory of `tx.load`, {MEMORY_ROWS[1]:,} : {MEMORY_ROWS[0]:,} rows"
    yield Figure.at_most(name, round(many / few, 2), 1.1, unit="x", how=how)


def _skipping(stand: Stand) -> Iterator[Figure]:
    stand.say("skipping bad rows")
    with closing(large_tables.new_database(stand.postgres.url, "payments")) as created:
        created.execute(sales.example("copy_good_rows.py")["SCHEMA"].encode())
    url = large_tables.url_of(stand.postgres.url, "payments")
    path = stand.folder / "payments.csv"
    for label, bad_percent, goal in (("no bad rows", 0, 10), ("1% bad rows", 1, 2)):
        ids = (0 if number % 100 >= 100 - bad_percent else number for number in range(PAYMENT_ROWS))
        lines = (f"p-{key:07},{cents}\n" for cents, key in enumerate(ids))
        path.write_text("id,cents\n" + "".join(lines), encoding="utf-8")
        bulk, savepoints = _run(stand, "skipping_seconds", path, url=url)
        row = Row(f"With {label}", Unit.RATE, PAYMENT_ROWS / bulk, PAYMENT_ROWS / savepoints)
        name = f"rows/s of `COPY` : savepoints, {label}"
        figure = Figure.at_least(name, round(row.ratio, 2), goal, unit="x", how=_SKIPPING_METHOD)
        yield figure.on_page(_SKIPPING_TOPIC, row)


def _orders(stand: Stand, rows: int) -> Path:
    path = stand.folder / "orders.csv"
    lines = (f"order-{number:07},{199 + number * 7919 % 20_000}\n" for number in range(rows))
    path.write_text("id,cents\n" + "".join(lines), encoding="utf-8")
    return path


def _run(stand: Stand, function: str, path: Path, *, delay: float = DYNAMODB_SECONDS, **arguments: Any) -> Any:
    """Call one of this module's functions in a child process, with the S3 stand-in serving ``path``."""
    with far_services(path, other_seconds=delay, sqs_seconds=SQS_SECONDS) as endpoint:
        environment = stand.bare_environment() | SETTINGS | {"AWS_ENDPOINT_URL": endpoint}
        environment["CLAIM_CHECK_VISIBILITY_SECONDS"] = str(VISIBILITY_SECONDS)
        return child.run(f"{__name__}:{function}", environment=environment, path=str(path), **arguments)


def _rate(store: str, rows: int, seconds: list[float], *, goal: float) -> Figure:
    row = Row(f"Into {store}", Unit.RATE, rows / seconds[0], rows / seconds[1])
    name = f"rows/s of `tx.load` into {store} : a plain loop"
    return Figure.at_least(name, round(row.ratio, 2), goal, unit="x", how=_METHOD).on_page(_TOPIC, row)


def dynamodb_seconds(path: str) -> list[float]:
    """Return the best time to load the file into DynamoDB with `tx.load`, and with plain boto3."""
    s3 = boto3.client("s3")
    dynamodb = boto3.client("dynamodb")

    def plain() -> None:
        rows = _rows(s3)
        while batch := list(islice(rows, PUTS_PER_TRANSACTION)):
            items = [{"id": {"S": f"acme#{row['id']}"}, "cents": {"N": row["cents"]}} for row in batch]
            total = {
                "TableName": "files",
                "Key": {"id": {"S": "file"}},
                "UpdateExpression": "ADD cents :cents",
                "ExpressionAttributeValues": {":cents": {"N": str(sum(int(row["cents"]) for row in batch))}},
            }
            writes: list[Any] = [{"Put": {"TableName": _ORDERS.name, "Item": item}} for item in items]
            dynamodb.transact_write_items(TransactItems=[*writes, {"Update": total}])

    consumer = _consumer(sales.example("test_load_orders.py")["handle"])
    return _best_in_turn(partial(_deliver, consumer, path), plain)


def postgres_seconds(path: str, url: str) -> list[float]:
    """Return the best time to load the file into PostgreSQL with `tx.load`, and with plain psycopg."""
    migrate(database(url))
    database(url).execute(
        b"CREATE TABLE sale (tenant text, id text PRIMARY KEY, sold_on date, price numeric, quantity int, note text)"
    )
    database(url).execute(b"CREATE TABLE loaded_file (tenant text, id text, rows int)")
    s3 = boto3.client("s3")
    connection = psycopg.connect(url)

    def plain() -> None:
        rows = _rows(s3)
        while batch := list(islice(rows, COPY_ROWS)):
            with connection.transaction(), connection.cursor().copy(_COPY) as copy:
                for row in batch:
                    sold_on = date.fromisoformat(row["sold_on"])
                    price = Decimal(row["price"])
                    copy.write_row(("acme", row["id"], sold_on, price, int(row["quantity"]), row["note"]))

    def check_and_empty() -> None:
        inserted = database(url).execute(b"SELECT count(*) FROM sale")
        if inserted != [(POSTGRES_ROWS,)]:
            raise BenchmarkError(f"a load inserted {inserted} rows")
        database(url).execute(b"TRUNCATE sale")

    consumer = _consumer(sales.example("load_sql.py")["handle"], CLAIM_CHECK_INBOX_TABLE=url)
    return _best_in_turn(partial(_deliver, consumer, path), plain, after_each=check_and_empty)


def skipping_seconds(path: str, url: str) -> list[float]:
    """Return the best time to load the file's good rows with `COPY`, and with a savepoint for each row."""
    expected: dict[str, int] = {}
    for row in _rows(boto3.client("s3")):
        expected.setdefault(row["id"], int(row["cents"]))

    def check_and_empty() -> None:
        if database(url).execute(b"SELECT id, cents FROM payment ORDER BY cents") != list(expected.items()):
            raise BenchmarkError("a load didn't store exactly the first row with each key")
        database(url).execute(b"TRUNCATE payment, reject")

    handlers = (sales.example(name)["handle"] for name in ("copy_good_rows.py", "skip_bad_rows.py"))
    loads = (partial(_deliver, _consumer(handler, CLAIM_CHECK_INBOX_TABLE=url), path) for handler in handlers)
    return _best_in_turn(*loads, after_each=check_and_empty, rounds=PAYMENT_ROUNDS)


def peak_of_a_load(path: str) -> int:
    """Load the file, and return this process's peak memory in bytes."""

    def put_some(orders: list[Any], tx: Transaction) -> None:
        for order in orders[::ROWS_PER_WRITE]:
            tx.put(_ORDERS, order)

    model = sales.example("test_load_orders.py")["Order"]
    _deliver(_consumer(lambda message, tx: tx.load(message.rows(model), put_some)), path)
    return peak_bytes()


def _consumer(handler: Handler, **variables: str) -> Consumer:
    return wiring.consumer(ConsumerSettings.from_environment(os.environ | variables), handler=handler)


def _deliver(consumer: Consumer, path: str) -> None:
    """Pass the consumer a new message whose payload is the file."""
    with Path(path).open("rb") as file:
        sha256 = hashlib.file_digest(file, "sha256").hexdigest()
    handle(consumer, [claim_record(_BUCKET, str(uuid.uuid4()), Path(path).stat().st_size, sha256)])


def _rows(s3: Any) -> Iterator[dict[str, str]]:
    body = s3.get_object(Bucket=_BUCKET, Key="file.csv")["Body"]
    return csv.DictReader(io.TextIOWrapper(body, encoding="utf-8", newline=""))


def _best_in_turn(
    *loads: Callable[[], None], after_each: Callable[[], None] = lambda: None, rounds: int = ROUNDS
) -> list[float]:
    def seconds(load: Callable[[], None]) -> float:
        began = time.perf_counter()
        load()
        elapsed = time.perf_counter() - began
        after_each()
        return elapsed

    gc.freeze()  # as Lambda's entry point does once it has started
    times = [[seconds(load) for load in loads] for _ in range(rounds)]
    return [min(side) for side in zip(*times, strict=True)]
