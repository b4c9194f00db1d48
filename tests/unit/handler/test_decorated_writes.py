"""A retry decorator's second try may not write through ``tx`` if the first one has."""

import sys
from contextlib import suppress
from itertools import count

import pytest

from claim_check import Table
from claim_check.testing import run
from tests.support.retry_libraries import retried

ITEMS = Table("items", partition_key="id")

pytestmark = pytest.mark.usefixtures("imported")


@pytest.fixture
def imported(monkeypatch):
    monkeypatch.setitem(sys.modules, "tenacity", sys)


def failing_once(*, writes_first=True):
    tries = count()

    def save(*arguments):
        number = next(tries)
        if number or writes_first:
            with suppress(Exception):
                arguments[-1].put(ITEMS, {"id": number})
        if not number:
            raise ConnectionError

    return save


@pytest.mark.parametrize("module", ["tenacity", "backoff._sync", "stamina._core"])
@pytest.mark.parametrize(
    "consume",
    [
        lambda save: run(save, max_attempts=1),
        lambda save: run(lambda _, tx: save(tx), max_attempts=1),
        lambda save: run(lambda _, tx: tx.load([1], save), max_attempts=1),
    ],
    ids=["handler", "helper", "apply"],
)
def test_a_second_try_that_writes_again_fails_the_attempt(consume, module):
    result = consume(retried(failing_once(), module))
    assert "a retry decorator called failing_once.<locals>.save again" in str(result.error)
    assert result.rows(ITEMS) == []


def test_a_retried_handler_does_not_load_its_items_twice():
    tries = count()

    def save(numbers, tx):
        for number in numbers:
            tx.put(ITEMS, {"id": number})

    def handle(_, tx):
        tx.load([1], save)
        if not next(tries):
            raise ConnectionError

    result = run(retried(handle), max_attempts=1, interruptions=0)
    assert (result.attempts, len(result.writes)) == (2, 1)


def test_a_second_try_may_write_if_the_first_did_not():
    assert run(retried(failing_once(writes_first=False)), max_attempts=1).rows(ITEMS) == [{"id": 1}]


def test_a_retried_function_may_be_called_many_times():
    def handle(_, tx):
        for number in range(3):
            retried(lambda key: [tx.put(ITEMS, {"id": f"{key}{part}"}) for part in "ab"])(number)

    assert len(run(handle, max_attempts=1).rows(ITEMS)) == 6
