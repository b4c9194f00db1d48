"""Measures `rows()`: its memory, and its CPU time compared with `csv.DictReader` and `json.loads`."""

from __future__ import annotations

import csv
import hashlib
import time
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import pydantic

from benchmarks import child, sales, sparse_lines
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.figures.peak_memory import peak_bytes
from benchmarks.page_rows import Row, Section, Topic, Unit
from claim_check import VerifiedStream
from claim_check.limits import MIB

if TYPE_CHECKING:
    from benchmarks.stand import Stand

ROUNDS: Final = 5
CPU_ROWS: Final = 100_000
SPARSE_ROWS: Final = 20_000
MEMORY_ROWS: Final = (50_000, 500_000)


class _Case(NamedTuple):
    label: str
    model: str | None
    is_stated: bool
    goal: float


_CASES: Final = (
    _Case("dataclasses with a stated format", "dataclass", is_stated=True, goal=3),
    _Case("pydantic models with a stated format", "pydantic", is_stated=True, goal=3),
    _Case("dataclasses without a format", "dataclass", is_stated=False, goal=5),
    _Case("pydantic models without a format", "pydantic", is_stated=False, goal=5),
    _Case("dicts without a format", None, is_stated=False, goal=3),
)
_ON_PAGE: Final = tuple(case for case in _CASES if case.model == "dataclass")
_JSON_LINES: Final = Topic(Section.LARGE_PAYLOADS, "`rows()` vs. `json.loads`", "`json.loads`")


def measure(stand: Stand) -> Iterator[Figure]:
    """Compare the CPU time of `rows()` with that of `csv.DictReader` and `json.loads`.

    Then check how much the peak memory of `rows()` grows when the file has ten times as many rows.
    """
    how = (
        f"The file has {CPU_ROWS:,} rows, each with {sales.COLUMNS}. Both sides build the same objects. `rows()` does "
        "more work: it verifies the payload, copies it to a temporary file, and validates it before returning any "
        "rows, while `csv.DictReader` makes a single pass over `open_text()` and converts the cells without checking "
        f"them. Each result is the best of {ROUNDS} alternating rounds."
    )
    topic = Topic(Section.LARGE_PAYLOADS, "`rows()` vs. `csv.DictReader`", "`csv.DictReader`")
    for case in _CASES:
        stand.say(f"reading {case.label}")
        ours, plain = _run(stand, "cpu_seconds", CPU_ROWS, model=case.model, is_stated=case.is_stated)
        name = f"CPU of `rows()` : `csv.DictReader`, {case.label}"
        figure = Figure.at_most(name, round(ours / plain, 2), case.goal, unit="x", how=how).as_goal()
        row = Row(f"CPU time for {case.label}", Unit.SECONDS, ours, plain)
        yield figure.on_page(topic, row) if case in _ON_PAGE else figure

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


def _json_lines(stand: Stand) -> Figure:
    stand.say("reading JSON Lines")
    row = Row("CPU time for dataclasses from JSON Lines", Unit.SECONDS, *_run(stand, "json_cpu_seconds", CPU_ROWS))
    how = (
        f"The same {CPU_ROWS:,} rows are written as JSON Lines, with JSON numbers. `rows()` validates the whole file "
        "first, including a check for duplicate keys. The other side calls `json.loads` once per line and converts "
        f"the values without checking them. Each result is the best of {ROUNDS} alternating rounds."
    )
    figure = Figure.at_most("CPU of `rows()` : `json.loads`, dataclasses", round(row.ratio, 2), 5, unit="x", how=how)
    return figure.on_page(_JSON_LINES, row)


def _sparse_lines(stand: Stand, keys: str, *, is_uppercase: bool, goal: float) -> Figure:
    stand.say(f"reading JSON Lines with {keys}")
    path = stand.folder / "sparse.jsonl"
    sparse_lines.write(path, SPARSE_ROWS, is_uppercase=is_uppercase)
    task = f"{__name__}:sparse_cpu_seconds"
    seconds = child.run(task, environment=stand.bare_environment(), path=str(path), is_uppercase=is_uppercase)
    row = Row(f"CPU time with {keys}", Unit.SECONDS, *seconds)
    how = (
        f"The files with optional keys have {SPARSE_ROWS:,} lines. Each of {sparse_lines.OPTIONAL_KEYS} strings and "
        f"integers appears in {sparse_lines.SHARE_PRESENT:.0%} of the lines, as when an exporter leaves out nulls. The "
        "other side passes each parsed line straight to the dataclass, and lowercases the keys only if it has to."
    )
    figure = Figure.at_most(f"CPU of `rows()` : `json.loads`, {keys}", round(row.ratio, 2), goal, unit="x", how=how)
    return figure.on_page(_JSON_LINES, row)


def cpu_seconds(path: str, rows: int, model: str | None, *, is_stated: bool) -> list[float]:
    """Return the CPU seconds to read the file with `rows()`, and with `csv.DictReader`."""
    guide = sales.example("load_sql.py")
    fields: Any = {name: (kind, ...) for name, kind in guide["Sale"].__annotations__.items()}
    create = {"dataclass": guide["Sale"], "pydantic": pydantic.create_model("Sale", **fields), None: None}[model]
    with_rows = partial(VerifiedStream.rows, model=create, format=guide["SALES"] if is_stated else None)

    def by_hand(stream: VerifiedStream) -> Iterable[object]:
        reader = csv.DictReader(stream.open_text())
        return reader if create is None else sales.by_hand(reader, create)

    return _best_seconds(Path(path), rows, with_rows, by_hand)


def json_cpu_seconds(path: str, rows: int) -> list[float]:
    """Convert a CSV file to JSON Lines, and return the CPU seconds that `rows()` and `json.loads` take to read it."""
    sale = sales.example("load_sql.py")["Sale"]
    converted = Path(path).with_suffix(".jsonl")
    sales.write_json_lines(Path(path), converted)
    return _best_seconds(
        converted, rows, lambda stream: stream.rows(sale), lambda stream: sales.json_by_hand(stream.open_text(), sale)
    )


def sparse_cpu_seconds(path: str, *, is_uppercase: bool) -> list[float]:
    """Return the CPU seconds that `rows()` and `json.loads` take to read a file from `sparse_lines.write`."""
    return _best_seconds(
        Path(path),
        SPARSE_ROWS,
        lambda stream: stream.rows(sparse_lines.Record),
        lambda stream: sparse_lines.by_hand(stream.open_text(), is_uppercase=is_uppercase),
    )


def _best_seconds(path: Path, rows: int, *readers: Callable[[VerifiedStream], Iterable[object]]) -> list[float]:
    rounds = [[_read(path, rows, reader) for reader in readers] for _ in range(ROUNDS)]
    return [min(side) for side in zip(*rounds, strict=True)]


def peak_of_reading(path: str, rows: int) -> int:
    """Read the file, and return this process's peak memory in bytes."""
    _read(Path(path), rows, lambda stream: stream.rows(sales.example("load_sql.py")["Sale"]))
    return peak_bytes()


def _run(stand: Stand, function: str, rows: int, **arguments: Any) -> Any:
    path = stand.folder / "sales.csv"
    sales.write_sales(path, rows)
    environment = stand.bare_environment()
    return child.run(f"{__name__}:{function}", environment=environment, path=str(path), rows=rows, **arguments)


def _read(path: Path, rows: int, reader: Callable[[VerifiedStream], Iterable[object]]) -> float:
    with path.open("rb") as file:
        sha256 = hashlib.file_digest(file, "sha256").hexdigest()
        file.seek(0)
        stream = VerifiedStream(file, content_length=path.stat().st_size, sha256=sha256)
        began = time.process_time()
        count = sum(1 for _ in reader(stream))
        seconds = time.process_time() - began
        stream.abandon()
    if count != rows:
        raise BenchmarkError(f"{count} rows were read, not {rows}")
    return seconds
