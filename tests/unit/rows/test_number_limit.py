"""Pydantic never gets a JSON number of more than 4,300 digits, except in a load that an earlier release began."""

from dataclasses import make_dataclass
from decimal import Decimal
from typing import Any

import pytest
from pydantic import BaseModel

from claim_check import FileFormat, InvalidPayload, Table
from claim_check._compat.lenient_rows import resume_under_matching_rules
from claim_check.consume.row_rules import current_rules
from claim_check.testing import run
from tests.support.rows import opened, read, read_with_rejects

pytestmark = pytest.mark.filterwarnings("ignore:Transaction.resumable is deprecated")

ITEMS = Table("items", partition_key="id")
NAMES = [f"r{number}" for number in range(150)]
BEYOND_DECIMAL = "1e" + "9" * 19


class Item(BaseModel):
    name: str = ""
    value: Any = None
    price: Decimal | None = None


def document(number):
    return f'{{"value": {number}, "price": 1.00000000000000000001}}'


@pytest.mark.parametrize(
    "number", ["1e4299", "-1e-4300", "0e999999999", "-1." + "1" * 4299, "1." + "0" * 5000], ids=lambda text: text[:12]
)
def test_a_number_within_the_limit_keeps_its_value(number):
    with opened(document(number)) as stream:
        assert stream.parse(Item).value == Decimal(number)
    assert read(document(number), Item)[0].value == Decimal(number)


@pytest.mark.parametrize("number", ["1e4300", "-1e-4301", "1." + "1" * 4300], ids=lambda text: text[:12])
def test_a_number_over_the_limit_is_rejected_only_for_pydantic(number):
    with opened(document(number)) as stream, pytest.raises(InvalidPayload, match="4,300 digits"):
        stream.parse(Item)
    assert read_with_rejects(document(number), Item) == ([], [(1, "has a number that needs more than 4,300 digits")])

    assert read(document(number), make_dataclass("Plain", [("value", Any)]))[0].value == Decimal(number)
    with opened(document(number)) as stream:
        assert stream.json(parse_float=Decimal)["value"] == Decimal(number)


@pytest.mark.parametrize(
    "handler",
    [
        lambda message, _: message.json(parse_float=Decimal),
        lambda message, _: message.parse(Item),
        lambda message, _: message.rows(Item),
    ],
    ids=["json", "parse", "rows"],
)
def test_an_exponent_that_no_decimal_can_hold_is_not_retried(handler):
    result = run(handler, document(BEYOND_DECIMAL).encode())
    assert (result.dead_lettered, result.attempts) == ("InvalidPayload", 1)


def test_a_handler_can_catch_the_error_of_its_own_number_parser():
    with opened("1e40") as stream, pytest.raises(ArithmeticError):
        stream.json(parse_float=lambda digits: Decimal(digits).quantize(Decimal("0.01")))


def save(rows, tx):
    for row in rows:
        tx.put(ITEMS, {"id": row.name})


def load(rows, tx):
    tx.load(rows, save)


def loop(rows, tx):
    for row in tx.resumable(rows):
        save([row], tx)


def resume(write, *, begun_by, max_rejects):
    """`run` interrupts the first call, which reads under the rules of that release."""
    releases = [begun_by]

    def handle(message, tx):
        if releases:
            current_rules().release = releases.pop()
        write(message.rows(Item, max_rejects, format=FileFormat(nulls=["NaN"])), tx)

    values = {"long": "1e5000", "missing": "NaN", **dict.fromkeys(NAMES, "1")}
    if begun_by == "0.8":
        values = {"missing": "NaN"} | values  # so that the first commit already tells 0.8 from 0.14
    file = "".join(f'{{"name": "{name}", "value": {value}}}\n' for name, value in values.items())
    result = run(handle, file.encode(), max_attempts=2)
    return result.error, [written.key["id"] for written in result.writes]


@pytest.mark.parametrize(
    "write, begun_by, max_rejects, first",
    [
        (load, "0.14", 0, ["long", "missing"]),
        (load, "0.14", 1, ["long", "missing"]),
        (load, "0.8", 1, ["long"]),
        (load, None, 1, ["missing"]),
        (loop, None, 1, ["missing"]),
    ],
)
def test_a_load_finishes_under_the_rules_that_it_began_with(write, begun_by, max_rejects, first):
    assert resume(write, begun_by=begun_by, max_rejects=max_rejects) == (None, [*first, *NAMES])


def test_a_loop_that_began_without_the_limit_stops_instead_of_skipping_a_row():
    error, _ = resume(loop, begun_by="0.14", max_rejects=1)
    assert "finish it with the release that began it" in str(error)


def test_a_replaced_file_is_never_read_without_the_limit():
    with pytest.raises(InvalidPayload, match="4,300 digits"):
        resume_under_matching_rules(lambda: read(document("1e5000"), Item), "digest", is_replacement=True)
