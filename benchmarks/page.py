"""Writes docs/benchmarks.md and its chart from the figures of one run that are marked with `Figure.on_page`."""

from __future__ import annotations

import os
import platform
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from importlib.metadata import version
from pathlib import Path
from typing import Final

from benchmarks import chart
from benchmarks.figure import BenchmarkError, Figure, Section

DOCS: Final = Path(__file__).parents[1] / "docs"

_INTRODUCTION: Final = """\
# Benchmarks

These figures compare the library with what you could use instead. They were measured on one machine, not in an AWS \
account. For the price and the limits of your own workload, use [`claim-check plan`](deploy/cost-and-scale.md).

A figure named *A : B* is A divided by B, both measured in the same run. For time, memory, and cost, a ratio below 1 \
favors A. For a rate, a ratio above 1 does. Ratios of times vary between runs, so read 0.9 to 1.1 as equal. A goal \
is what the project aims for. {goals}

![The ratios of the tables below, as bars that start at 1.](images/benchmarks.svg)
"""

_METHOD: Final = """\
## How it was measured

One run of `make bench` wrote this page on {date:%Y-%m-%d}: {machine}, {packages}.

Consumers and producers have the settings that the constructs deploy. Times and rates are measured against \
stand-ins: local servers that answer after a fixed delay, to any number of requests at once. SQS takes 20 ms and \
DynamoDB 5 ms, unless a method says otherwise. Where the processors would limit a rate, the delays are longer for both \
sides.

The stand-ins show how many calls each side makes, which of them overlap, and how much CPU time and memory it needs. \
They do not show throttling, slow outliers, or the smaller share of a processor that a small Lambda function has. \
Behind a proxy, or if a library traces boto3, \
[all calls go through boto3](internals/decisions.md#frequent-calls-bypass-the-clients-of-boto3), and the library \
needs more CPU time than shown here: for a message, more than Powertools.

`make bench` also runs regression checks, which are not on this page. Their code is in `benchmarks/figures`."""


def write(figures: Sequence[Figure], folder: Path = DOCS) -> None:
    """Write the page and its chart from all figures of a run.

    Raises:
        BenchmarkError: The run has failed, or has nothing for the page. No file is changed.
    """
    failed = [figure.name for figure in figures if figure.fails_the_run]
    if failed:
        raise BenchmarkError(f"The page was not written, because these are broken or unmeasured: {'; '.join(failed)}.")
    rows = [figure for section in Section for figure in figures if figure.section is section]
    if not rows:
        raise BenchmarkError("The page was not written, because no figure is marked with on_page().")
    text = "\n".join(_page(rows)) + "\n"
    image = chart.as_svg(rows)
    (folder / "benchmarks.md").write_text(text, encoding="utf-8")
    (folder / "images" / "benchmarks.svg").write_text(image, encoding="utf-8")


def _page(rows: Sequence[Figure]) -> Iterator[str]:
    yield _INTRODUCTION.format(goals=_goals(rows))
    for section in dict.fromkeys(figure.section for figure in rows):
        yield f"## {section}\n"
        yield "| figure | value | goal | method |\n|---|---|---|---|"
        yield from (_row(figure) for figure in rows if figure.section is section)
        yield ""
    packages = (f"{package} {version(package)}" for package in ("claim-check-sqs", "boto3", "aws-lambda-powertools"))
    machine = f"{platform.system()}, {os.cpu_count()} cores ({platform.machine()}), Python {platform.python_version()}"
    yield _METHOD.format(date=datetime.now(UTC), machine=machine, packages=", ".join(packages))


def _goals(rows: Sequence[Figure]) -> str:
    goals = [figure for figure in rows if figure.limit is not None]
    met = sum(figure.passed for figure in goals)
    text = f"This run met {met} of {len(goals)} goals"
    return f"{text}." if met == len(goals) else f"{text}; the others are marked **missed**."


def _row(figure: Figure) -> str:
    goal = figure.shown_limit if figure.passed else f"{figure.shown_limit}, **missed**"
    cells = (figure.name, figure.shown_value, goal, figure.how)
    return "| " + " | ".join(" ".join(cell.split()).replace("|", r"\|") for cell in cells) + " |"
