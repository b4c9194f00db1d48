"""All async handlers of a process share one event loop, but each runs on its own thread, with its own tasks."""

import asyncio
import signal
import sqlite3
import sys
import threading
from contextlib import closing, suppress
from contextvars import ContextVar

import pytest

from claim_check import Table
from claim_check.errors import ErrorCode, InvalidSetting
from claim_check.handler.tasks import shared_loop
from claim_check.payloads.download import Download
from claim_check.runtime import blocking_call
from claim_check.testing import run
from tests.support.async_handlers import in_a_worker, in_the_test_kit, installed_library, on_threads
from tests.support.forks import FORKS_WITH_THREADS, in_child
from tests.support.harness import Fakes
from tests.support.waiting import wait_until
from tests.support.worker_world import PATIENCE_SECONDS

ITEMS = Table("items", partition_key="id")


async def hold(lock):
    async with lock:
        await asyncio.sleep(0)


async def contend(lock):
    """Wait for a lock, which binds it to the running loop."""
    await asyncio.gather(hold(lock), hold(lock))


@pytest.mark.parametrize("consume", [on_threads, in_a_worker, in_the_test_kit])
def test_a_lock_at_module_level_guards_all_messages(consume):
    lock, total = asyncio.Lock(), [0]

    async def add():
        async with lock:
            before = total[0]
            await asyncio.sleep(0)
            total[0] = before + 1

    async def handle(*_):
        await asyncio.gather(*(add() for _ in range(20)))

    assert consume(handle, 5) == [("COMPLETED", 1)] * 5
    assert total == [100]


@pytest.mark.parametrize("consume", [on_threads, in_the_test_kit])
def test_an_async_handler_and_its_async_apply_share_a_lock(consume):
    lock, loaded = asyncio.Lock(), set()

    async def apply(numbers, _tx):
        await contend(lock)
        loaded.update(numbers)

    async def handle(_, tx):
        await contend(lock)
        tx.load(range(5), apply)
        async with asyncio.timeout(PATIENCE_SECONDS):  # needs the current task
            await contend(lock)

    assert [state for state, _ in consume(handle, 3)] == ["COMPLETED"] * 3
    assert loaded == set(range(5))


def test_an_async_test_can_run_an_async_handler():
    lock = asyncio.Lock()

    async def test():
        own = asyncio.current_task()
        errors = [run(lambda *_: contend(lock)).error for _ in range(2)]
        return errors, asyncio.current_task() is own

    assert asyncio.run(test()) == ([None, None], True)


@FORKS_WITH_THREADS
@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no fork")
def test_a_forked_process_gets_a_loop_of_its_own():
    def succeeds():
        return run(lambda *_: contend(asyncio.Lock())).error is None

    async def fork(*_):
        assert in_child(succeeds)

    assert (succeeds(), in_child(succeeds), run(fork).error, succeeds()) == (True, True, None, True)


def test_with_one_message_a_handler_and_its_tasks_can_use_signals_and_sqlite():
    async def query(database):
        await asyncio.sleep(0)
        signal.signal(signal.SIGINT, signal.getsignal(signal.SIGINT))
        database.execute("SELECT 1")

    with closing(sqlite3.connect(":memory:")) as database:

        async def handle(*_):
            await asyncio.gather(query(database), query(database))

        assert run(handle, max_attempts=1).error is None


def test_a_handler_may_ask_for_debug_mode():
    async def handle(*_):
        asyncio.get_running_loop().set_debug(True)
        await asyncio.sleep(0)

    assert in_the_test_kit(handle, 2) == [("COMPLETED", 1)] * 2


def test_a_context_variable_does_not_reach_the_next_message():
    tenant, seen = ContextVar("tenant", default=None), []

    async def handle(*_):
        seen.append(tenant.get())
        tenant.set("acme")

    in_the_test_kit(handle, 2)
    assert seen == [None, None]


def test_an_overdue_handler_is_canceled_with_its_tasks_and_frees_its_lock():
    world, lock, tasks = Fakes(), asyncio.Lock(), []

    async def hang():
        async with lock:
            world.clock.advance(30)
            await asyncio.Event().wait()

    async def handle(*_):
        tasks.append(asyncio.create_task(hang()))
        await asyncio.Event().wait()

    sent = world.send()
    world.deliver(world.consumer(handle), remaining=30)
    row = wait_until(lambda: world.row(sent).last_code and world.row(sent), what="the attempt has failed")
    assert row.last_code == ErrorCode.DEADLINE_EXCEEDED
    assert tasks[0].cancelled()
    assert run(lambda *_: contend(lock), max_attempts=1).error is None


def test_a_failed_handlers_tasks_are_canceled_before_its_next_attempt():
    tasks = []

    async def handle(*_):
        assert all(task.cancelled() for task in tasks)
        tasks.append(asyncio.create_task(asyncio.sleep(3600)))
        raise KeyError

    assert type(run(handle, max_attempts=2).error) is KeyError


def test_a_task_that_a_library_starts_for_itself_serves_a_load_and_later_messages():
    library = installed_library(
        "import asyncio\n"
        "async def serve(jobs):\n while job := await jobs.get(): job.set()\n"
        "def start(jobs): return asyncio.create_task(serve(jobs))"
    )
    jobs, servers = asyncio.Queue(), []

    async def ask(*_):
        jobs.put_nowait(done := asyncio.Event())
        await asyncio.wait_for(done.wait(), PATIENCE_SECONDS)

    async def handle(_, tx):
        if not servers:
            servers.append(library.start(jobs))
        await ask()
        tx.load([1], ask)

    async def stop(*_):
        jobs.put_nowait(None)
        await servers[0]

    assert in_the_test_kit(handle, 2) == [("COMPLETED", 1)] * 2
    assert run(stop).error is None


def test_work_in_the_default_executor_ends_before_the_commit():
    async def handle(_, tx):
        returned = threading.Event()
        asyncio.get_running_loop().run_in_executor(None, lambda: (returned.wait(), tx.put(ITEMS, {"id": "a"})))
        asyncio.current_task().add_done_callback(lambda _: returned.set())

    assert run(handle).rows(ITEMS) == [{"id": "a"}]


@pytest.mark.parametrize("consume", [on_threads, in_a_worker])
def test_handlers_that_block_the_loop_for_too_long_complete_if_they_never_await_again(consume, monkeypatch):
    monkeypatch.setattr(shared_loop, "BLOCKED_SECONDS", 0)
    everyone = threading.Barrier(3, timeout=PATIENCE_SECONDS)

    async def handle(*_):
        everyone.wait()

    assert consume(handle, 3) == [("COMPLETED", 1)] * 3


def test_a_handler_that_blocks_the_loop_for_too_long_fails_instead_of_missing_a_wake_up(monkeypatch):
    monkeypatch.setattr(shared_loop, "BLOCKED_SECONDS", 0.5)
    world, both, lock = Fakes(), asyncio.Barrier(2), threading.Lock()

    async def handle(*_):
        await both.wait()
        is_second = lock.locked()
        with lock:
            await (asyncio.Event().wait() if is_second else asyncio.sleep(0))

    sent = [world.send(), world.send()]
    world.deliver(world.consumer(handle, concurrency=2), remaining=900)
    completed, failed = sorted(map(world.row, sent), key=lambda row: row.state)
    assert (completed.state, failed.state) == ("COMPLETED", "FAILED")
    assert "blocked the event loop" in failed.last_message


def test_a_quick_call_of_the_library_keeps_the_loop_so_it_may_hold_a_threading_lock(monkeypatch):
    monkeypatch.setattr(shared_loop, "_CHECK_SECONDS", PATIENCE_SECONDS)
    started, lock = asyncio.Barrier(3), threading.Lock()

    async def handle(message, _tx):
        await started.wait()
        assert not lock.locked()
        with lock:
            message.read()

    assert on_threads(handle, 3) == [("COMPLETED", 1)] * 3


def test_the_librarys_own_blocking_calls_free_the_loop(monkeypatch):
    monkeypatch.setattr(shared_loop, "BLOCKED_SECONDS", 10 * PATIENCE_SECONDS)
    started, everyone = asyncio.Barrier(3), threading.Barrier(3, timeout=PATIENCE_SECONDS / 2)

    async def handle(*_):
        await started.wait()
        sibling = asyncio.create_task(asyncio.sleep(0))
        with blocking_call():
            everyone.wait()
        assert not sibling.done()
        await sibling

    assert on_threads(handle, 3) == [("COMPLETED", 1)] * 3


def test_slow_downloads_overlap(monkeypatch):
    monkeypatch.setattr(shared_loop, "BLOCKED_SECONDS", 10 * PATIENCE_SECONDS)
    everyone, verify = threading.Barrier(3, timeout=PATIENCE_SECONDS / 2), Download._verify
    monkeypatch.setattr(Download, "_verify", lambda *arguments: (everyone.wait(), verify(*arguments)))

    async def handle(message, _tx):
        message.read()

    assert on_threads(handle, 3) == [("COMPLETED", 1)] * 3


def test_an_object_from_another_loop_is_explained_until_it_is_created_on_first_use():
    at_import, locks = asyncio.Lock(), []
    asyncio.run(contend(at_import))

    async def on_first_use(*_):
        locks[:] = locks or [asyncio.Lock()]
        await contend(locks[0])

    error = run(lambda *_: contend(at_import), max_attempts=1).error
    assert (type(error), type(error.__cause__), "on first use" in str(error)) == (InvalidSetting, RuntimeError, True)
    assert in_the_test_kit(on_first_use, 2) == [("COMPLETED", 1)] * 2


@pytest.mark.parametrize("has_nest_asyncio", [False, True])
def test_a_nested_run_fails_at_once_and_can_be_caught_only_without_nest_asyncio(has_nest_asyncio, monkeypatch):
    if has_nest_asyncio:  # tests/integration/installs tries the real one
        monkeypatch.setattr(asyncio, "_nest_patched", True, raising=False)

    async def handle(*_):
        loop = asyncio.get_running_loop()
        with suppress(Exception):
            loop.run_until_complete(loop.create_future())

    assert ("nest_asyncio" in str(run(handle, max_attempts=1).error)) == has_nest_asyncio
