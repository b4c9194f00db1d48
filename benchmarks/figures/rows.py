"""Measures `rows()`: its memory, and its CPU time compared with `csv.DictReader` and `json.loads`.

The README's handler adds up one of two columns. The other files have a string, a date, a `Decimal`, an `int`, and a
note. Both sides build the same objects. `rows()` verifies the payload, copies it to a temporary file, and validates it
before it returns any rows, while the other side makes a single pass over `open_text()` and converts the cells without
checking them. Each result is the best of alternating rounds.

In the file with optional keys, each of 20 keys appears in 70% of the lines, as when an exporter leaves out nulls.
"""

from __future__ import annotations

import csv
import dataclasses
import hashlib
import time
from collections.abc import Callable, Iterable, Iterator
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias

import pydantic

from benchmarks import child, sales, sparse_lines
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.figures.peak_memory import peak_bytes
from benchmarks.page_rows import Row, Section, Topic, Unit
from claim_check import VerifiedStream
from claim_check.spec.limits import MIB

if TYPE_CHECKING:
    from benchmarks.stand import Stand

ROUNDS: Final = 3
CPU_ROWS: Final = 100_000
SPARSE_ROWS: Final = 20_000
MEMORY_ROWS: Final = (50_000, 500_000)
TOLERANCE: Final = 1.33
"""A ratio fails the run beyond this many times its goal. Ratios vary between runs, and between versions of Python."""

_Reader: TypeAlias = Callable[[VerifiedStream], object]


class _Case(NamedTuple):
    label: str
    goal: float
    is_stated: bool
    model: str | None = "dataclass"
    style: str = "standard"
    is_on_page: bool = False
    tolerance: float = TOLERANCE


_CASES: Final = (
    _Case("dataclasses with a stated format", 1.35, is_stated=True, is_on_page=True),
    _Case("dataclasses without a format", 1.35, is_stated=False),
    _Case("pydantic models without a format", 2, is_stated=False, model="pydantic"),
    _Case("dicts without a format", 1.8, is_stated=False, model=None),
    _Case("three decimals with a stated format", 1.4, is_stated=True, style="three decimals"),
    _Case("US dates with a stated format", 2, is_stated=True, style="US dates"),
    _Case("prices such as `1,234.50`", 1.5, is_stated=False, style="thousands", is_on_page=True, tolerance=1),
    _Case("times such as `01/31/2026 14:30`", 3, is_stated=True, style="US timestamps", is_on_page=True, tolerance=1),
)
_CSV: Final = Topic(Section.LARGE_PAYLOADS, "`rows()` vs. `csv.DictReader`", "`csv.DictReader`")
_CSV_METHOD: Final = f"CPU time for {CPU_ROWS:,} rows. Only `rows()` validates the whole file first."
_JSON_METHOD: Final = f"CPU time for {CPU_ROWS:,} lines, or {SPARSE_ROWS:,} with optional keys."
_JSON_LINES: Final = Topic(Section.LARGE_PAYLOADS, "`rows()` vs. `json.loads`", "`json.loads`")


def measure(stand: Stand) -> Iterator[Figure]:
    """Compare the CPU time of `rows()` with that of `csv.DictReader` and `json.loads`.

    Then check how much the peak memory of `rows()` grows when the file has ten times as many rows.
    """
    stand.say("running the README's handler")
    environment = stand.bare_environment() | {"TOTALS_TABLE": "totals"}
    path = str(stand.folder / "amounts.csv")
    seconds = child.run(f"{__name__}:readme_cpu_seconds", environment=environment, path=path, rows=CPU_ROWS)
    yield _csv_figure("the README's handler", seconds, goal=1, is_on_page=True)
    for case in _CASES:
        stand.say(f"reading {case.label}")
        seconds = _run(stand, "cpu_seconds", CPU_ROWS, model=case.model, style=case.style, is_stated=case.is_stated)
        yield _csv_figure(case.label, seconds, goal=case.goal, is_on_page=case.is_on_page, tolerance=case.tolerance)

    yield _json_lines(stand)
    yield _sparse_lines(stand, "optional keys", is_uppercase=False, goal=7)
    yield _sparse_lines(stand, "optional keys in another letter case", is_uppercase=True, goal=8.5)

    stand.say("memory at ten times the rows")
    few, many = (_run(stand, "peak_of_reading", rows) for rows in MEMORY_ROWS)
    how = (
        f"Peak resident memory of a process that checks and reads the file: {many / MIB:.0f} MiB : {few / MIB:.0f} MiB."
    )
    name = f"memory of `rows()`, {MEMORY_ROWS[1]:,} : {MEMORY_ROWS[0]:,} rows"
    yield Figure.at_most(name, round(many / few, 2), 1.1, unit="x", how=how)


def _csv_figure(
    label: str, seconds: list[float], *, goal: float, is_on_page: bool, tolerance: float = TOLERANCE
) -> Figure:
    row = Row(label[0].upper() + label[1:], Unit.SECONDS, *seconds)
    name = f"CPU of `rows()` : `csv.DictReader`, {label}"
    figure = Figure.at_most(name, round(row.ratio, 2), goal, unit="x", how=_CSV_METHOD)
    return (figure.on_page(_CSV, row) if is_on_page else figure.as_goal()).failing_beyond(goal * tolerance)


def _json_lines(stand: Stand) -> Figure:
    stand.say("reading JSON Lines")
    row = Row("Dataclasses", Unit.SECONDS, *_run(stand, "json_cpu_seconds", CPU_ROWS))
    goal = 2.3
    figure = Figure.at_most(
        "CPU of `rows()` : `json.loads`, dataclasses", round(row.ratio, 2), goal, unit="x", how=_JSON_METHOD
    )
    return figure.on_page(_JSON_LINES, row).failing_beyond(goal * TOLERANCE)


def _sparse_lines(stand: Stand, keys: str, *, is_uppercase: bool, goal: float) -> Figure:
    stand.say(f"reading JSON Lines with {keys}")
    path = stand.folder / "sparse.jsonl"
    sparse_lines.write(path, SPARSE_ROWS, is_uppercase=is_uppercase)
    task = f"{__name__}:sparse_cpu_seconds"
    seconds = child.run(task, environment=stand.bare_environment(), path=str(path), is_uppercase=is_uppercase)
    row = Row(f"With {keys}", Unit.SECONDS, *seconds)
    figure = Figure.at_most(
        f"CPU of `rows()` : `json.loads`, {keys}", round(row.ratio, 2), goal, unit="x", how=_JSON_METHOD
    )
    return figure.as_goal() if is_uppercase else figure.on_page(_JSON_LINES, row)


def readme_cpu_seconds(path: str, rows: int) -> list[float]:
    """Write a file, and return the CPU seconds to add it up with the README's handler, and with `csv.DictReader`."""
    total = sales.write_amounts(Path(path), rows)
    readme = sales.example("handler.py", folder="readme/sales")
    create = readme["Sale"]

    def with_handler(stream: VerifiedStream) -> object:
        written: dict[str, Decimal] = {}
        tx = SimpleNamespace(update=lambda *_, values: written.update(values))
        readme["handle"](SimpleNamespace(rows=stream.rows, tenant_id="acme"), tx)
        return written[":n"]

    def by_hand(stream: VerifiedStream) -> object:
        return sum(create(amount=Decimal(row["amount"])).amount for row in csv.DictReader(stream.open_text()))

    return _best_seconds(Path(path), total, with_handler, by_hand)


def cpu_seconds(path: str, rows: int, model: str | None, style: str, *, is_stated: bool) -> list[float]:
    """Return the CPU seconds to read the file with `rows()`, and with `csv.DictReader`."""
    written = sales.STYLES[style]
    guide = sales.example("load_sql.py")
    types = guide["Sale"].__annotations__ | ({"sold_on": datetime} if written.has_times else {})
    fields: Any = {name: (kind, ...) for name, kind in types.items()}
    dataclass = dataclasses.make_dataclass("Sale", types.items())
    create = {"dataclass": dataclass, "pydantic": pydantic.create_model("Sale", **fields), None: None}[model]
    stated = dataclasses.replace(guide["SALES"], date_format=written.date_format) if is_stated else None

    def by_hand(stream: VerifiedStream) -> int:
        reader = csv.DictReader(stream.open_text())
        return _count(reader if create is None else sales.by_hand(reader, create, written))

    return _best_seconds(Path(path), rows, lambda stream: _count(stream.rows(create, format=stated)), by_hand)


def json_cpu_seconds(path: str, rows: int) -> list[float]:
    """Convert a CSV file to JSON Lines, and return the CPU seconds that `rows()` and `json.loads` take to read it."""
    sale = sales.example("load_sql.py")["Sale"]
    converted = Path(path).with_suffix(".jsonl")
    sales.write_json_lines(Path(path), converted)
    return _best_seconds(
        converted,
        rows,
        lambda stream: _count(stream.rows(sale)),
        lambda stream: _count(sales.json_by_hand(stream.open_text(), sale)),
    )


def sparse_cpu_seconds(path: str, *, is_uppercase: bool) -> list[float]:
    """Return the CPU seconds that `rows()` and `json.loads` take to read a file from `sparse_lines.write`."""
    return _best_seconds(
        Path(path),
        SPARSE_ROWS,
        lambda stream: _count(stream.rows(sparse_lines.Record)),
        lambda stream: _count(sparse_lines.by_hand(stream.open_text(), is_uppercase=is_uppercase)),
    )


def _best_seconds(path: Path, expected: object, *readers: _Reader) -> list[float]:
    rounds = [[_read(path, expected, reader) for reader in readers] for _ in range(ROUNDS)]
    return [min(side) for side in zip(*rounds, strict=True)]


def peak_of_reading(path: str, rows: int) -> int:
    """Read the file, and return this process's peak memory in bytes."""
    _read(Path(path), rows, lambda stream: _count(stream.rows(sales.example("load_sql.py")["Sale"])))
    return peak_bytes()


def _run(stand: Stand, function: str, rows: int, **arguments: Any) -> Any:
    path = stand.folder / "sales.csv"
    sales.write_sales(path, rows, sales.STYLES[arguments.get("style", "standard")])
    environment = stand.bare_environment()
    return child.run(f"{__name__}:{function}", environment=environment, path=str(path), rows=rows, **arguments)


def _count(rows: Iterable[object]) -> int:
    return sum(1 for _ in rows)


def _read(path: Path, expected: object, reader: _Reader) -> float:
    with path.open("rb") as file:
        sha256 = hashlib.file_digest(file, "sha256").hexdigest()
        file.seek(0)
        stream = VerifiedStream(file, content_length=path.stat().st_size, sha256=sha256)
        began = time.process_time()
        result = reader(stream)
        seconds = time.process_time() - began
        stream.abandon()
    if result != expected:
        raise BenchmarkError(f"reading {path.name} gave {result}, not {expected}")
    return seconds
