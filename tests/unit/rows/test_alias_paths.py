"""A pydantic field with an ``AliasPath`` gets its value from every key that pydantic itself would read."""

import json

import pydantic
import pytest
from pydantic import AliasChoices, AliasPath

from claim_check.testing import run

NESTED = AliasPath("price", "cents")


@pytest.mark.parametrize(
    "alias, config, other_row",
    [
        (AliasChoices(NESTED, "cents"), {}, {"cents": 2}),
        (AliasChoices(NESTED, AliasPath("cost", "amount")), {}, {"cost": {"amount": 2}}),
        (NESTED, {"populate_by_name": True}, {"cents": 2}),
    ],
    ids=["a path and a name", "two paths", "a path and the field's name"],
)
def test_field_with_several_aliases_uses_its_default_only_if_no_alias_has_a_value(alias, config, other_row):
    cents = pydantic.Field(0, validation_alias=alias)
    model = pydantic.create_model("Sale", __config__=config, cents=(int, cents))
    lines = [{"price": {"cents": 1}}, other_row, {"price": None}, {}]
    seen = []
    run(lambda message, _: seen.extend(message.rows(model)), "\n".join(map(json.dumps, lines)).encode())
    assert [row.cents for row in seen] == [1, 2, 0, 0]
    assert seen == [model.model_validate(line) for line in lines]


@pytest.mark.parametrize("column", ["price", "Price"])
def test_csv_column_fills_a_field_even_if_an_alias_path_starts_with_the_column_name(column):
    price = pydantic.Field(0, validation_alias=AliasChoices("cents", NESTED))
    model = pydantic.create_model("Sale", id=(int, ...), price=(int, price))
    seen = []
    run(lambda message, _: seen.extend(message.rows(model)), f"id,{column}\n1,5\n".encode())
    assert [row.price for row in seen] == [5]
