"""Async handlers, and handlers with a retry decorator, on PostgreSQL."""

import asyncio
import sys
from contextlib import nullcontext

import pytest

from claim_check.handler import shared_loop
from claim_check.sql.inbox import PostgresInbox
from claim_check.testing import run
from tests.support.harness import Fakes
from tests.support.retry_libraries import retried
from tests.support.sql_loads import insert, url_with_empty_table, written

pytestmark = pytest.mark.medium


def test_a_handler_that_waits_for_a_row_lock_lets_its_holder_finish(database, monkeypatch):
    monkeypatch.setattr(shared_loop, "BLOCKED_SECONDS", 10**6)
    url_with_empty_table(database)
    started, numbers = asyncio.Barrier(3), iter(range(3))

    async def handle(_, tx):
        await started.wait()
        tx.connection.execute("SELECT pg_advisory_xact_lock(1)")
        await asyncio.sleep(0)
        insert(tx, next(numbers))

    world = Fakes()
    for _ in range(3):
        world.send()
    assert world.deliver(world.consumer(handle, concurrency=3, table=PostgresInbox(database)), remaining=60) == []
    assert written(database) == [0, 1, 2]


@pytest.mark.parametrize("in_a_savepoint, rows", [(False, []), (True, [2])])
def test_a_second_try_may_write_only_if_the_first_was_undone(database, monkeypatch, in_a_savepoint, rows):
    monkeypatch.setitem(sys.modules, "tenacity", sys)
    numbers = [2, 1]

    def handle(_, tx):
        with tx.connection if in_a_savepoint else nullcontext():
            insert(tx, numbers.pop())
            if numbers:
                raise ConnectionError

    run(retried(handle), database=url_with_empty_table(database), max_attempts=1)
    assert (numbers, written(database)) == ([], rows)
