"""Whatever a handler does with its connection, either all of its writes commit with the message, or none do."""

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from random import Random
from typing import Any

import psycopg
import pytest
from psycopg.rows import dict_row

from claim_check.handler.message import Message
from claim_check.sql import Database, PostgresInbox, Transaction
from tests.support.effort import effort
from tests.support.harness import Fakes

pytestmark = [pytest.mark.integration, pytest.mark.slow]

type Step = Callable[[Any, Iterator[int]], list[int]]
"""A function that uses a connection, and returns the numbers that it inserted."""


def insert(connection: Any, new: Iterator[int]) -> list[int]:
    """Insert a row. The other steps build on this one."""
    number = next(new)
    connection.execute("INSERT INTO written VALUES (%s)", [number])
    return [number]


def fail(connection: Any, _: Iterator[int]) -> list[int]:
    """Without a savepoint, the transaction can no longer be committed."""
    connection.execute("SELECT 1 / 0")
    return []


def within(enter: Callable[[Any], Any], *steps: Step) -> Step:
    def run(connection: Any, new: Iterator[int]) -> list[int]:
        with enter(connection):
            return [number for step in steps for number in step(connection, new)]

    return run


def in_a_thread(connection: Any, new: Iterator[int]) -> list[int]:
    """Insert a row from another thread."""
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(insert, connection, new).result()


def copy(connection: Any, new: Iterator[int]) -> list[int]:
    with connection.cursor().copy("COPY written FROM STDIN") as rows:
        number = next(new)
        rows.write_row([number])
    return [number]


def stop_reading(connection: Any, _: Iterator[int]) -> list[int]:
    next(connection.cursor().stream("SELECT generate_series(1, 1000)"))
    return []


def change(name: str, value: object) -> Step:
    def run(connection: Any, _: Iterator[int]) -> list[int]:
        setattr(connection, name, value)
        return []

    return run


def undo(connection: Any, _: Iterator[int]) -> list[int]:
    connection.rollback()
    return []


def execute(text: str) -> Step:
    """A statement that writes nothing."""

    def run(connection: Any, _: Iterator[int]) -> list[int]:
        connection.execute(text)
        return []

    return run


def insert_unnoticed(connection: Any, new: Iterator[int]) -> list[int]:
    """Insert a row with a statement that PostgreSQL reports as a query."""
    number = next(new)
    connection.execute("WITH added AS (INSERT INTO written VALUES (%s)) SELECT 1", [number])
    return [number]


STEPS: tuple[Step, ...] = (
    insert,
    insert,
    fail,
    within(lambda one: one.transaction(), insert),
    within(lambda one: one.transaction(), insert, fail),
    within(lambda one: one.transaction(), insert, within(lambda one: one.transaction(), insert)),
    within(lambda one: one.pipeline(), insert, insert),
    within(lambda one: one.pipeline(), insert, fail),
    within(lambda one: one.cursor("rows"), insert),
    in_a_thread,
    copy,
    stop_reading,
    undo,
    insert_unnoticed,
    execute("SELECT 1"),
    execute("COMMIT"),
    execute("ROLLBACK"),
    execute("ROLLBACK AND CHAIN"),
    change("isolation_level", psycopg.IsolationLevel.SERIALIZABLE),
    change("row_factory", dict_row),
    change("autocommit", True),  # noqa: FBT003 - the value
)


def test_a_randomly_generated_handler_commits_all_of_its_writes_or_none(database: Database) -> None:
    database.execute(b"CREATE TABLE written (number int)")
    new, states = count(), set()
    for seed in range(effort(2000, sample=100)):
        random, written = Random(seed), list[int]()

        def handle(message: Message, tx: Transaction, random: Random = random, written: list[int] = written) -> None:
            message.read()
            for step in random.choices(STEPS, k=random.randrange(7)):
                is_plain = random.random() < 0.8
                try:
                    written += step(tx.connection if is_plain else tx.join(), new)
                except psycopg.Error, ValueError:
                    continue
            if random.random() < 0.1:
                raise KeyError

        world, table = Fakes(), PostgresInbox(database)
        sent = world.send()
        world.deliver(world.consumer(handle, table=table))
        (row,) = table.rows([world.key(sent.envelope)]).values()
        found = [number for (number,) in database.execute(b"SELECT number FROM written ORDER BY number")]
        assert found == (written if row.state == "COMPLETED" else []), f"seed {seed}: {row.last_code}"
        states.add(row.last_code)
        database.execute(b"TRUNCATE written, claim_check.inbox")
    assert states == {None, "HandlerFailed", "CommitFailed"}
