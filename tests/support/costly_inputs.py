"""Small payloads that take minutes or hours if the work grows faster than their size. Run one by its name."""

import resource
import sys
from datetime import date
from decimal import Decimal
from itertools import product
from typing import Annotated

import pytest
from pydantic import BaseModel, BeforeValidator

from claim_check import FileFormat, InvalidPayload
from tests.support.rows import error_of, opened, read

CPU_SECONDS = 30


class Box(BaseModel):
    count: int


class Shipment(BaseModel, extra="allow"):
    box: Box | None = None
    price: Decimal | None = None
    day: Annotated[date | None, BeforeValidator(lambda cell: cell)] = None


def exponent_in_rows():
    assert "4,300 digits" in error_of('{"box": {"count": 1e999999999}}', Shipment, max_rejects=0)


def exponent_in_parse():
    content = '{"box": {"count": 1e-999999999}, "price": 1.00000000000000000001}'
    with opened(content) as stream, pytest.raises(InvalidPayload, match="4,300 digits"):
        stream.parse(Shipment)


def repetition_in_a_date():
    for filler in (" " * 900_000, " 1:11" * 180_000 + "\n"):
        error = error_of(f'day\n"1{filler}x"', Shipment, max_rejects=0, format=FileFormat(date_format="%d.%m.%Y"))
        assert "column 'day'" in error


def accents_in_a_header():
    above = "\u0301" * 100_000
    below = "\u0316" * 100_000
    assert read(f"x{above}{below},b\n1,2") == [{f"x{below}{above}": "1", "b": "2"}]


def repeated_key_among_many():
    spellings = map("".join, product(["box", "day", "Day"], *["_- "] * 9))
    members = ",".join(f'"{spelling}":1' for spelling in spellings)
    assert "'box' twice" in error_of(f"{{{members}}}", Shipment, max_rejects=0)


def repeated_column():
    assert "both named 'day'" in error_of("d-ay," * 100_000 + "price\n", Shipment)


CASES = [
    exponent_in_rows,
    exponent_in_parse,
    repetition_in_a_date,
    accents_in_a_header,
    repeated_key_among_many,
    repeated_column,
]

if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_CPU, (CPU_SECONDS, CPU_SECONDS))
    globals()[sys.argv[1]]()
