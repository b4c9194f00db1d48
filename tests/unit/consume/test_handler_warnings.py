"""Mistakes in a handler that the library can only warn of."""

import asyncio
from functools import partial

import pytest

from claim_check import Router, Table
from claim_check.testing import run

_module_total = 0


def add_to_module(numbers, _tx):
    global _module_total  # noqa: PLW0603 - the mistake
    _module_total += sum(numbers)


@pytest.mark.parametrize("form", ["function", "async", "partial", "helper", "module"])
def test_accumulating_in_an_outer_variable_during_a_load_warns_with_its_name(form):
    def handle(_, tx):
        total = 0

        def add(numbers, _tx):
            nonlocal total
            total += sum(numbers)

        async def add_later(numbers, tx):
            add(numbers, tx)

        forms = {"function": add, "async": add_later, "partial": partial(add), "module": add_to_module}
        tx.load([10, 20], forms.get(form, lambda numbers, tx: add(numbers, tx)))  # noqa: PLW0108 - a form

    name = "_module_total" if form == "module" else "total"
    with pytest.warns(RuntimeWarning, match=f"variable '{name}'") as warnings:
        assert run(handle).dead_lettered is None
    assert {warning.filename for warning in warnings} == {__file__}


def test_a_load_callback_can_cache_a_client_in_an_outer_variable_without_a_warning():
    def handle(_, tx):
        client = None
        latest = 0

        def numbers():
            nonlocal latest
            for number in range(5):
                latest = number
                yield number

        def send(_numbers, _tx):
            nonlocal client
            client = client or object()
            assert latest >= 0

        tx.load(numbers(), send)

    assert run(handle).error is None  # a warning would be an error here


def test_a_task_left_pending_by_the_handler_warns_with_its_name():
    tasks = []

    async def save_rows():
        await asyncio.Event().wait()

    async def handle(_message, _tx):
        tasks.append(asyncio.create_task(save_rows(), name="orders"))

    with pytest.warns(RuntimeWarning, match=r"orders.*save_rows"):
        run(handle)


def test_a_task_canceled_by_the_handler_causes_no_warning():
    async def handle(_message, _tx):
        asyncio.create_task(asyncio.Event().wait()).cancel()

    assert run(handle).error is None


def report_failure(message, tx):
    tx.put(Table("failures", partition_key="id"), {"id": "a"})
    return {"batchItemFailures": [{"itemIdentifier": message.message_id}]}


async def report_failure_later(message, tx):
    return report_failure(message, tx)


reporting_router = Router()
reporting_router.on("Event")(report_failure)


@pytest.mark.parametrize("handler", [report_failure, report_failure_later, reporting_router])
def test_returning_batch_item_failures_warns_and_still_commits(handler):
    with pytest.warns(RuntimeWarning, match="batchItemFailures") as warnings:
        result = run(handler)
    assert (result.attempts, result.rows("failures"), len(warnings)) == (1, [{"id": "a"}], 1)


@pytest.mark.parametrize(
    "handler",
    [
        lambda *_: {"batchItemFailures": []},
        lambda *_: {"statusCode": 500},
        lambda message, tx: len(reporting_router(message, tx)["batchItemFailures"]),
    ],
)
def test_other_results_cause_no_warning(handler):
    assert run(handler).error is None
