"""Counts the reads that `erase`, `inbox rerun`, and `dlq list` make, and how they grow with ten times the data."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from benchmarks import child, large_tables
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.large_archive import LargeArchive
from benchmarks.pipeline import Pipeline
from claim_check.aws.session import shared
from claim_check.messages.delivery import queue_name
from claim_check.settings import ConsumerSettings
from claim_check.sql import Database, PostgresInbox
from claim_check_ops.operations.dlq.listing import DEFAULT_SAMPLE
from claim_check_ops.operations.dlq.queue import DeadLetterQueue

if TYPE_CHECKING:
    from benchmarks.stand import Stand

SIZES: Final = (5000, 50_000)
LIMIT: Final = 1.2


def measure(stand: Stand) -> Iterator[Figure]:
    """Count the PostgreSQL row reads and S3 requests of CLI commands, with 5,000 and with 50,000 stored records.

    Nothing is timed.
    """
    sizes = f"{SIZES[1]:,} : {SIZES[0]:,}"
    with closing(large_tables.new_database(stand.postgres.url, "growth")) as database:
        few, many = (_read_for_each_row(database, rows) for rows in SIZES)
    for command in few:
        how = f"Rows and index entries read for each row found: {many[command]:.2f} : {few[command]:.2f}."
        name = f"`{command}`: reads for each row, {sizes} rows"
        yield Figure.at_most(name, round(many[command] / few[command], 2), LIMIT, unit="x", how=how)
    small, large = child.run(f"{__name__}:archive_requests", environment=stand.environment())
    how = f"Requests to S3 with the default limit: {large} : {small}."
    yield Figure.at_most(
        f"`dlq list`: requests, {sizes} archived messages", round(large / small, 2), 1, unit="x", how=how
    )


def _read_for_each_row(database: Database, rows: int) -> dict[str, float]:
    large_tables.empty(database)
    large_tables.fill_inbox(database, rows)
    large_tables.analyze(database)
    inbox = PostgresInbox(database)

    def read(listed: Callable[[], Iterable[object]]) -> float:
        found: list[int] = []
        count = large_tables.rows_read(database, lambda: found.append(sum(1 for _ in listed())))
        if found != [rows]:
            raise BenchmarkError(f"{found} of {rows} rows were found")
        return count / rows

    return {
        "erase": read(lambda: inbox.tenant_rows(large_tables.TENANT)),
        "inbox rerun": read(lambda: inbox.completed_rows(large_tables.CONSUMER, after=0, before=time.time())),
    }


def archive_requests() -> list[int]:
    """Count the S3 requests that `dlq list` needs to sample the messages in a dead-letter archive.

    Return one count for each archive size in `SIZES`.
    """
    pipeline = Pipeline.make(shared(), "growth")
    settings = ConsumerSettings(
        consumer="bench",
        bucket="bench-growth",
        queue_url=pipeline.queue_url,
        dlq_url=pipeline.dlq_url,
        inbox_table="bench-growth",
        inbox_ttl_seconds=86_400,
        handler="",
    )
    dlq = DeadLetterQueue.of(settings)
    requests = []
    for messages in SIZES:
        s3 = LargeArchive(queue_name(dlq.url), messages)
        if replace(dlq, archive=s3.archive).sample(DEFAULT_SAMPLE).seen != DEFAULT_SAMPLE:
            raise BenchmarkError("the sample is incomplete")
        requests.append(len(s3.requests))
    return requests
