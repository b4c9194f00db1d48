"""Two writes of one item become one only if that has the same effect."""

from dataclasses import replace
from decimal import Decimal

import pytest

from claim_check._compat.merging import merged
from claim_check.dynamodb.transaction import TableWrite

PUT = TableWrite(action="Put", table="t", key={"id": 1}, item={"id": 1})


def update(expression, **values):
    values = {f":{name}": value for name, value in values.items()}
    return TableWrite(action="Update", table="t", key={"id": 1}, update=expression, values=values)


@pytest.mark.parametrize(
    "expression, first, second, both",
    [
        ("ADD n :a, #set :a", {"a": 1}, {"a": 2}, {"a": 3}),
        ("add n :add", {"add": 0.1}, {"add": 0.2}, {"add": Decimal("0.3")}),
        ("SET n = n - :a", {"a": 1}, {"a": Decimal("2.5")}, {"a": Decimal("3.5")}),
        ("SET n = if_not_exists(n, :z) + :a", {"z": 5, "a": 1}, {"z": 7, "a": 2}, {"z": 5, "a": 3}),
        ("SET a = if_not_exists(a, :a), b.c = :b", {"a": "x", "b": "x"}, {"a": "y", "b": "y"}, {"a": "x", "b": "y"}),
        ("SET seen = :t ADD n :a", {"t": 1, "a": 1}, {"t": 2, "a": 1}, {"t": 2, "a": 2}),
        ("SET seen = :a ADD n :a", {"a": 1}, {"a": 1}, None),
        ("SET n = m + :a", {"a": 1}, {"a": 1}, None),
        ("SET n = :a - n", {"a": 1}, {"a": 1}, None),
        ("SET l = list_append(l, :a)", {"a": [1]}, {"a": [2]}, None),
        ("SET l[9] = :a", {"a": 1}, {"a": 2}, None),
        ("ADD n :a REMOVE l[0]", {"a": 1}, {"a": 2}, None),
        ("ADD tags :a", {"a": {"x"}}, {"a": {"y"}}, None),
        ("ADD n :a", {"a": 10**37}, {"a": Decimal("0.1")}, None),
    ],
)
def test_two_updates_are_merged_only_if_the_effect_is_the_same(expression, first, second, both):
    expected = update(expression, **both) if both else None
    assert merged(update(expression, **first), update(expression, **second)) == expected


def test_a_put_replaces_an_earlier_write_only_when_both_writes_are_unconditional():
    add = update("ADD n :a", a=1)
    assert merged(add, PUT) == PUT
    assert merged(PUT, add) is None
    assert merged(replace(add, condition="attribute_exists(id)"), PUT) is None
    assert merged(PUT, replace(PUT, condition="attribute_not_exists(id)")) is None


def test_updates_of_different_attributes_are_not_merged():
    add = update("ADD #n :a", a=1)
    assert merged(replace(add, names={"#n": "north"}), replace(add, names={"#n": "south"})) is None
