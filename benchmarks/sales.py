"""Sample sales files and handwritten parsers, for benchmarking `rows()` and the large-loads guide's PostgreSQL handler.

The handwritten parsers are the baseline that `rows()` is compared with.
"""

from __future__ import annotations

import csv
import json
import runpy
from collections.abc import Callable, Iterable, Iterator
from datetime import date, timedelta
from decimal import Decimal
from functools import cache
from pathlib import Path
from typing import Any, Final, TypeVar

_Sale = TypeVar("_Sale")

COLUMNS: Final = "a string, an ISO date, a `Decimal`, an `int`, and a note"

_EXAMPLES: Final = Path(__file__).resolve().parents[1] / "docs/examples/loads"
_DAYS: Final = 3650


def example(name: str) -> dict[str, Any]:
    """Run one of the large-loads guide's examples, and return its global names."""
    return runpy.run_path(str(_EXAMPLES / name))


def write_sales(path: Path, rows: int) -> None:
    """Write a CSV file of sales whose dates span ten years, and whose prices rarely repeat."""
    with path.open("w", encoding="utf-8") as file:
        file.write("id,sold_on,price,quantity,note\n")
        for number in range(rows):
            day = date(2016, 1, 1) + timedelta(number * 37 % _DAYS)
            price = Decimal(number * 7919 % 1_000_000).scaleb(-2)
            file.write(f'S-{number:07},{day},{price},{number % 40 + 1},"tea, batch {number % 997}"\n')


@cache
def sales_file(folder: Path, size: int) -> Path:
    """Write ``size`` bytes of CSV, for transfers. It repeats after 5 MB, which is too far apart for gzip to notice."""
    path = folder / f"sales-{size}-bytes.csv"
    write_sales(path, 100_000)
    rows = path.read_bytes().partition(b"\n")[2]
    with path.open("ab") as file:
        while file.tell() < size:
            file.write(rows)
        file.truncate(size)
    return path


def write_json_lines(source: Path, target: Path) -> None:
    """Convert a file from `write_sales` to JSON Lines. Prices and quantities become JSON numbers."""
    with source.open(encoding="utf-8") as table, target.open("w", encoding="utf-8") as file:
        for row in csv.DictReader(table):
            print(json.dumps(row | {"price": float(row["price"]), "quantity": int(row["quantity"])}), file=file)


def json_by_hand(lines: Iterable[str], create: Callable[..., _Sale]) -> Iterator[_Sale]:
    """Parse and convert JSON Lines, without validation."""
    for line in lines:
        row = json.loads(line)
        yield create(
            id=row["id"],
            sold_on=date.fromisoformat(row["sold_on"]),
            price=Decimal(str(row["price"])),
            quantity=row["quantity"],
            note=row["note"],
        )


def by_hand(rows: Iterable[dict[str, str]], create: Callable[..., _Sale]) -> Iterator[_Sale]:
    """Turn each row of a `csv.DictReader` into a sale object by calling ``create``, without validating the row."""
    for row in rows:
        yield create(
            id=row["id"],
            sold_on=date.fromisoformat(row["sold_on"]),
            price=Decimal(row["price"]),
            quantity=int(row["quantity"]),
            note=row["note"],
        )
