"""Files that earlier releases read differently from later ones, and a handler for them that runs on all of these."""

from dataclasses import dataclass, make_dataclass
from datetime import date, datetime
from decimal import Decimal
from typing import NamedTuple

import pydantic

import claim_check
from claim_check import Condition, RetryLater, Table

INTERRUPTED_AT = 4
TABLE = Table("load-ledger", partition_key="pk", sort_key="sk")


class File(NamedTuple):
    text: str
    model: type | None
    max_rejects: int = 0
    decimal: str | None = None
    columns: tuple[str, ...] | None = None
    nulls: tuple[str, ...] | None = None


@dataclass
class Discounted:
    """Its column is named ``Discount (%)``."""

    id: str
    discount: int = 0


class Union(pydantic.BaseModel):
    """Pydantic parses this number itself."""

    id: str
    value: Decimal | int


class Timed(pydantic.BaseModel):
    """Pydantic takes a JSON number for Unix time."""

    id: str
    value: datetime


def column(kind, *cells, max_rejects=0):
    lines = ["id,value", *(f'row-{number},"{cell}"' for number, cell in enumerate(cells))]
    model = kind if kind is Union else make_dataclass("Row", [("id", str), ("value", kind)])
    return File("\n".join(lines), model, max_rejects)


def lines_of(template, *first):
    return "\n".join([*first, *(template.replace("N", str(number)) for number in range(1, 8))])


FILES = {
    "one clear date": column(date, *["01/02/2026"] * 21, "13/02/2026"),
    "dates in several forms": column(date, "2026-02-01", "1 Feb 2026", *["01/02/2026"] * 21, "13/02/2026"),
    "month first with dots": column(date, "01.13.2026", *["01.02.2026"] * 6, max_rejects=1),
    "one clear number": column(Decimal, *["1.250"] * 21, "2.5"),
    "number that pydantic parses": column(Union, *["1.250"] * 6),
    "shortened number": column(int, "1", "4.00638E+12", *"23456", max_rejects=1),
    "shortened number without rejects": column(int, *"123456", "4.00638E+12"),
    "total with a currency": File(
        lines_of("row-N,$N.00", "id,value", "a,$1.00", "b,$2.00", "Subtotal,$3.00"), None, max_rejects=1
    ),
    "similar column": File(lines_of("row-N,5", "id,Discount (%)"), Discounted),
    "similar key": File(lines_of('{"id": "row-N", "Discount (%)": 5}'), Discounted),
    "Unix time": File(lines_of('{"id": "N", "value": "2026-01-0N"}', '{"id": "0", "value": 86400}'), Timed, 1),
    "title or header": File(lines_of("row-N,text", "# Orders,December", "id,value"), None),
    "unusual separator": File(lines_of("row-N^text", "id^value"), None),
}

_BOTH_EXPONENTS = column(int, "9.11E+08", "1e+08", *"34567", "9.12E+08", "2e+08", "4.00638E+12", max_rejects=5)
EXPONENT_FILES = {
    "both exponents": _BOTH_EXPONENTS,
    "both exponents in a stated format": _BOTH_EXPONENTS._replace(decimal="."),
    "narrow column without rejects": column(int, *"123456", "9.11E+08"),
}
"""Files on which releases 0.5, 0.6, and 0.7 disagree."""

_WITHOUT_HEADER = File("", column(int).model, max_rejects=20, decimal=",", columns=("id", "value"))
SEPARATOR_FILES = {
    "pipes": _WITHOUT_HEADER._replace(text=lines_of("m-N|12,N")),
    "pipes and an exponent": _WITHOUT_HEADER._replace(text=lines_of("m-N|12,N", "m-0|12,9E+08")),
    "mostly wide rows": _WITHOUT_HEADER._replace(text=lines_of("m-N,N", *["a|b,c,d"] * 8)),
}
"""Files whose separator release 0.7 guessed, and later releases refuse to."""

WITH_BARE_NAN = File(
    "".join(f'{{"id": "m-{number}", "value": {"NaN" if number == 1 else number}}}\n' for number in range(8)),
    column(float | None).model,
    max_rejects=1,
    nulls=("NaN",),
)
"""Release 0.8 rejected its second row."""

ALL_FILES = FILES | EXPONENT_FILES | SEPARATOR_FILES | {"bare NaN": WITH_BARE_NAN}


def load(message, tx, file, *, is_interrupted=False, **options):
    """Store each row with its values as the key. A row that is stored twice fails."""
    saved = []
    if file.decimal:
        # Release 0.4 can't import FileFormat.
        options["format"] = claim_check.FileFormat(decimal=file.decimal, columns=file.columns)
    if file.nulls:
        options["format"] = claim_check.FileFormat(nulls=file.nulls)

    def save(rows, tx):
        if is_interrupted and len(saved) == INTERRUPTED_AT:
            raise RetryLater("the upgrade", seconds=1)
        saved.extend(rows)
        tx.put(TABLE, {"pk": repr(rows), "sk": "row"}, condition=Condition(expression="attribute_not_exists(pk)"))

    tx.load(message.rows(file.model, file.max_rejects, **options), save, 1)
