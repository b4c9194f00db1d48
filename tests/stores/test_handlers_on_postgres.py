"""Async handlers, and handlers with a retry decorator, on PostgreSQL."""

import asyncio
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext, suppress
from functools import partial

import pytest
import sqlalchemy as sa

from claim_check.handler.tasks import shared_loop
from claim_check.sql.inbox import PostgresInbox
from claim_check.testing import run
from tests.support.harness import Fakes
from tests.support.retry_libraries import retried
from tests.support.sql_loads import Written, insert, session_of, url_with_empty_table, written
from tests.support.worker_world import PATIENCE_SECONDS

pytestmark = pytest.mark.slow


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


@pytest.mark.parametrize(
    "failure, rows", [("in the savepoint", [2]), ("after the savepoint", []), ("after an earlier write", [])]
)
def test_a_second_try_may_write_if_a_sessions_savepoint_undid_the_first(database, monkeypatch, failure, rows):
    monkeypatch.setitem(sys.modules, "tenacity", sys)
    numbers = [2, 1]

    @retried
    def save(session):
        if failure == "after an earlier write":
            session.add(Written(number=10 + len(numbers)))
        with session.begin_nested():
            session.add(Written(number=numbers.pop()))
            session.flush()
            if numbers and failure != "after the savepoint":
                raise ConnectionError
        if numbers:
            raise ConnectionError

    def handle(_, tx):
        with session_of(tx) as session, session.begin():
            save(session)

    error = run(handle, database=url_with_empty_table(database), max_attempts=1).error
    assert ("applied twice" in str(error), written(database)) == (not rows, rows)


@pytest.mark.parametrize("in_a_savepoint, rows", [(False, []), (True, [0, 2])])
def test_a_second_try_may_not_add_to_a_session_that_holds_the_firsts_object(
    database, monkeypatch, in_a_savepoint, rows
):
    monkeypatch.setitem(sys.modules, "tenacity", sys)
    numbers = [2, 1]

    @retried
    def save(session):
        session.add(Written(number=numbers.pop()))
        if numbers:
            raise ConnectionError

    @retried
    def save_in_a_savepoint(session):
        with session.begin_nested():
            save.__wrapped__(session)

    def handle(_, tx):
        with session_of(tx) as session, session.begin():
            session.add(Written(number=0))
            session.flush()
            (save_in_a_savepoint if in_a_savepoint else save)(session)

    error = run(handle, database=url_with_empty_table(database), max_attempts=1).error
    assert ("applied twice" in str(error), written(database)) == (not rows, rows)


@pytest.mark.parametrize("is_removed, rows", [(False, []), (True, [1, 2])])
@pytest.mark.parametrize("has_query", [False, True])
def test_a_second_try_may_add_only_if_the_firsts_object_is_gone(database, monkeypatch, has_query, is_removed, rows):
    """A query flushes the first try's object, and other objects don't count."""
    monkeypatch.setitem(sys.modules, "tenacity", sys)
    errors = [ConnectionError]

    def on_another_thread(*call):
        with ThreadPoolExecutor(1) as pool:
            pool.submit(*call).result()

    @retried
    def save(session):
        if has_query:
            session.scalar(sa.select(Written))
        session.add(row := Written(number=3 if errors else 1))
        if errors:
            if is_removed:
                session.expunge(row)
                on_another_thread(session.add, Written(number=2))
            raise errors.pop()

    def handle(_, tx):
        with session_of(tx) as session, session.begin():
            save(session)

    error = run(handle, database=url_with_empty_table(database), max_attempts=1).error
    assert ("applied twice" in str(error), written(database)) == (not rows, rows)


# --- Savepoints and tasks -------------------------------------------------------------------------------------------


@contextmanager
def by_statement(tx):
    tx.connection.execute("SAVEPOINT mine")
    try:
        yield
    except KeyError:
        tx.connection.execute("ROLLBACK TO mine")
        raise
    tx.connection.execute("RELEASE mine")


@contextmanager
def by_session(tx):
    with session_of(tx) as session, session.begin(), suppress(KeyError), session.begin_nested():
        session.execute(sa.text("SELECT 1"))  # sends the SAVEPOINT
        yield


SAVEPOINTS = {
    "block": lambda tx: tx.connection,
    "transaction": lambda tx: tx.connection.transaction(),
    "statement": by_statement,
    "session": by_session,
}


async def in_the_task(write):
    write()


def in_an_executor(write):
    return asyncio.get_running_loop().run_in_executor(None, write)


async def in_a_group(write):
    async with asyncio.TaskGroup() as group:
        group.create_task(asyncio.to_thread(write))


async def in_a_pool(write):
    with ThreadPoolExecutor(1) as pool:
        pool.submit(write).result()


@pytest.fixture
def outcome(database, capsys):
    """Runs a handler. Returns whether it failed because its tasks got in each other's way, and the rows."""

    def run_once(handle):
        has_failed = run(handle, database=url_with_empty_table(database), max_attempts=1).dead_lettered is not None
        assert ("another task" in capsys.readouterr().err) == has_failed
        return has_failed, written(database)

    return run_once


@pytest.mark.parametrize("savepoint", SAVEPOINTS.values(), ids=SAVEPOINTS)
@pytest.mark.parametrize("place", [in_the_task, asyncio.to_thread, in_an_executor])
@pytest.mark.parametrize("is_undone", [True, False])
def test_a_savepoint_may_not_undo_another_tasks_write(outcome, savepoint, place, is_undone):
    async def handle(_, tx):
        async def other():
            await place(partial(insert, tx, 1))

        sibling = asyncio.create_task(other())
        with suppress(KeyError), savepoint(tx):
            await sibling
            if is_undone:
                raise KeyError

    assert outcome(handle) == ((True, []) if is_undone else (False, [1]))


@pytest.mark.parametrize("savepoint", SAVEPOINTS.values(), ids=SAVEPOINTS)
@pytest.mark.parametrize("place", [in_the_task, asyncio.to_thread, in_an_executor, in_a_group, in_a_pool])
def test_a_savepoint_may_undo_the_writes_of_what_its_block_started(outcome, savepoint, place):
    async def handle(_, tx):
        async def read():
            tx.connection.execute("SELECT abs(1)")

        await place(partial(insert, tx, 1))
        reader = asyncio.create_task(read())
        with suppress(KeyError), savepoint(tx):
            await place(partial(insert, tx, 2))
            await reader
            raise KeyError
        await place(partial(insert, tx, 3))

    assert outcome(handle) == (False, [1, 3])


@pytest.mark.parametrize("savepoint", ["block", "transaction"])
@pytest.mark.parametrize("late", [nullcontext, SAVEPOINTS["transaction"]], ids=["plainly", "in a savepoint"])
@pytest.mark.parametrize("has_group, expected", [(False, (True, [])), (True, (False, [3]))])
def test_a_task_may_not_write_after_the_block_that_started_it_was_undone(outcome, savepoint, late, has_group, expected):
    async def handle(_, tx):
        undone = asyncio.Event()

        async def fail():
            insert(tx, 1)
            raise KeyError

        async def write_later():
            await undone.wait()
            with late(tx):
                insert(tx, 2)

        with suppress(KeyError, ExceptionGroup), SAVEPOINTS[savepoint](tx):
            if has_group:
                async with asyncio.TaskGroup() as group:
                    group.create_task(write_later())
                    group.create_task(fail())
            else:
                await asyncio.gather(write_later(), fail())
        undone.set()
        await asyncio.to_thread(insert, tx, 3)

    assert outcome(handle) == expected


def test_a_session_may_send_its_savepoint_and_its_writes_from_different_threads(outcome):
    async def handle(_, tx):
        with session_of(tx) as session, session.begin():
            with suppress(KeyError), session.begin_nested():
                for number in (1, 2):
                    session.add(Written(number=number))
                    await asyncio.to_thread(session.flush)
                raise KeyError
            session.add(Written(number=3))

    assert outcome(handle) == (False, [3])


@pytest.mark.parametrize("savepoint", ["transaction", "statement", "session"])
@pytest.mark.parametrize("has_lock, expected", [(False, (True, [])), (True, (False, [2]))])
def test_tasks_with_savepoints_of_their_own_need_a_lock(outcome, savepoint, has_lock, expected):
    """Without it, the first task's rollback goes to the second one's savepoint, or isn't sent at all."""

    async def handle(_, tx):
        lock = asyncio.Lock() if has_lock else nullcontext()

        async def save(number):
            async with lock:
                with SAVEPOINTS[savepoint](tx):
                    insert(tx, number)
                    await asyncio.sleep(0)
                    if number == 1:
                        raise KeyError

        await asyncio.gather(save(1), save(2), return_exceptions=True)

    assert outcome(handle) == expected


def test_a_savepoint_on_a_pools_thread_may_not_undo_another_threads_write(outcome):
    both = threading.Barrier(2, timeout=PATIENCE_SECONDS)

    def undo(tx):
        with suppress(KeyError), tx.connection.transaction():
            both.wait()
            both.wait()
            raise KeyError

    def write(tx):
        both.wait()
        insert(tx, 1)
        both.wait()

    def handle(_, tx):
        with ThreadPoolExecutor(2) as pool:
            return [pool.submit(undo, tx), pool.submit(write, tx)]

    assert outcome(handle) == (True, [])
