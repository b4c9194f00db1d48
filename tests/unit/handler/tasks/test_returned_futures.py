"""A message whose handler returns futures isn't completed until their work has run."""

import asyncio
import io
from concurrent.futures import Executor, Future, ThreadPoolExecutor, as_completed

import pytest

from claim_check import InvalidPayload, Router, Table
from claim_check.dynamodb.transaction import Transaction
from claim_check.dynamodb.unit_of_work import DynamoDbUnit
from claim_check.errors import DeadlineExceeded
from claim_check.handler.calling import synchronous
from claim_check.runtime import Deadline, Runtime
from claim_check.testing import run

INVOICES = Table("invoices", partition_key="id")


class Late(Future):
    """Its work runs only once somebody waits for it, so that no test depends on timing."""

    def __init__(self, work, *arguments):
        super().__init__()
        self._work = lambda: work(*arguments)

    def exception(self, timeout=None):
        if not self.done():
            self.set_result(self._work())
        return super().exception(timeout)


def book(tx):
    tx.put(INVOICES, {"id": "a"})


async def book_async(tx):
    for _ in range(5):
        await asyncio.sleep(0)
    book(tx)


async def submit_async(_, tx):
    return Late(book, tx)


def reject():
    raise InvalidPayload("no invoice")


def with_canceled(_, tx):
    canceled = Future()
    canceled.cancel()
    return [canceled, Late(book, tx)]


class Outrun(Future):
    """It's canceled while the consumer is waiting for it."""

    def exception(self, timeout=None):
        self.cancel()
        return super().exception(timeout)


def first_answer_cancels_the_rest(_, tx):
    first, other = Late(book, tx), Future()
    first.add_done_callback(lambda _: other.cancel())
    return [first, other]


def with_cycle(_, tx):
    jobs = [Late(book, tx), Late(lambda: jobs)]
    jobs.append(jobs)
    return jobs


async def start_tasks(_, tx):
    canceled = asyncio.create_task(asyncio.Event().wait())
    canceled.cancel()
    return [canceled, asyncio.create_task(book_async(tx))]


async def already_awaited(_, tx):
    coroutines = [book_async(tx)]
    await asyncio.gather(*coroutines)
    return coroutines


HANDLERS = {
    "canceled": with_canceled,
    "canceled by the first answer": first_answer_cancels_the_rest,
    "canceled during the wait": lambda _, tx: [Outrun(), Late(book, tx)],
    "cycle": with_cycle,
    "nested": lambda _, tx: {"jobs": [Late(book, tx)]},
    "coroutines": lambda _, tx: [book_async(tx)],
    "awaited coroutines": already_awaited,
    "tasks": start_tasks,
    "future": lambda _, tx: Late(book, tx),
    "list": lambda _, tx: [Late(int), Late(book, tx)],
    "dict": lambda _, tx: {Late(book, tx): "a"},
    "future of a coroutine": lambda _, tx: Late(book_async, tx),
    "coroutine of a future": submit_async,
    "batch of a load": lambda _, tx: tx.load([1], lambda _, tx: Late(book, tx)),
}


@pytest.mark.parametrize("kind", HANDLERS)
def test_writes_made_by_returned_futures_are_committed(kind):
    assert run(HANDLERS[kind], b"invoice").rows("invoices") == [{"id": "a"}]


def test_a_failed_future_fails_the_message_after_the_other_futures_finish():
    other = Late(int)
    with ThreadPoolExecutor(1) as pool:
        result = run(lambda *_: [pool.submit(reject), other], b"invoice")
    assert (result.dead_lettered, other.result(0)) == ("InvalidPayload", 0)


@pytest.mark.parametrize("kind", [Future, asyncio.Future])
def test_the_error_from_an_already_failed_future_advises_against_returning_it(kind):
    async def handle():
        failed = kind()
        failed.set_exception(KeyError())
        return [failed]

    with pytest.raises(KeyError, match="don't return that future"):
        synchronous(handle)()


def test_waiting_for_an_asyncio_task_stops_at_the_deadline():
    async def handle(_):
        return [asyncio.create_task(asyncio.Event().wait())]

    with pytest.raises(DeadlineExceeded):
        synchronous(handle)(Transaction(DynamoDbUnit(Deadline(Runtime(), 0.01))))


def test_a_pending_future_is_canceled_at_the_deadline():
    queued = Future()
    with pytest.raises(DeadlineExceeded):
        synchronous(lambda *_: queued)(None, Transaction(DynamoDbUnit(Deadline(Runtime(), 0.01))))
    assert queued.cancelled()


def test_a_failure_in_a_returned_map_fails_the_message():
    def handle(_, tx):
        with ThreadPoolExecutor(2) as pool:
            return {"results": pool.map(lambda work: work(), [lambda: book(tx), reject])}

    result = run(handle)
    assert (result.dead_lettered, list(result.writes)) == ("InvalidPayload", [])


def test_a_returned_map_is_finished_and_keeps_its_results():
    class LatePool(Executor):
        submit = staticmethod(Late)

    pending = [1, 2]
    returned = synchronous(lambda: {"results": LatePool().map(pending.pop, [0, 0])})()
    assert pending == []
    assert sorted(returned["results"]) == [1, 2]


@pytest.mark.parametrize("count, collect, writes", [(20, iter, 0), (5, iter, 0), (4, iter, 4), (20, list, 20)])
def test_a_returned_map_with_a_buffer_commits_all_of_its_writes_or_none(count, collect, writes):
    def handle(_, tx):
        with ThreadPoolExecutor(2) as pool:
            return [collect(pool.map(lambda number: tx.put(INVOICES, {"id": number}), range(count), buffersize=4))]

    result = run(handle, max_attempts=1)
    assert len(result.writes) == writes
    assert ("list(pool.map(...))" in str(result.error)) == (writes == 0)


def test_a_returned_map_that_has_read_its_whole_file_may_close_it():
    def handle(_, tx):
        with ThreadPoolExecutor(2) as pool, io.StringIO("one line") as file:
            return [pool.map(lambda _: book(tx), file, buffersize=4)]

    assert run(handle).rows("invoices") == [{"id": "a"}]


def test_a_result_may_include_as_completed_of_a_generator():
    def handle(_, tx):
        with ThreadPoolExecutor(1) as pool:
            jobs = [("a", pool.submit(book, tx))]
        return [as_completed(future for _, future in jobs)]

    assert run(handle).rows("invoices") == [{"id": "a"}]


def test_writes_made_by_futures_in_a_frozendict_are_committed():
    assert run(lambda _, tx: frozendict(job=Late(book, tx))).rows("invoices") == [{"id": "a"}]


def routed_map(message, tx):
    router = Router()

    @router.on(message.event_type)
    def route(_, tx):
        with ThreadPoolExecutor(2) as pool:
            return {"results": pool.map(lambda work: work(), [lambda: book(tx), reject])}

    return router(message, tx)


def test_a_failure_in_a_map_that_a_route_returns_fails_the_message():
    result = run(routed_map)
    assert (result.dead_lettered, list(result.writes)) == ("InvalidPayload", [])


def test_the_caller_of_a_router_may_catch_a_failure_while_it_reads_a_returned_map():
    def handle(message, tx):
        results = routed_map(message, tx)["results"]
        with pytest.raises(InvalidPayload):
            list(results)

    assert len(run(handle).writes) == 1
