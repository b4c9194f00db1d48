"""An asyncio object that calls of a handler share fails with the cause and the fix, and never hangs."""

import asyncio
import threading

import pytest

from claim_check.errors import ErrorCode, InvalidSetting
from claim_check.testing import run
from demo.waiting import wait_until
from tests.support.harness import Fakes

FIX = "Fix: create locks, semaphores, queues, and clients inside the handler"


async def hold(lock):
    async with lock:
        await asyncio.sleep(0)


async def gathered(lock):
    await asyncio.gather(hold(lock), hold(lock))


async def grouped(lock):
    async with asyncio.TaskGroup() as group:
        group.create_task(hold(lock))
        group.create_task(hold(lock))


@pytest.mark.parametrize("kind", [asyncio.Lock, asyncio.Semaphore, asyncio.Condition])
@pytest.mark.parametrize("contend", [gathered, grouped])
def test_sharing_an_asyncio_primitive_between_messages_fails_with_a_suggested_fix(kind, contend):
    shared = kind()
    world = Fakes()
    consumer = world.consumer(lambda *_: contend(shared))
    rows = []
    for _ in range(2):
        sent = world.send()
        world.deliver(consumer)
        rows.append(world.row(sent))
    assert [(row.state, row.last_code) for row in rows] == [("COMPLETED", None), ("FAILED", ErrorCode.HANDLER_FAILED)]
    assert FIX in rows[1].last_message


def test_using_a_closed_event_loop_from_an_earlier_message_raises_invalid_setting():
    loops = []

    async def handle(*_):
        loops.append(asyncio.get_running_loop())
        loops[0].call_soon(lambda: None)

    run(handle)
    error = run(handle).error
    assert (type(error), str(error.__cause__)) == (InvalidSetting, "Event loop is closed")


def test_an_ordinary_runtime_error_from_an_async_handler_keeps_its_type():
    async def handle(*_):
        raise RuntimeError("confidential")

    assert type(run(handle).error) is RuntimeError


def test_a_handler_wakes_when_another_message_releases_the_lock():
    shared = asyncio.Lock()
    turns = threading.Lock()

    async def handle(*_):
        if turns.acquire(blocking=False):
            async with shared:
                wait_until(lambda: shared._waiters, what="the other handler waits")
        else:
            wait_until(shared.locked, what="the other handler has the lock")
            await hold(shared)

    world = Fakes()
    sent = [world.send(), world.send()]
    world.deliver(world.consumer(handle, concurrency=2), remaining=30)
    assert [world.row(one).state for one in sent] == ["COMPLETED", "COMPLETED"]


@pytest.mark.parametrize("kind", [asyncio.Lock, asyncio.BoundedSemaphore])
@pytest.mark.parametrize("wait", [hold, gathered, grouped])
def test_waiting_on_a_shared_lock_until_the_deadline_reports_the_lock_type(kind, wait):
    shared = kind()
    asyncio.run(shared.acquire())
    world = Fakes()

    async def handle(*_):
        world.clock.advance(30)
        await wait(shared)

    sent = world.send()
    world.deliver(world.consumer(handle), remaining=30)
    row = wait_until(lambda: world.row(sent).last_code and world.row(sent), what="the attempt has failed")
    assert row.last_code == ErrorCode.DEADLINE_EXCEEDED
    assert f"asyncio.{kind.__name__.removeprefix('Bounded')}" in row.last_message
    assert FIX in row.last_message


def test_an_overdue_handler_that_is_not_waiting_on_a_lock_is_not_canceled():
    world = Fakes()
    ended = threading.Event()

    async def handle(*_):
        world.clock.advance(30)
        await asyncio.sleep(0.25)  # longer than the loop's timer
        ended.set()

    world.send()
    world.deliver(world.consumer(handle), remaining=30)
    assert ended.wait(30)
