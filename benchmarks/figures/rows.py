"""Checking and reading a CSV file with `rows()`: its CPU time beside `csv.DictReader`, and its memory."""

from __future__ import annotations

import csv
import hashlib
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from benchmarks import child
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.figures.peak_memory import peak_bytes
from benchmarks.page_rows import Row, Section, Topic, Unit
from claim_check import VerifiedStream
from claim_check.limits import MIB

if TYPE_CHECKING:
    from benchmarks.stand import Stand

ROUNDS: Final = 7
CPU_ROWS: Final = 200_000
MEMORY_ROWS: Final = (50_000, 500_000)


def measure(stand: Stand) -> Iterator[Figure]:
    """CPU time as a ratio, then memory."""
    stand.say("checking and reading rows")
    ours, plain = _run(stand, "cpu_seconds", CPU_ROWS)
    how = (
        f"The file has {CPU_ROWS:,} rows and five columns, and is read without a model. `rows()` does more work: it "
        "verifies the payload, copies it to a temporary file, and validates it before returning any rows, while "
        f"`csv.DictReader` makes a single pass over `open_text()`. Each result is the best of {ROUNDS} alternating "
        "rounds."
    )
    figure = Figure.at_most("CPU of `rows()` : `csv.DictReader`", round(ours / plain, 2), 3, unit="x", how=how)
    topic = Topic(Section.LARGE_PAYLOADS, "`rows()` vs. `csv.DictReader`", "`csv.DictReader`")
    yield figure.on_page(topic, Row("CPU time to read a CSV file", Unit.SECONDS, ours, plain))

    stand.say("memory at ten times the rows")
    few, many = (_run(stand, "peak_of_reading", rows) for rows in MEMORY_ROWS)
    how = (
        f"Peak resident memory of a process that checks and reads the file: {many / MIB:.0f} MiB : {few / MIB:.0f} MiB."
    )
    name = f"memory of `rows()`, {MEMORY_ROWS[1]:,} : {MEMORY_ROWS[0]:,} rows"
    yield Figure.at_most(name, round(many / few, 2), 1.1, unit="x", how=how)


def cpu_seconds(path: str, rows: int) -> list[float]:
    """CPU seconds to read the file: with `rows()`, and with `csv.DictReader`."""
    ours = []
    plain = []
    for _ in range(ROUNDS):
        ours.append(_read(Path(path), rows, lambda stream: stream.rows()))
        plain.append(_read(Path(path), rows, lambda stream: csv.DictReader(stream.open_text())))
    return [min(ours), min(plain)]


def peak_of_reading(path: str, rows: int) -> int:
    """Bytes of memory of a process that reads the file."""
    _read(Path(path), rows, lambda stream: stream.rows())
    return peak_bytes()


def _run(stand: Stand, function: str, rows: int) -> Any:  # noqa: ANN401 - JSON
    path = stand.folder / "orders.csv"
    with path.open("w", encoding="utf-8") as file:
        file.write("id,customer,placed_on,price,note\n")
        for number in range(rows):
            file.write(
                f'{number},Customer {number % 997},2026-07-{number % 28 + 1:02},{number % 500}.50,"tea, green"\n'
            )
    return child.run(f"{__name__}:{function}", environment=stand.bare_environment(), path=str(path), rows=rows)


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
