"""Messages are packed into calls of ten, or as many as fit."""

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from claim_check.publish.batching import SQS, Item, Limits, pack, rounds

SIZES = st.lists(st.integers(1, 1_048_576), max_size=60)
GROUPS = st.lists(st.sampled_from([None, "a", "b", "c"]), max_size=40)


@given(SIZES)
def test_batches_keep_item_order_and_hold_at_most_ten_items_and_one_mib(sizes: list[int]) -> None:
    items = [Item(index, size) for index, size in enumerate(sizes)]
    calls = pack(items)
    assert [item for call in calls for item in call] == items
    for call in calls:
        assert 1 <= len(call) <= 10
        assert sum(item.size for item in call) <= 1_048_576
    for call, following in pairwise(calls):
        assert len(call) == 10 or sum(item.size for item in call) + following[0].size > 1_048_576


# Regression test for awslabs/amazon-sqs-python-extended-client-lib#25.
def test_ten_entries_of_200_000_bytes_are_split_into_two_batches() -> None:
    assert [len(call) for call in pack([Item(index, 200_000) for index in range(10)])] == [5, 5]


def test_a_batch_at_the_size_limit_fits_and_one_byte_more_is_split() -> None:
    assert len(pack([Item(0, SQS.size - 1), Item(1, 1)])) == 1
    assert len(pack([Item(0, SQS.size), Item(1, 1)])) == 2


def test_an_oversized_item_gets_its_own_request() -> None:
    assert [[item.index for item in call] for call in pack([Item(0, 1), Item(1, 2_000_000), Item(2, 1)])] == [
        [0],
        [1],
        [2],
    ]


# Regression test for a-h/stream#8.
def test_packing_respects_a_custom_size_limit() -> None:
    limits = Limits(entries=10, size=256 * 1024)
    assert [len(call) for call in pack([Item(index, 100_000) for index in range(3)], limits)] == [2, 1]


@given(GROUPS)
def test_items_of_one_fifo_group_are_split_across_successive_sends_in_their_original_order(
    groups: list[str | None],
) -> None:
    items = [Item(index, 1, group) for index, group in enumerate(groups)]
    found = rounds(items)
    assert sorted(item.index for one in found for item in one) == list(range(len(items)))
    for one in found:
        named = [item.group for item in one if item.group is not None]
        assert len(named) == len(set(named))
    for group in ("a", "b", "c"):
        order = [item.index for one in found for item in one if item.group == group]
        assert order == sorted(order)
    assert all(item in found[0] for item in items if item.group is None)
