"""A load's appends have the same result whatever the size of its batches."""

import pytest

from claim_check import PermanentError, Table
from claim_check.testing import run
from tests.support.tables import create_table

pytestmark = pytest.mark.integration


class Full(PermanentError):
    code = "Full"


def load(clients, items, size):
    table = Table(create_table(clients), partition_key="pk")

    def save(batch, tx):
        for item in batch:
            for number in item:
                tx.append(table, {"pk": "a"}, "numbers", [number], most=3, if_full=Full())

    result = run(lambda _, tx: tx.load(items, save, size), dynamodb=clients.dynamodb, interruptions=0)
    return result.rows(table)[0]["numbers"], result.dead_lettered


@pytest.mark.parametrize("size", [1, 3, 10, None])
def test_most_counts_what_earlier_items_of_the_batch_appended(clients, size):
    assert load(clients, [[number] for number in range(10)], size) == ([0, 1, 2, 3], "Full")


@pytest.mark.parametrize("size", [1, 2])
def test_the_appends_of_one_item_count_as_one(clients, size):
    assert load(clients, [[0], [1, 2, 3, 4, 5]], size) == ([0, 1, 2, 3, 4, 5], None)
