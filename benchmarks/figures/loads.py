"""Loading a CSV file with `tx.load`: its rate beside plain loops that cannot resume, and its memory."""

from __future__ import annotations

import csv
import hashlib
import io
import os
import time
import uuid
from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import boto3
import psycopg

from benchmarks import child, large_tables
from benchmarks.far_database import FarDatabase
from benchmarks.far_services import DYNAMODB_SECONDS, SQS_SECONDS, far_services
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.figures.peak_memory import peak_bytes
from benchmarks.figures.peers import SETTINGS
from benchmarks.figures.postgres import DATABASE_SECONDS
from benchmarks.page_rows import Row, Section, Topic, Unit
from benchmarks.pipeline import VISIBILITY_SECONDS, claim_record, handle
from claim_check.aws import wiring
from claim_check.aws.postgres import database
from claim_check.dynamodb.transaction import Table
from claim_check.limits import MIB
from claim_check.settings import ConsumerSettings
from claim_check.sql.migrations import migrate

if TYPE_CHECKING:
    from benchmarks.stand import Stand
    from claim_check import Consumer, Message, sql
    from claim_check.consume.processor import Handler
    from claim_check.dynamodb.transaction import Transaction

ROUNDS: Final = 5
DYNAMODB_ROWS: Final = 10_000
POSTGRES_ROWS: Final = 100_000
COPY_ROWS: Final = 5000
MEMORY_ROWS: Final = (50_000, 500_000)
ROWS_PER_WRITE: Final = 10
"""In the check of memory, which would take a minute with a write for each row."""

FULL_TRANSACTION: Final = 100

_BUCKET: Final = SETTINGS["CLAIM_CHECK_BUCKET"]
_PRICES: Final = Table("prices", "sku")
_COPY: Final = "COPY price (file, sku, name, cents) FROM STDIN"
_TOPIC: Final = Topic(Section.LARGE_PAYLOADS, "`tx.load` vs. a plain loop", "Plain loop")
_METHOD: Final = (
    "Both sides read a CSV file from S3 with `csv.DictReader`, but only this library verifies the file and can resume. "
    f"Each result is the best of {ROUNDS} alternating rounds. For DynamoDB, the file has {DYNAMODB_ROWS:,} rows, the "
    f"boto3 loop sends {FULL_TRANSACTION} rows per `TransactWriteItems` call, and DynamoDB responds in "
    f"{DYNAMODB_SECONDS * 1000:g} ms. For PostgreSQL, the file has {POSTGRES_ROWS:,} rows, and both sides use psycopg "
    f"to `COPY` and commit {COPY_ROWS:,} rows at a time into a table with a primary key, on a real server "
    f"{DATABASE_SECONDS * 1000:g} ms away."
)


def measure(stand: Stand) -> Iterator[Figure]:
    """Rates as ratios, then memory."""
    stand.say("loading into DynamoDB")
    seconds = _run(stand, "dynamodb_seconds", DYNAMODB_ROWS)
    yield _rate("DynamoDB", DYNAMODB_ROWS, seconds, goal=0.85)

    stand.say("loading into PostgreSQL")
    large_tables.new_database(stand.postgres.url, "loads").close()
    with FarDatabase(large_tables.url_of(stand.postgres.url, "loads"), seconds=DATABASE_SECONDS) as far:
        seconds = _run(stand, "postgres_seconds", POSTGRES_ROWS, url=far.url)
    yield _rate("PostgreSQL", POSTGRES_ROWS, seconds, goal=0.8)

    stand.say("memory at ten times the rows")
    few, many = (_run(stand, "peak_of_a_load", rows, delay=0) for rows in MEMORY_ROWS)
    how = (
        f"Peak resident memory of a consumer that reads `rows()` and writes one of {ROWS_PER_WRITE} rows to DynamoDB: "
        f"{many / MIB:.0f} MiB : {few / MIB:.0f} MiB."
    )
    name = f"memory of `tx.load`, {MEMORY_ROWS[1]:,} : {MEMORY_ROWS[0]:,} rows"
    yield Figure.at_most(name, round(many / few, 2), 1.1, unit="x", how=how)


def _run(stand: Stand, function: str, rows: int, *, delay: float = DYNAMODB_SECONDS, **arguments: Any) -> Any:  # noqa: ANN401 - JSON
    """Call a function of this module in a process whose S3 has a file of so many rows."""
    path = stand.folder / "prices.csv"
    lines = (f"SKU-{number:07},Product {number},{199 + number * 7919 % 20_000}\n" for number in range(rows))
    path.write_text("sku,name,cents\n" + "".join(lines), encoding="utf-8")
    with far_services(path, other_seconds=delay, sqs_seconds=SQS_SECONDS) as endpoint:
        environment = stand.bare_environment() | SETTINGS | {"AWS_ENDPOINT_URL": endpoint}
        environment["CLAIM_CHECK_VISIBILITY_SECONDS"] = str(VISIBILITY_SECONDS)
        return child.run(f"{__name__}:{function}", environment=environment, path=str(path), **arguments)


def _rate(store: str, rows: int, seconds: list[float], *, goal: float) -> Figure:
    row = Row(f"Rows loaded per second into {store}", Unit.RATE, rows / seconds[0], rows / seconds[1])
    name = f"rows/s of `tx.load` into {store} : a plain loop"
    return Figure.at_least(name, round(row.ratio, 2), goal, unit="x", how=_METHOD).on_page(_TOPIC, row)


def dynamodb_seconds(path: str) -> list[float]:
    """Seconds of a load: ours, and that of boto3."""
    s3 = boto3.client("s3")
    dynamodb = boto3.client("dynamodb")

    def plain() -> None:
        items: Iterator[Any] = (
            {"sku": {"S": row["sku"]}, "name": {"S": row["name"]}, "cents": {"N": row["cents"]}} for row in _rows(s3)
        )
        while part := list(islice(items, FULL_TRANSACTION)):
            dynamodb.transact_write_items(
                TransactItems=[{"Put": {"TableName": _PRICES.name, "Item": item}} for item in part]
            )

    return _best_in_turn(partial(_deliver, _consumer(_put_rows), path), plain)


def postgres_seconds(path: str, url: str) -> list[float]:
    """Seconds of a load: ours, and that of psycopg."""
    migrate(database(url))
    database(url).execute(b"CREATE TABLE price (file text, sku text, name text, cents int, PRIMARY KEY (file, sku))")
    s3 = boto3.client("s3")
    connection = psycopg.connect(url)

    def plain() -> None:
        name = str(uuid.uuid4())
        rows = _rows(s3)
        while batch := list(islice(rows, COPY_ROWS)):
            with connection.transaction():
                _copy(connection, name, batch)

    seconds = _best_in_turn(partial(_deliver, _consumer(_copy_rows, CLAIM_CHECK_INBOX_TABLE=url), path), plain)
    inserted = database(url).execute(b"SELECT count(*) FROM price")
    if inserted != [(2 * ROUNDS * POSTGRES_ROWS,)]:
        raise BenchmarkError(f"the loads inserted {inserted} rows")
    return seconds


def peak_of_a_load(path: str) -> int:
    """Bytes of memory of a process that loads the file."""

    def put_some(rows: list[dict[str, Any]], tx: Transaction) -> None:
        _put(rows[::ROWS_PER_WRITE], tx)

    _deliver(_consumer(lambda message, tx: tx.load(message.rows(), put_some)), path)
    return peak_bytes()


def _put(rows: list[dict[str, str]], tx: Transaction) -> None:
    for row in rows:
        tx.put(_PRICES, {"sku": row["sku"], "name": row["name"], "cents": int(row["cents"])})


def _put_rows(message: Message, tx: Transaction) -> None:
    tx.load(csv.DictReader(message.open_text()), _put)


def _copy(connection: sql.Connection, file: str, rows: list[dict[str, str]]) -> None:
    with connection.cursor().copy(_COPY) as copy:
        for row in rows:
            copy.write_row((file, row["sku"], row["name"], int(row["cents"])))


def _copy_rows(message: Message, tx: sql.Transaction) -> None:
    def copy(rows: list[dict[str, str]], tx: sql.Transaction) -> None:
        _copy(tx.connection, message.message_id, rows)

    tx.load(csv.DictReader(message.open_text()), copy, size=COPY_ROWS)


def _consumer(handler: Handler, **variables: str) -> Consumer:
    return wiring.consumer(ConsumerSettings.from_environment(os.environ | variables), handler=handler)


def _deliver(consumer: Consumer, path: str) -> None:
    """Handle a new message whose claim is the file."""
    with Path(path).open("rb") as file:
        sha256 = hashlib.file_digest(file, "sha256").hexdigest()
    handle(consumer, [claim_record(_BUCKET, str(uuid.uuid4()), Path(path).stat().st_size, sha256)])


def _rows(s3: Any) -> Iterator[dict[str, str]]:  # noqa: ANN401 - a client of boto3
    body = s3.get_object(Bucket=_BUCKET, Key="prices.csv")["Body"]
    return csv.DictReader(io.TextIOWrapper(body, encoding="utf-8", newline=""))


def _best_in_turn(*loads: Callable[[], None]) -> list[float]:
    def seconds(load: Callable[[], None]) -> float:
        began = time.perf_counter()
        load()
        return time.perf_counter() - began

    rounds = [[seconds(load) for load in loads] for _ in range(ROUNDS)]
    return [min(side) for side in zip(*rounds, strict=True)]
