"""How `rows()` fills a pydantic model."""

import json
from collections.abc import Iterable
from dataclasses import field, make_dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import IntEnum
from typing import Annotated, Any, Literal, TypeAliasType
from uuid import UUID, uuid4

import pydantic
import pytest
from pydantic import AliasChoices, AliasPath

from claim_check import FileFormat, InvalidPayload, InvalidSetting
from claim_check.testing import run
from tests.support.rows import error_of, read, read_with_rejects

# --- Misread cells ----------------------------------------------------------------------------------------------------
# `rows()` never yields a number or a date that pydantic has misread because the format doesn't reach it.


COMMA = FileFormat(decimal=",")
type Money = Decimal


class Part(pydantic.BaseModel):
    parts: list[Part] = []
    default: Decimal


def model_with(annotation):
    return pydantic.create_model("Row", value=(annotation, ...))


def value_of(value, model, stated=COMMA):
    return read(f"{json.dumps({'value': value})}\n" * 3, model, format=stated)[0].value


def validated(kind, validator=lambda value: value):
    return model_with(Annotated[kind, pydantic.BeforeValidator(validator)])


@pytest.mark.parametrize(
    "annotation, value",
    [
        (list[float] | None, ["-1.250"]),
        (dict[str, int], {"tea": "1.000"}),
        (Part, {"default": "1.250"}),
        (pydantic.RootModel[Decimal], "1.250"),
        (Annotated[Decimal, pydantic.Field(validation_alias=pydantic.AliasPath("value", 0))], ["1.250"]),
        (Annotated[list[Decimal], pydantic.BeforeValidator(lambda cell: cell.split("|"))], "2|1.250"),
        (list[Annotated[Decimal, pydantic.Field(le=5)]], ["1.250"]),
        (pydantic.Json[list[Decimal]], '["1.250"]'),
        (Decimal | date, "1.250"),
    ],
)
def test_a_misread_number_makes_the_file_invalid(annotation, value):
    error = error_of(json.dumps({"value": value}), model_with(annotation), format=COMMA)
    assert "the format doesn't apply inside column 'value'" in error


def test_extras_dataclasses_and_renamed_columns_are_checked():
    class Prices(pydantic.BaseModel, extra="allow"):
        __pydantic_extra__: dict[str, Decimal]

    class Renaming(pydantic.BaseModel):
        price: Decimal

        @pydantic.model_validator(mode="before")
        @classmethod
        def rename(cls, row):
            return {"price": row.get("tea", row.get("price"))}

    dataclass = pydantic.dataclasses.dataclass(make_dataclass("Row", [("value", list[float])]))
    for model, row in [
        (Prices, {"tea": "1.250"}),
        (Renaming, {"price": "2", "tea": "1.250"}),
        (dataclass, {"value": ["1.250"]}),
    ]:
        assert "format doesn't apply" in error_of(json.dumps(row), model, format=COMMA)


@pytest.mark.parametrize("date_format, cell", [("%Y%m%d", "20270201"), ("%Y-%d-%m", "2027-01-02")])
def test_a_misread_date_is_right_in_a_top_level_field(date_format, cell):
    stated = FileFormat(date_format=date_format)
    assert "Unix time or ISO 8601" in error_of(json.dumps({"value": [cell]}), model_with(list[datetime]), format=stated)
    assert value_of(cell, model_with(datetime), stated).date() == date(2027, 2, 1)


@pytest.mark.parametrize(
    "annotation, value",
    [
        (Decimal, "1.250"),
        (Money, "1.250"),
        (Annotated[Decimal, pydantic.BeforeValidator(abs)], "1.250"),
        (list[str | Decimal], ["1.250"]),
        (dict[str, Any], {}),
        (pydantic.JsonValue, "1.250"),
        (list[Literal["int"]], []),
        (list[IntEnum("Size", "SMALL")], []),
        (pydantic.create_model("Label", decimal=(str, "float")), {}),
        (list[date], []),
        (list[float], [1.125, "0.250"]),
        (pydantic.Json[list[float]], "[1.250]"),
        (pydantic.create_model("Release", version=(str, ...), count=(int, 1)), {"version": "1.000"}),
        (list[Annotated[int, pydantic.BeforeValidator(lambda cell: cell.replace(".", ""))]], ["1.000", "1"]),
    ],
)
def test_a_value_that_is_not_misread_is_accepted(annotation, value):
    stated = FileFormat(decimal=",", date_format="%d.%m.%Y")
    assert len(read(json.dumps({"value": value}), model_with(annotation), format=stated)) == 1


@pytest.mark.parametrize("stated", [None, FileFormat(decimal=".", date_format="%Y-%m-%d")])
def test_a_format_that_pydantic_shares_applies_to_nested_values(stated):
    assert value_of(["1.250", "2027-01-02"], model_with(list[float | date]), stated) == [1.25, date(2027, 1, 2)]


@pytest.mark.parametrize(
    "model, value, date_format",
    [
        (validated(datetime), "20260231", "%d.%m.%Y"),
        (validated(datetime), 20260131, "%d.%m.%Y"),
        (validated(datetime), "45293.5", None),
        (validated(date), "00000000", "%d.%m.%Y"),
        (model_with(list[datetime]), ["45293"], None),
    ],
)
def test_digits_that_would_become_a_date_in_1970_are_a_reject(model, value, date_format):
    rows, [reject] = read_with_rejects(json.dumps({"value": value}), model, format=FileFormat(date_format=date_format))
    assert (rows, "Unix time" in reject.reason) == ([], True)


def test_a_nested_date_is_checked_if_it_shares_its_alias_with_a_column():
    moment = TypeAliasType("Moment", datetime)
    model = pydantic.create_model("Row", first=(moment, ...), others=(list[moment], ...))
    _, [reject] = read_with_rejects('{"first": "2027-01-02T03:04", "others": ["45293"]}', model)
    assert "Unix time" in reject.reason


@pytest.mark.parametrize(
    "value, validator, year",
    [
        ("01.01.1970", lambda value: value, 1970),
        ("1769817600", lambda value: value, 2026),
        ("45293", lambda value: datetime(1899, 12, 30, tzinfo=UTC) + timedelta(int(value)), 2024),
        ("86400", lambda value: datetime.fromtimestamp(int(value), UTC), 1970),
    ],
)
def test_a_date_that_was_meant_is_not_taken_for_unix_time(value, validator, year):
    assert value_of(value, validated(datetime, validator), FileFormat(date_format="%d.%m.%Y")).year == year


# --- Alias paths ------------------------------------------------------------------------------------------------------
# A pydantic field with an ``AliasPath`` gets its value from every key that pydantic itself would read.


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


def test_a_required_field_reads_its_second_path_when_an_optional_field_shares_that_key():
    cents = pydantic.Field(validation_alias=AliasChoices(NESTED, AliasPath("cost", "cents")))
    tax = pydantic.Field(0, validation_alias=AliasChoices(AliasPath("price", "tax"), AliasPath("cost", "tax")))
    model = pydantic.create_model("Sale", cents=(int, cents), tax=(int, tax))
    seen = []
    run(lambda message, _: seen.extend(message.rows(model)), b'{"cost": {"cents": 1, "tax": 2}}\n' * 2)
    assert [(row.cents, row.tax) for row in seen] == [(1, 2), (1, 2)]


def test_a_column_fills_its_field_when_another_path_differs_only_in_case():
    price = pydantic.Field(0, validation_alias=AliasPath("Price"))
    tax = pydantic.Field(0, validation_alias=AliasChoices("tax", AliasPath("price", "tax")))
    model = pydantic.create_model("Sale", id=(int, ...), cents=(int, price), tax=(int, tax))
    seen = []
    run(lambda message, _: seen.extend(message.rows(model)), b"id,Price\n1,5\n")
    assert [row.cents for row in seen] == [5]


def test_a_column_fills_the_field_with_that_alias_rather_than_a_field_with_a_similar_name():
    city = pydantic.Field("", validation_alias=AliasPath("address", "city"))
    birthplace = pydantic.Field("", validation_alias=AliasChoices("birthplace", "City"))
    fields = {"id": (int, ...), "city": (str, city), "birthplace": (str, birthplace)}
    model = pydantic.create_model("Person", __config__={"populate_by_name": True}, **fields)
    seen = []
    run(lambda message, _: seen.extend(message.rows(model)), b"id,City\n1,Rome\n")
    assert seen == [model.model_validate({"id": 1, "City": "Rome"})]


def test_an_earlier_path_wins_over_a_name():
    model = pydantic.create_model("Sale", cents=(int, pydantic.Field(validation_alias=AliasChoices(NESTED, "cents"))))
    lines = '{"cents": 2}\n{"cents": 2, "price": {"cents": 1}}\n{"cents": 2, "price": {"tax": 1}}\n'
    assert [row.cents for row in read(lines, model)] == [2, 1, 2]
    assert [row.cents for row in read("price,cents\n1.5,2\n", model)] == [2]
    assert [row.cents for row in read("Price (EUR),cents\n1.5,2\n", model)] == [2]


# --- Models that would skip validation --------------------------------------------------------------------------------


class Payment(pydantic.BaseModel):
    amount: pydantic.PositiveInt


class PaymentRow(Payment):
    """Has the setting and the ``__init__`` of a SQLModel class with ``table=True``."""

    model_config = pydantic.ConfigDict(table=True)

    def __init__(self, **values):
        vars(self).update(values)


def typed(model):
    def handle(_payload: model): ...

    return handle


READERS = {
    "typed handler": typed,
    "parse": lambda model: lambda message: message.parse(model),
    "rows": lambda model: lambda message: message.rows(model),
}


def refusal_of(reader, model, payload):
    try:
        return run(READERS[reader](model), payload, max_attempts=1).error
    except InvalidSetting as error:  # a typed handler is refused when it loads
        return error


@pytest.mark.parametrize("reader", READERS)
@pytest.mark.parametrize(
    "model, advised, payload, words",
    [
        (PaymentRow, Payment, {"amount": -4}, "PaymentRow is a SQLModel class"),
        (model_with(list[PaymentRow]), model_with(list[Payment]), {"value": [{"amount": -4}]}, "base class"),
        (model_with(Iterable[Payment]), model_with(list[Payment]), {"value": [{"amount": -4}]}, "`value` has an Iter"),
    ],
)
def test_every_reader_refuses_a_model_that_would_not_be_validated(reader, model, advised, payload, words):
    error = refusal_of(reader, model, payload)
    assert (type(error), words in str(error)) == (InvalidSetting, True)
    assert isinstance(refusal_of(reader, advised, payload), InvalidPayload)


@pytest.mark.parametrize("decorate", [lambda kind: kind, pydantic.dataclasses.dataclass], ids=["plain", "pydantic"])
@pytest.mark.parametrize("methods", [{}, {"__post_init__": lambda _: None}], ids=["alone", "with __post_init__"])
def test_a_column_is_not_replaced_by_a_generated_value(decorate, methods):
    def row(**options):
        fields = [("cents", int), ("row_id", UUID, field(default_factory=uuid4, **options))]
        return decorate(make_dataclass("Row", fields, namespace=methods))

    content = f"Cents,Row ID\n4,{UUID(int=7)}\n"
    with pytest.raises(InvalidSetting, match=r"Row\.row_id.* Fix: replace init=False with kw_only=True"):
        read(content, row(init=False))
    assert read(content, row(kw_only=True))[0].row_id == UUID(int=7)
    assert read("Cents,Note\n4,a\n", row(init=False))[0].cents == 4


def test_a_column_is_not_replaced_by_the_time_even_if_the_clock_has_not_moved():
    fields = [("cents", int), ("day", date, field(init=False, default_factory=date.today))]
    with pytest.raises(InvalidSetting, match=r"Row\.day"):
        read("cents,day\n4,2026-07-01\n", make_dataclass("Row", fields, namespace={"__post_init__": lambda _: None}))


def test_a_column_that_post_init_derives_is_ignored():
    fields = [("cents", int), ("euros", Decimal, field(init=False, default_factory=lambda: Decimal(0)))]
    row = make_dataclass("Row", fields, namespace={"__post_init__": lambda row: setattr(row, "euros", row.cents / 100)})
    assert read("cents,euros\n400,9\n", row)[0].euros == 4
