"""A handler that calls an async function without awaiting it doesn't commit."""

import asyncio
from contextlib import suppress

import pytest

from claim_check import Router, Table
from claim_check.testing import run

ROWS = Table("rows", partition_key="id")


async def save_rows(tx):
    await asyncio.sleep(0)
    tx.put(ROWS, {"id": "a"})


def forget_await(_message, tx):
    save_rows(tx)


async def forget_await_in_closure(_message, tx):
    async def save():
        await save_rows(tx)

    save()


def forget_await_behind_proxy(message, tx):
    class Proxy:
        def __getattr__(self, name):
            return getattr(tx, name)

    router = Router()
    router.on(message.event_type)(forget_await)
    router(message, Proxy())


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize(
    "handler",
    [forget_await, forget_await_in_closure, forget_await_behind_proxy, lambda _, tx: tx.load([1], forget_await)],
)
def test_a_forgotten_await_fails_the_attempt(handler):
    result = run(handler, max_attempts=1)
    assert (result.dead_lettered, "called without await" in str(result.error)) == ("HandlerFailed", True)


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_a_canceled_task_may_drop_a_coroutine():
    async def handle(_message, tx):
        tasks = [asyncio.create_task(asyncio.wait_for(save_rows(tx), 60))]
        tasks[0].cancel()
        with suppress(asyncio.CancelledError):
            await tasks.pop()

    assert run(handle, max_attempts=1).error is None


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_the_check_does_not_evaluate_a_lazy_argument():
    looked_up = []

    class Lazy:
        def __getattribute__(self, name):
            looked_up.append(name)

    async def ignore(_value):
        pass

    def handle(_message):
        ignore(Lazy())

    assert (run(handle, max_attempts=1).error, looked_up) == (None, [])
