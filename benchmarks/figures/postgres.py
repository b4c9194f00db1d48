"""Counts the PostgreSQL inbox's round trips, and compares the speed of batches and statements with plain psycopg."""

from __future__ import annotations

import json
import statistics
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import psycopg

from benchmarks import child
from benchmarks.far_database import FarDatabase
from benchmarks.far_services import S3_SECONDS, SQS_SECONDS, far_services
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.page_rows import Row, Section, Topic, Unit
from benchmarks.pipeline import VISIBILITY_SECONDS, Pipeline, claim_record, handle, inline_record
from claim_check.aws import wiring
from claim_check.aws.session import shared
from claim_check.payloads import Claim, PayloadStore
from claim_check.settings import ConsumerSettings
from claim_check.spec.limits import KIB, SQS_MAX_BATCH_ENTRIES
from claim_check.sql.connecting import database
from claim_check.sql.migrations import migrate

if TYPE_CHECKING:
    from benchmarks.stand import Stand
    from claim_check import Consumer
    from claim_check.consume.processor import Handler
    from claim_check.handler.message import Message
    from claim_check.sql import Connection, Transaction

TRIPS: Final[Mapping[str, int]] = {"gate": 1, "BEGIN": 1, "a statement of the handler": 1, "commit": 1}
DATABASE_SECONDS: Final = 0.0005
"""The latency of a round trip within an Availability Zone."""

ROUNDS: Final = 20
WARM_UP: Final = 3

STATEMENTS: Final = 100
"""The number of statements of each kind in a round."""

STATEMENT_GOAL: Final = 1.5

STORE: Final = "PostgreSQL"
PLAIN: Final = "plain psycopg"
DYNAMODB: Final = "DynamoDB"

_INSERT: Final = "INSERT INTO upload (id, bytes) VALUES (%s, %s)"
_BUCKET: Final = "bench-postgres"
_QUEUE: Final = "https://sqs.us-east-1.amazonaws.com/000000000000/bench"

Batch: TypeAlias = Sequence[dict[str, Any]]


def measure(stand: Stand) -> Iterator[Figure]:
    """Measure what the library adds to each message, and to each SQL statement of a handler."""
    yield from _measure_inbox(stand)
    yield from _measure_statements(stand)


def _measure_inbox(stand: Stand) -> Iterator[Figure]:
    """Count the PostgreSQL inbox's database round trips per message, and time a batch of ten messages.

    The batch time is compared with that of a minimal inbox written with psycopg.
    """
    url = stand.postgres.url
    with far_services(KIB, sqs_seconds=SQS_SECONDS) as endpoint:
        environment = stand.bare_environment() | {"AWS_ENDPOINT_URL": endpoint}
        trips: dict[str, int] = child.run(f"{__name__}:round_trips", environment=environment, url=url)
        how = "requests after which the client waits, counted between client and server; a message with one INSERT"
        for step, expected in TRIPS.items():
            yield Figure.exactly(f"round trips to PostgreSQL: {step}", trips[step], expected, how=how)
        stand.say("batches with each store and with plain psycopg in turn")
        with FarDatabase(url, seconds=DATABASE_SECONDS) as far:
            claims = child.run(f"{__name__}:milliseconds", environment=environment, url=far.url, kind="claims")
            inline = child.run(f"{__name__}:milliseconds", environment=environment, url=far.url, kind="inline")
    how = (
        "Both sides process ten messages of 1 KiB concurrently, and commit one row together with each message's inbox "
        f"record. PostgreSQL is a real server {1000 * DATABASE_SECONDS:g} ms away, and S3 responds in "
        f"{1000 * S3_SECONDS:g} ms. Only this library validates the envelope, logs each message, commits a lease "
        "before the handler runs so that a crash counts as an attempt, and resets the session afterward. Each result "
        f"is the median of {ROUNDS} rounds. With its inbox in DynamoDB instead, this library takes "
        f"{claims[DYNAMODB]:.0f} ms for payloads in S3 and {inline[DYNAMODB]:.0f} ms for inline payloads."
    )
    name = "time for ten claims with the inbox in PostgreSQL : a minimal inbox written with psycopg"
    yield Figure.noted(name, round(claims[STORE] / claims[PLAIN], 2), unit="x", how=how).on_page(
        Topic(Section.CONSUMING, "The PostgreSQL inbox vs. a minimal psycopg inbox", "Minimal inbox"),
        Row("Time for ten messages, payloads in S3", Unit.MILLISECONDS, claims[STORE], claims[PLAIN]),
        Row("Time for ten messages, inline payloads", Unit.MILLISECONDS, inline[STORE], inline[PLAIN]),
    )


def _measure_statements(stand: Stand) -> Iterator[Figure]:
    stand.say("statements in a handler and in plain psycopg in turn")
    with far_services(KIB, sqs_seconds=SQS_SECONDS) as endpoint:
        environment = stand.bare_environment() | {"AWS_ENDPOINT_URL": endpoint}
        times = child.run(f"{__name__}:statement_microseconds", environment=environment, url=stand.postgres.url)
    how = (
        "Each side inserts or selects one row at a time in an open transaction, without prepared statements. The "
        "server is on the same machine, so no network latency hides the library's checks. Each result is the median "
        f"of {ROUNDS} rounds of {STATEMENTS} rows."
    )
    topic = Topic(Section.CONSUMING, "A handler's SQL statements vs. plain psycopg", "Plain psycopg")
    for kind, sides in times.items():
        name = f"time for a row of {kind} in a handler : psycopg without prepared statements"
        figure = Figure.at_most(name, round(sides[STORE] / sides[PLAIN], 2), STATEMENT_GOAL, unit="x", how=how)
        row = Row(f"Time per row, {kind}", Unit.MICROSECONDS, sides[STORE], sides[PLAIN])
        yield figure.as_goal().on_page(topic, row)


def round_trips(url: str) -> dict[str, int]:
    """Count the database round trips in each step of handling one message.

    The steps are the inbox gate, ``BEGIN``, the handler's ``INSERT``, and the commit. A warm-up message is handled
    first, so that opening the connection isn't counted.
    """
    seen: list[int] = []
    with FarDatabase(url) as far:

        def handler(message: Message, tx: Transaction) -> None:
            content = message.read()
            seen.append(far.round_trips)
            tx.connection.cursor()
            seen.append(far.round_trips)
            _insert(tx.connection, message.message_id, content)
            seen.append(far.round_trips)

        consumer = _consumer(far.url, handler)
        for name in ("first", "second"):
            seen[:] = [far.round_trips]
            handle(consumer, [inline_record(name, KIB)])
            seen.append(far.round_trips)
    return dict(zip(TRIPS, (after - before for before, after in pairwise(seen)), strict=True))


def milliseconds(url: str, kind: str) -> dict[str, float]:
    """Return the median time, in milliseconds, that each of three consumers takes to handle a batch of ten messages.

    The consumers take turns. They are this library with a PostgreSQL inbox, this library with a DynamoDB inbox, and a
    minimal consumer written with psycopg. Payloads are in S3 if ``kind`` is ``claims``, and inline otherwise.
    """
    size = SQS_MAX_BATCH_ENTRIES

    def handler(message: Message, tx: Transaction) -> None:
        content = message.read()
        _insert(tx.connection, message.message_id, content)

    store = _consumer(url, handler)
    plain = _PlainFunction(url)
    dynamodb = Pipeline(shared(), "postgres", _QUEUE, f"{_QUEUE}-dlq").consumer(visibility_seconds=VISIBILITY_SECONDS)
    ways: dict[str, Callable[[Batch], None]] = {
        STORE: lambda records: handle(store, records),
        PLAIN: plain.handle,
        DYNAMODB: lambda records: handle(dynamodb, records),
    }
    timings: dict[str, list[float]] = {name: [] for name in ways}
    for number in range(WARM_UP + ROUNDS):
        for way, process in ways.items():
            names = [f"{kind}-{size}-{way}-{number}-{index}" for index in range(size)]
            if kind == "claims":
                records = [claim_record(_BUCKET, name, KIB) for name in names]
            else:
                records = [inline_record(name, KIB) for name in names]
            began = time.perf_counter()
            process(records)
            timings[way].append(time.perf_counter() - began)
    rows = database(url).execute(b"SELECT count(*) FROM upload WHERE id LIKE %s", [f"{kind}-{size}-%"])
    if rows != [(2 * size * (WARM_UP + ROUNDS),)]:
        raise BenchmarkError(f"the handlers inserted {rows} rows")
    return {way: 1000 * statistics.median(rounds[WARM_UP:]) for way, rounds in timings.items()}


def statement_microseconds(url: str) -> dict[str, dict[str, float]]:
    """Return the median time per row for each kind of statement, in a handler and in plain psycopg."""
    kinds = {"`INSERT` with `execute`": _insert_each, "`SELECT`": _select_each, "`executemany`": _insert_together}
    timings: dict[str, dict[str, list[float]]] = {kind: {STORE: [], PLAIN: []} for kind in kinds}

    def handler(message: Message, tx: Transaction) -> None:
        with plain.transaction(), tx.connection.cursor():  # both transactions begin before the clock starts
            for kind, run in kinds.items():
                for side, connection in {STORE: tx.connection, PLAIN: plain}.items():
                    names = [f"{message.message_id}-{side}-{index}" for index in range(STATEMENTS)]
                    began = time.perf_counter()
                    run(connection, names)
                    timings[kind][side].append((time.perf_counter() - began) / STATEMENTS)

    consumer = _consumer(url, handler)
    with psycopg.connect(url, prepare_threshold=None) as plain:
        for number in range(WARM_UP + ROUNDS):
            handle(consumer, [inline_record(f"statements-{number}", KIB)])
    return {
        kind: {side: 1e6 * statistics.median(rounds[WARM_UP:]) for side, rounds in sides.items()}
        for kind, sides in timings.items()
    }


def _insert_each(connection: Connection, names: Sequence[str]) -> None:
    for name in names:
        connection.execute(_INSERT, [name, KIB])


def _select_each(connection: Connection, names: Sequence[str]) -> None:
    for name in names:
        if connection.execute("SELECT bytes FROM upload WHERE id = %s", [name]).fetchone() != (KIB,):
            raise BenchmarkError(f"the row {name} is missing")


def _insert_together(connection: Connection, names: Sequence[str]) -> None:
    connection.cursor().executemany(_INSERT, [(f"{name}-together", KIB) for name in names])


class _PlainFunction:
    """The simplest exactly-once consumer: it inserts the message's ID in the same transaction as the handler's row."""

    def __init__(self, url: str) -> None:
        database(url).execute(b"CREATE TABLE IF NOT EXISTS seen (id text PRIMARY KEY)")
        self._payloads = PayloadStore(_BUCKET)
        self._idle: list[Connection] = [psycopg.connect(url) for _ in range(SQS_MAX_BATCH_ENTRIES)]
        self._threads = ThreadPoolExecutor(SQS_MAX_BATCH_ENTRIES)

    def handle(self, records: Batch) -> None:
        """Handle the messages concurrently."""
        list(self._threads.map(self._handle_one, records))

    def _handle_one(self, record: dict[str, Any]) -> None:
        body = json.loads(record["body"])
        if "inline" in body:
            content = body["inline"]["body"].encode()
        else:
            with self._payloads.open(Claim.from_json(json.dumps(body["payloadRef"]))) as stream:
                content = stream.read()
        connection = self._idle.pop()
        with connection.transaction():
            seen = connection.execute("INSERT INTO seen VALUES (%s) ON CONFLICT DO NOTHING", [body["messageId"]])
            if seen.rowcount:
                _insert(connection, body["messageId"], content)
        self._idle.append(connection)


def _insert(connection: Connection, message_id: str, content: bytes) -> None:
    connection.execute(_INSERT, [message_id, len(content)])


def _consumer(url: str, handler: Handler) -> Consumer:
    """Create a consumer with a PostgreSQL inbox, configured as it would be in Lambda."""
    migrate(database(url))
    database(url).execute(b"CREATE TABLE IF NOT EXISTS upload (id text PRIMARY KEY, bytes int)")
    settings = ConsumerSettings(
        consumer="bench",
        bucket=_BUCKET,
        queue_url=_QUEUE,
        dlq_url=f"{_QUEUE}-dlq",
        inbox_table=url,
        inbox_ttl_seconds=86_400,
        handler="",
        visibility_seconds=VISIBILITY_SECONDS,
        one_message=False,
    )
    return wiring.consumer(settings, handler=handler)
