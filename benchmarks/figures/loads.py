"""Measures the memory use and speed of `tx.load` on a CSV file, and the guide's two ways to skip bad rows.

This library runs the handlers from the guide to large loads. The plain loops hash the file while they download it,
read it with `csv.DictReader`, and commit their position with each batch. For DynamoDB, a batch is 98 rows and their
total. For PostgreSQL, both sides ``COPY`` into a table with a primary key, on a real server 0.5 ms away, and the loop
commits 5,000 rows at a time. Each result is the best of alternating rounds, on the share of a core that 512 MiB buys.

Both handlers that skip bad rows must store the same rows. One halves a failed ``COPY`` and records its rejects, and the
other takes a savepoint for each row. The bad rows are evenly spaced and repeat a key, so only the server can find them.
"""

import csv
import gc
import hashlib
import io
import os
import tempfile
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

from benchmarks import child, cpu_share, large_tables, sales
from benchmarks.far_database import DATABASE_SECONDS, FarDatabase
from benchmarks.figure import BenchmarkError, Figure, Tally
from benchmarks.figures.peak_memory import peak_bytes
from benchmarks.figures.peers import SETTINGS
from benchmarks.page_rows import Row, Section, Topic, Unit
from benchmarks.pipeline import VISIBILITY_SECONDS, claim_record, handle
from claim_check.aws import wiring
from claim_check.dynamodb.writes import Table
from claim_check.settings import ConsumerSettings
from claim_check.spec.limits import MIB
from claim_check.sql.connecting import database

if TYPE_CHECKING:
    from benchmarks.stand import Stand
    from claim_check import Consumer
    from claim_check.dynamodb.transaction import Transaction
    from claim_check.handler.signatures import Handler

ROUNDS: Final = 3
DYNAMODB_ROWS: Final = 5000
POSTGRES_ROWS: Final = 50_000
COPY_ROWS: Final = 5000
MEMORY_ROWS: Final = (50_000, 500_000)
ROWS_PER_WRITE: Final = 10
"""The memory check writes only one row in this many, because writing them all would take a minute."""

PUTS_PER_TRANSACTION: Final = 98

PAYMENT_ROWS: Final = 1000

_BUCKET: Final = SETTINGS["CLAIM_CHECK_BUCKET"]
_ORDERS: Final = Table("orders", "id")
_TABLES: Final = {"ORDERS_TABLE": _ORDERS.name, "FILES_TABLE": "files"}
_COPY: Final = "COPY sale (tenant, id, sold_on, price, quantity, note) FROM STDIN"
_TOPIC: Final = Topic(Section.ROWS, "`tx.load` vs. a plain loop", "Plain loop")
_METHOD: Final = (
    "Elapsed time at 512 MiB. Both sides verify the file, convert its cells, and commit their position with each "
    "batch. Only this library holds a lease, and validates every row before the first commit."
)
_SKIPPING_TOPIC: Final = Topic(Section.ROWS, "Skipping bad rows in a load", "Savepoints", ours="`COPY`")
_SKIPPING_METHOD: Final = "Elapsed time for the two handlers that [skip bad rows](reference/loads.md#skip-a-bad-item)."


def measure(stand: Stand) -> Iterator[Figure]:
    """Compare the time of `tx.load` and a plain loop, for both DynamoDB and PostgreSQL.

    Then compare the two ways to skip bad rows, and check how much the peak memory grows at ten times the rows.
    """
    stand.say("loading into DynamoDB")
    seconds = _run(stand, "dynamodb_seconds", _orders(stand, DYNAMODB_ROWS))
    yield _figure("DynamoDB", DYNAMODB_ROWS, seconds, goal=1.2)

    stand.say("loading into PostgreSQL")
    path = stand.folder / "sales.csv"
    sales.write_sales(path, POSTGRES_ROWS)
    with FarDatabase(large_tables.new_url(stand.postgres.url), seconds=DATABASE_SECONDS) as far:
        seconds = _run(stand, "postgres_seconds", path, url=far.url)
    yield _figure("PostgreSQL", POSTGRES_ROWS, seconds, goal=1.55)

    yield from _skipping(stand)

    stand.say("memory at ten times the rows")
    few, many = (_run(stand, "peak_of_a_load", _orders(stand, rows), has_latency=False) for rows in MEMORY_ROWS)
    how = (
        f"Peak resident memory of a consumer that reads `rows()` and writes one of {ROWS_PER_WRITE} rows to DynamoDB: "
        f"{many / MIB:.0f} MiB : {few / MIB:.0f} MiB."
    )
    name = f"memory of `tx.load`, {MEMORY_ROWS[1]:,} : {MEMORY_ROWS[0]:,} rows"
    yield Figure.at_most(name, round(many / few, 2), 1.1, unit=Tally.TIMES_THE_BYTES, how=how)


def _skipping(stand: Stand) -> Iterator[Figure]:
    stand.say("skipping bad rows")
    with closing(large_tables.new_database(stand.postgres.url, "payments")) as created:
        created.execute(sales.example("copy_good_rows.py")["SCHEMA"].encode())
    url = large_tables.url_of(stand.postgres.url, "payments")
    path = stand.folder / "payments.csv"
    ids = (number if (number + 1) % 100 else 0 for number in range(PAYMENT_ROWS))
    lines = (f"p-{key:07},{cents}\n" for cents, key in enumerate(ids))
    path.write_text("id,cents\n" + "".join(lines), encoding="utf-8")
    row = Row(f"{PAYMENT_ROWS:,} rows, 1% of them bad", Unit.SECONDS, *_run(stand, "skipping_seconds", path, url=url))
    yield Figure.comparing(row, _SKIPPING_TOPIC, how=_SKIPPING_METHOD, goal=0.5)


def _orders(stand: Stand, rows: int) -> Path:
    path = stand.folder / "orders.csv"
    lines = (f"order-{number:07},{199 + number * 7919 % 20_000}\n" for number in range(rows))
    path.write_text("id,cents\n" + "".join(lines), encoding="utf-8")
    return path


def _run(stand: Stand, function: str, path: Path, *, has_latency: bool = True, **arguments: Any) -> Any:
    """Call one of this module's functions in a child process, with the S3 stand-in serving ``path``."""
    with stand.stand_ins(path, has_latency=has_latency) as variables:
        environment = variables | SETTINGS | _TABLES | {"CLAIM_CHECK_VISIBILITY_SECONDS": str(VISIBILITY_SECONDS)}
        return child.run(f"{__name__}:{function}", environment=environment, path=str(path), **arguments)


def _figure(store: str, rows: int, seconds: list[float], *, goal: float) -> Figure:
    row = Row(f"{rows:,} rows into {store}", Unit.SECONDS, *seconds)
    return Figure.comparing(row, _TOPIC, how=_METHOD, goal=goal)


def dynamodb_seconds(path: str) -> list[float]:
    """Return the best time to load the file into DynamoDB with `tx.load`, and with plain boto3."""
    s3 = boto3.client("s3")
    sha256 = _sha256(path)
    dynamodb = boto3.client("dynamodb")

    def plain() -> None:
        for position, batch in _batches(s3, sha256, PUTS_PER_TRANSACTION):
            items = [{"id": {"S": f"acme#{row['id']}"}, "cents": {"N": row["cents"]}} for row in batch]
            total = {
                "TableName": "files",
                "Key": {"id": {"S": "file"}},
                "UpdateExpression": "ADD cents :cents",
                "ExpressionAttributeValues": {":cents": {"N": str(sum(int(row["cents"]) for row in batch))}},
            }
            writes: list[Any] = [{"Put": {"TableName": _ORDERS.name, "Item": item}} for item in items]
            progress = {"TableName": "inbox", "Item": {"pk": {"S": "file"}, "position": {"N": str(position)}}}
            writes += [{"Update": total}, {"Put": progress}]
            dynamodb.transact_write_items(TransactItems=writes)

    consumer = _consumer(sales.example("order_files/handler.py")["handle"])
    return _best_in_turn(partial(_deliver, consumer, path, sha256), plain)


def postgres_seconds(path: str, url: str) -> list[float]:
    """Return the best time to load the file into PostgreSQL with `tx.load`, and with plain psycopg."""
    database(url).execute(
        b"CREATE TABLE sale (tenant text, id text PRIMARY KEY, sold_on date, price numeric, quantity int, note text)"
    )
    database(url).execute(b"CREATE TABLE loaded_file (tenant text, id text, rows int)")
    s3 = boto3.client("s3")
    sha256 = _sha256(path)
    connection = psycopg.connect(url)

    def plain() -> None:
        for position, batch in _batches(s3, sha256, COPY_ROWS):
            with connection.cursor().copy(_COPY) as copy:
                for row in batch:
                    sold_on = date.fromisoformat(row["sold_on"])
                    price = Decimal(row["price"])
                    copy.write_row(("acme", row["id"], sold_on, price, int(row["quantity"]), row["note"]))
            connection.execute("INSERT INTO loaded_file VALUES ('acme', 'plain', %s)", [position])
            connection.commit()

    def check_and_empty() -> None:
        inserted = database(url).execute(b"SELECT count(*) FROM sale")
        if inserted != [(POSTGRES_ROWS,)]:
            raise BenchmarkError(f"a load inserted {inserted} rows")
        database(url).execute(b"TRUNCATE sale")

    consumer = _consumer(sales.example("load_sql.py")["handle"], CLAIM_CHECK_INBOX_TABLE=url)
    return _best_in_turn(partial(_deliver, consumer, path, sha256), plain, after_each=check_and_empty)


def skipping_seconds(path: str, url: str) -> list[float]:
    """Return the best time to load the file's good rows with `COPY`, and with a savepoint for each row."""
    expected: dict[str, int] = {}
    sha256 = _sha256(path)
    for row in csv.DictReader(Path(path).read_text(encoding="utf-8").splitlines()):
        expected.setdefault(row["id"], int(row["cents"]))

    def check_and_empty() -> None:
        if database(url).execute(b"SELECT id, cents FROM payment ORDER BY cents") != list(expected.items()):
            raise BenchmarkError("a load didn't store exactly the first row with each key")
        database(url).execute(b"TRUNCATE payment, reject")

    handlers = (sales.example(name)["handle"] for name in ("copy_good_rows.py", "skip_bad_rows.py"))
    loads = (partial(_deliver, _consumer(handler, CLAIM_CHECK_INBOX_TABLE=url), path, sha256) for handler in handlers)
    return _best_in_turn(*loads, after_each=check_and_empty)


def peak_of_a_load(path: str) -> int:
    """Load the file, and return this process's peak memory in bytes."""

    def put_some(orders: list[Any], tx: Transaction) -> None:
        for order in orders[::ROWS_PER_WRITE]:
            tx.put(_ORDERS, order)

    model = sales.example("order_files/handler.py")["Order"]
    _deliver(_consumer(lambda message, tx: tx.load(message.rows(model), put_some)), path, _sha256(path))
    return peak_bytes()


def _consumer(handler: Handler, **variables: str) -> Consumer:
    return wiring.consumer(ConsumerSettings.from_environment(os.environ | variables), handler=handler)


def _sha256(path: str) -> str:
    with Path(path).open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def _deliver(consumer: Consumer, path: str, sha256: str) -> None:
    """Pass the consumer a new message whose payload is the file."""
    handle(consumer, [claim_record(_BUCKET, str(uuid.uuid4()), Path(path).stat().st_size, sha256)])


def _batches(s3: Any, sha256: str, size: int) -> Iterator[tuple[int, list[dict[str, str]]]]:
    """Download and verify the file. Yield each batch of its rows, with the number of rows up to the batch's end."""
    digest = hashlib.sha256()
    with tempfile.TemporaryFile() as file:
        for piece in s3.get_object(Bucket=_BUCKET, Key="file.csv")["Body"].iter_chunks(MIB):
            digest.update(piece)
            file.write(piece)
        if digest.hexdigest() != sha256:
            raise BenchmarkError("the file is damaged")
        file.seek(0)
        rows = csv.DictReader(io.TextIOWrapper(file, encoding="utf-8", newline=""))
        position = 0
        while batch := list(islice(rows, size)):
            position += len(batch)
            yield position, batch


def _best_in_turn(*loads: Callable[[], None], after_each: Callable[[], None] = lambda: None) -> list[float]:
    def seconds(load: Callable[[], None]) -> float:
        began = time.perf_counter()
        load()
        elapsed = time.perf_counter() - began
        after_each()
        return elapsed

    gc.freeze()  # as Lambda's entry point does once it has started
    with cpu_share.limited_to(cpu_share.DEFAULT_SHARE):
        times = [[seconds(load) for load in loads] for _ in range(ROUNDS)]
    return [min(side) for side in zip(*times, strict=True)]
