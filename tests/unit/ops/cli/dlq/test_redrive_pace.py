"""A redrive stays within its rate limits over every interval."""

from collections.abc import Generator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from claim_check.publish.batching import Item
from claim_check_ops.operations.dlq.pace import Limit, Pace, calls
from claim_check_ops.operations.dlq.queue import one_ahead

RATES = st.floats(0.01, 1000.0)
COSTS = st.lists(st.tuples(st.integers(0, 5000), st.floats(0, 3)), min_size=1, max_size=40)


@given(rate=RATES, steps=COSTS)
def test_the_rate_is_never_exceeded_by_more_than_one_call(rate: float, steps: list[tuple[int, float]]) -> None:
    pace, now = Pace(Limit(rate=rate)), 0.0
    gone: list[tuple[float, int]] = []
    for messages, idle in steps:
        now += idle
        now += pace.wait(now)
        pace.take(messages=messages, payload_bytes=0, now=now)
        gone.append((now, messages))
    for first, (began, _) in enumerate(gone):
        total = 0
        for ended, messages in gone[first:]:
            assert total <= rate * (ended - began) * (1 + 1e-6) + 1e-6
            total += messages


@given(
    sizes=st.lists(st.integers(0, 3000), min_size=1, max_size=60),
    groups=st.lists(st.sampled_from(["a", "b", "c"]), min_size=60, max_size=60),
    rate=RATES,
    most=st.one_of(st.none(), st.floats(1.0, 4000.0)),
    fifo=st.booleans(),
)
def test_the_sqs_batches_of_a_redrive_contain_each_message_once_and_respect_order_and_limits(
    sizes: list[int], groups: list[str], rate: float, most: float | None, *, fifo: bool
) -> None:
    limit = Limit(rate=rate, bytes_per_second=most)
    items = [Item(place, 100, groups[place] if fifo else None) for place in range(len(sizes))]
    found = list(calls(items, sizes, limit))
    assert sorted(place for call in found for place in call) == list(range(len(sizes)))
    for call in found:
        assert 1 <= len(call) <= limit.per_call <= 10
        assert len(call) == 1 or most is None or sum(sizes[place] for place in call) <= most
    sequence = [place for call in found for place in call]
    for group in set(groups) if fifo else {None}:
        mine = [place for place in sequence if not fifo or groups[place] == group]
        assert mine == sorted(mine)
        assert not fifo or all(sum(groups[place] == group for place in call) <= 1 for call in found)


@pytest.mark.parametrize("rate, per_call", [(0.1, 1), (5, 1), (10, 2), (50, 10), (1000, 10)])
def test_a_lower_rate_means_fewer_messages_per_call(rate: float, per_call: int) -> None:
    assert Limit(rate=rate).per_call == per_call


def test_the_stricter_of_the_message_and_byte_limits_applies() -> None:
    limit = Limit(rate=10.0, bytes_per_second=100.0)
    pace = Pace(limit)
    assert pace.wait(0.0) == 0.0
    pace.take(messages=1, payload_bytes=300, now=0.0)
    assert pace.wait(0.5) == 2.5
    assert limit.seconds(messages=10, payload_bytes=500) == 5.0
    assert limit.seconds(messages=100, payload_bytes=500) == 10.0


def test_the_read_ahead_iterator_yields_every_item_and_then_raises_the_generators_error() -> None:
    made: list[int] = []

    def numbers() -> Generator[int]:
        for number in range(3):
            made.append(number)
            yield number
        raise KeyError

    seen: list[int] = []
    with pytest.raises(KeyError):
        seen.extend(one_ahead(numbers()))
    assert made == [0, 1, 2]


def test_one_ahead_prefetches_only_one_item() -> None:
    made: list[int] = []

    def numbers() -> Generator[int]:
        for number in range(9):
            made.append(number)
            yield number

    coming = one_ahead(numbers())
    assert next(coming) == 0
    coming.close()
    assert made == [0, 1]
