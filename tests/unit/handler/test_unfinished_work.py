"""A handler that returns with work unfinished, or reports a failure, doesn't commit."""

import asyncio
from contextlib import suppress

import pytest

from claim_check import Router, Table
from claim_check.testing import run

ROWS = Table("rows", partition_key="id")


async def save_rows(tx):
    await asyncio.sleep(0)
    tx.put(ROWS, {"id": "a"})


@pytest.mark.parametrize(
    "work",
    [save_rows, lambda tx: asyncio.wait_for(save_rows(tx), 60), lambda tx: asyncio.to_thread(print, tx)],
    ids=["coroutine", "wait_for", "to_thread"],
)
def test_a_pending_task_fails_the_attempt_until_the_handler_awaits_it(work):
    tasks = []

    async def forget(_message, tx):
        tasks.append(asyncio.create_task(work(tx)))

    async def wait(message, tx):
        await forget(message, tx)
        await tasks[-1]

    result = run(forget, max_attempts=1)
    assert "was pending, so nothing was committed" in str(result.error)
    assert (result.rows(ROWS), tasks[0].done()) == ([], True)
    assert run(wait).error is None


def test_a_task_that_was_canceled_or_only_sleeps_ends_with_its_message():
    tasks = []

    async def handle(_message, tx):
        tasks.extend([asyncio.create_task(save_rows(tx)), asyncio.create_task(asyncio.sleep(3600))])
        tasks[0].cancel()

    assert run(handle).error is None
    assert [task.cancelled() for task in tasks] == [True, True]


def test_an_abandoned_async_generator_is_closed_before_the_commit():
    async def pages(tx):
        try:
            yield 1
        finally:
            await save_rows(tx)

    async def handle(_message, tx):
        async for _ in pages(tx):
            break

    assert run(handle).rows(ROWS) == [{"id": "a"}]


def forget_await(_message, tx):
    save_rows(tx)


async def forget_await_in_closure(_message, tx):
    async def save():
        await save_rows(tx)

    save()


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("handler", [forget_await, forget_await_in_closure, lambda _, tx: tx.load([1], forget_await)])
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


def test_the_test_kit_reports_a_loads_error_that_the_handler_caught():
    def handle(_message, tx):
        with suppress(ZeroDivisionError):
            tx.load([0], lambda numbers, _: 1 / numbers[0])

    assert type(run(handle, max_attempts=1).error) is ZeroDivisionError


def report_failure(message, tx):
    tx.put(Table("failures", partition_key="id"), {"id": "a"})
    return {"batchItemFailures": [{"itemIdentifier": message.message_id}]}


async def report_failure_later(message, tx):
    return report_failure(message, tx)


reporting_router = Router()
reporting_router.on("Event")(report_failure)


@pytest.mark.parametrize("handler", [report_failure, report_failure_later, reporting_router])
def test_returning_batch_item_failures_fails_the_message(handler):
    result = run(handler, max_attempts=2)
    assert (result.attempts, result.dead_lettered, result.rows("failures")) == (2, "HandlerFailed", [])


@pytest.mark.parametrize(
    "handler",
    [
        lambda *_: {"batchItemFailures": []},
        lambda *_: {"statusCode": 500},
        lambda message, tx: len(reporting_router(message, tx)["batchItemFailures"]),
    ],
)
def test_other_results_are_ignored(handler):
    assert run(handler).error is None
