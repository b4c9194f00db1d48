"""A CSV file that a handler loads into a real store with ``tx.load``, and checks of the result."""

import csv
from collections import Counter
from contextlib import closing, contextmanager

from claim_check import Event, Table, inbox_stores, sql
from claim_check.dynamodb.client import from_dynamodb
from claim_check.handler.unit_of_work import unit_of
from tests.support.stored_data import CONSUMER, EVENT_TYPE, TENANT, Pipeline

REGIONS = 7
TABLE = Table("load-ledger", partition_key="pk", sort_key="sk")
"""The DynamoDB table for the orders and the counters."""


def orders(count):
    """Return each row's ID, region, and amount."""
    return [(str(number), f"region-{number % REGIONS}", number * 37 % 1000 + 1) for number in range(1, count + 1)]


def file_of(count):
    lines = ["id,region,amount", *(",".join(map(str, order)) for order in orders(count))]
    payload = "\n".join(lines).encode()
    return Event(EVENT_TYPE, tenant_id=TENANT, message_id="file", payload=payload, content_type="text/csv")


def load(message, tx, before_row=lambda _: None, size=None):
    """Store each row and add it to its region's counter; after the load, count the file and its rows."""

    def save(rows, tx):
        times, amounts = Counter(), Counter()
        for row in rows:
            before_row(int(row["id"]))
            _store(tx, row)
            times[row["region"]] += 1
            amounts[row["region"]] += int(row["amount"])
        for region in sorted(times):
            _add(tx, region, amounts[region], times=times[region])

    _add(tx, "files", tx.load(csv.DictReader(message.open_text()), save, size))


def _store(tx, row):
    if isinstance(tx, sql.Transaction):
        tx.connection.execute("INSERT INTO orders VALUES (%(id)s, %(region)s, %(amount)s)", row)
    else:
        tx.put(TABLE, {"pk": row["id"], "sk": "order", "region": row["region"], "amount": int(row["amount"])})


def _add(tx, name, amount, times=1):
    if isinstance(tx, sql.Transaction):
        statement = "UPDATE counter SET times = times + %s, amount = amount + %s WHERE name = %s"
        tx.connection.execute(statement, [times, amount, name])
    else:
        key = {"pk": name, "sk": "counter"}
        tx.update(TABLE, key, "ADD times :times, amount :amount", values={":times": times, ":amount": amount})


@contextmanager
def loading_pipeline(aws, url, monkeypatch):
    """Create a pipeline with the tables for `load`. They're in DynamoDB unless you pass a database URL."""
    for name, value in aws.environment().items():
        monkeypatch.setenv(name, value)
    if url:
        with closing(sql.Connection.connect(url, autocommit=True)) as connection:
            connection.execute("CREATE TABLE orders (id text, region text, amount int)")
            connection.execute("CREATE TABLE counter (name text, times int DEFAULT 0, amount bigint DEFAULT 0)")
            for name in totals(REGIONS):
                connection.execute("INSERT INTO counter (name) VALUES (%s)", [name])
    with Pipeline(aws, "load", database=url) as pipeline:
        yield pipeline


def unfinished_row(pipeline):
    """The inbox row of the file, which is not completed."""
    table = inbox_stores.inbox_table(pipeline.database or pipeline.table("inbox"))
    (row,) = [row for row in table.open_rows(CONSUMER) if row.fingerprint]
    return row


def totals(count):
    """Return each counter's expected count and amount, after a file with this many rows is loaded."""
    times, amounts = Counter(files=1), Counter(files=count)
    for _, region, amount in orders(count):
        times[region] += 1
        amounts[region] += amount
    return {name: (times[name], amounts[name]) for name in times}


def check_loaded(pipeline, count, *, finished=True):
    """The store has the first ``count`` rows, each once, and their exact totals."""
    stored, counters = _stored(pipeline)
    expected = totals(count)
    if not finished:
        del expected["files"]
    assert counters == expected
    assert sorted(stored) == sorted(orders(count))


def _stored(pipeline):
    if pipeline.database:
        with closing(sql.Connection.connect(pipeline.database, autocommit=True)) as connection:
            connection.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
            counters = connection.execute("SELECT name, times, amount FROM counter WHERE times > 0").fetchall()
            stored = connection.execute("SELECT id, region, amount FROM orders").fetchall()
        return stored, {name: (times, amount) for name, times, amount in counters}
    pages = pipeline.aws.dynamodb.get_paginator("scan").paginate(TableName=TABLE.name, ConsistentRead=True)
    items = [from_dynamodb(item) for page in pages for item in page["Items"]]
    return (
        [(item["pk"], item["region"], item["amount"]) for item in items if item["sk"] == "order"],
        {item["pk"]: (item["times"], item["amount"]) for item in items if item["sk"] == "counter"},
    )


def load_as_loop(tx, items, apply, digest=""):
    """Commit items one by one, and store the position that ``tx.resumable`` stored up to release 0.21."""
    progress = unit_of(tx).call.progress
    advance = progress.advance
    progress.advance = lambda writes, position: advance(writes, position._replace(digest=digest))
    return tx.load(items, apply, size=1)
