"""A list is cheaper to load than an iterator, and has the same digest."""

from unittest.mock import patch

import pytest

from claim_check.handler.loads import items


@pytest.mark.parametrize("kind", [list, tuple])
def test_a_list_or_tuple_is_encoded_in_one_call_and_gives_the_same_batch_as_an_iterator(kind):
    values = [{"a": 1}, {(1, 2): b"x"}, None, object(), "after an unsupported item"]
    expected = items.ItemSource(iter(values), float).take(9, bounded=True)
    with patch.object(items, "encode", wraps=items.encode) as encode:
        batch = items.ItemSource(kind(values), float).take(9, bounded=True)
    assert (batch, len(batch), encode.call_count) == (expected, 3, 1)
