"""Counts the PostgreSQL inbox's round trips, and compares the speed of messages and statements with plain psycopg.

For a message, both sides commit one row together with an inbox record, on a real server 0.5 ms away. Only this library
validates the envelope, emits metrics, commits a lease before the handler runs so that a crash counts as an attempt, and
resets the session afterward.

Statements run in an open transaction and aren't prepared. Their server is on the same machine, so no latency hides the
library's checks. Each result is the median of alternating rounds.
"""

from __future__ import annotations

import json
import time
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import TYPE_CHECKING, Any, Final

import psycopg

from benchmarks import child, pairs
from benchmarks.far_database import FarDatabase
from benchmarks.far_services import SQS_SECONDS, far_services
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.page_rows import Section, Topic
from benchmarks.pipeline import VISIBILITY_SECONDS, handle, inline_record
from claim_check.aws import wiring
from claim_check.settings import ConsumerSettings
from claim_check.spec.limits import KIB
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

ROUNDS: Final = 30

STATEMENTS: Final = 100
"""The number of statements of each kind in a round."""

LITERAL_ROWS: Final = 5000

_TOPIC: Final = Topic(Section.CONSUMING, "PostgreSQL vs. plain psycopg", "psycopg")
_HOW: Final = (
    "Elapsed time. The other side handles a message with a minimal inbox: no lease, metrics, or session reset."
)
_INSERT: Final = "INSERT INTO upload (id, bytes) VALUES (%s, %s)"
_BUCKET: Final = "bench-postgres"
_QUEUE: Final = "https://sqs.us-east-1.amazonaws.com/000000000000/bench"


def measure(stand: Stand) -> Iterator[Figure]:
    """Measure what the library adds to each message, and to each SQL statement of a handler."""
    url = stand.postgres.url
    with far_services(KIB, sqs_seconds=SQS_SECONDS) as endpoint:
        environment = stand.bare_environment() | {"AWS_ENDPOINT_URL": endpoint}
        trips: dict[str, int] = child.run(f"{__name__}:round_trips", environment=environment, url=url)
        how = "requests after which the client waits, counted between client and server; a message with one INSERT"
        for step, expected in TRIPS.items():
            yield Figure.exactly(f"round trips to PostgreSQL: {step}", trips[step], expected, how=how)
        with FarDatabase(url, seconds=DATABASE_SECONDS) as far:
            seconds = child.run(f"{__name__}:message_seconds", environment=environment, url=far.url)
        yield pairs.figure("A small message", seconds, _TOPIC, how=_HOW)
        inserts, selects, together, literals = child.run(f"{__name__}:statements", environment=environment, url=url)
    yield pairs.figure(f"{STATEMENTS} `INSERT` statements", inserts, _TOPIC, how=_HOW, goal=1.5)
    yield pairs.figure(f"{STATEMENTS} `SELECT` statements", selects, how=_HOW, goal=1.5)
    yield pairs.figure(f"`executemany` with {STATEMENTS} rows", together, how=_HOW, goal=1.5)
    yield pairs.figure(f"One `INSERT` of {LITERAL_ROWS:,} rows", literals, _TOPIC, how=_HOW, limit=1.3)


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

        consumer = consumer_of(far.url, handler)
        for name in ("first", "second"):
            seen[:] = [far.round_trips]
            handle(consumer, [inline_record(name, KIB)])
            seen.append(far.round_trips)
    return dict(zip(TRIPS, (after - before for before, after in pairwise(seen)), strict=True))


def message_seconds(url: str) -> list[float]:
    """Return the time for a small message, with this library and with the simplest inbox that psycopg allows."""
    consumer = consumer_of(url, lambda message, tx: _insert(tx.connection, message.message_id, message.read()))
    database(url).execute(b"CREATE TABLE seen (id text PRIMARY KEY)")
    records = [inline_record(f"message-{number}", KIB) for number in range(2 * (ROUNDS + 1))]

    def plain() -> None:
        body = json.loads(records.pop()["body"])
        with connection.transaction():
            if connection.execute("INSERT INTO seen VALUES (%s) ON CONFLICT DO NOTHING", [body["messageId"]]).rowcount:
                _insert(connection, body["messageId"], body["inline"]["body"].encode())

    with psycopg.connect(url) as connection:
        seconds = _elapsed(lambda: handle(consumer, [records.pop()]), plain)
    rows = database(url).execute(b"SELECT count(*) FROM upload WHERE id LIKE %s", ["message-%"])
    if rows != [(2 * (ROUNDS + 1),)]:
        raise BenchmarkError(f"the handlers inserted {rows} rows")
    return seconds


def statements(url: str) -> list[list[float]]:
    """Return the time for each kind of statement, in a handler and in plain psycopg."""
    results: list[list[float]] = []

    def compare(ours: Connection, run: Callable[[Connection, Any], object], given: Callable[[], Any]) -> None:
        inputs = [given() for _ in range(2 * (ROUNDS + 1))]
        results.append(_elapsed(lambda: run(ours, inputs.pop()), lambda: run(plain, inputs.pop())))

    def handler(_: Message, tx: Transaction) -> None:
        compare(tx.connection, _insert_each, _new_ids)
        compare(tx.connection, _select_each, lambda: ["first"] * STATEMENTS)
        compare(tx.connection, _insert_together, _new_ids)
        compare(tx.connection, lambda connection, text: connection.execute(text), _insert_of_literals)

    with psycopg.connect(url, prepare_threshold=None) as plain:
        handle(consumer_of(url, handler), [inline_record("statements", KIB)])
    return results


def _elapsed(*sides: Callable[[], object]) -> list[float]:
    return pairs.medians(*(pairs.timed(side, time.perf_counter) for side in sides), rounds=ROUNDS)


def _new_ids(count: int = STATEMENTS) -> list[str]:
    prefix = uuid.uuid4().hex
    return [f"{prefix}-{number}" for number in range(count)]


def _insert_of_literals() -> str:
    return "INSERT INTO upload VALUES " + ", ".join(f"('{name}', {KIB})" for name in _new_ids(LITERAL_ROWS))  # noqa: S608 - generated values


def _insert_each(connection: Connection, names: Sequence[str]) -> None:
    for name in names:
        connection.execute(_INSERT, [name, KIB])


def _select_each(connection: Connection, names: Sequence[str]) -> None:
    for name in names:
        if connection.execute("SELECT bytes FROM upload WHERE id = %s", [name]).fetchone() != (KIB,):
            raise BenchmarkError(f"the row {name} is missing")


def _insert_together(connection: Connection, names: Sequence[str]) -> None:
    connection.cursor().executemany(_INSERT, [(name, KIB) for name in names])


def _insert(connection: Connection, message_id: str, content: bytes) -> None:
    connection.execute(_INSERT, [message_id, len(content)])


def consumer_of(url: str, handler: Handler) -> Consumer:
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
    )
    return wiring.consumer(settings, handler=handler)
