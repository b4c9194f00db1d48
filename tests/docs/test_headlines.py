"""The measured figures in the README agree with the benchmarks, which come from one run of this version."""

import re
from decimal import Decimal

import pytest

from benchmarks.page import project_version
from tests.support.pages import DOCS, ROOT

RATIO = r"([\d.]+) ?[x×]"  # noqa: RUF001 - either sign

HEADLINES = {
    rf"\| 2 MB of JSON \| {RATIO}": ("for 2 MB of JSON, at 512 MiB", RATIO),
    rf"\| 2 MB of JSON \|[^|]*\| {RATIO}": ("for 2 MB of JSON, at 1,769 MiB", RATIO),
    rf"\| 20 MB of JSON \| {RATIO}": ("for 20 MB of JSON, at 512 MiB", RATIO),
    rf"\| A file of 30 MB \| {RATIO}": ("a file of 30 MB, at 512 MiB", RATIO),
    rf"\| A file of 30 MB \|[^|]*\| {RATIO}": ("a file of 30 MB, at 1,769 MiB", RATIO),
    rf"\| A file of 100 MB \| {RATIO}": ("a file of 100 MB, at 512 MiB", RATIO),
    rf"\| A file of 100 MB \|[^|]*\| {RATIO}": ("a file of 100 MB, at 1,769 MiB", RATIO),
    rf"\| A small message \| {RATIO}": ("one small message, at 512 MiB", RATIO),
    r"(\d+)% of Powertools' time at 512 MiB": ("ten small messages, at 512 MiB", RATIO),
    r"(\d+)% at 1,769 MiB": ("ten small messages, at 1,769 MiB", RATIO),
    r"peaks at (\d+) MiB": ("ten payloads of 100 MB", r"([\d.]+) MiB"),
    r"([\d.]+) times as long on threads as a minimal one": ("ten messages, inline payloads", RATIO),
}
"""For each figure in the README: what identifies its row in the benchmarks, and the figure in that row."""


def performance_section() -> str:
    return (ROOT / "README.md").read_text(encoding="utf-8").partition("\n## Performance\n")[2].partition("\n## ")[0]


@pytest.mark.parametrize("sentence", HEADLINES)
def test_each_readme_headline_matches_its_benchmark_to_its_last_digit(sentence: str) -> None:
    name, figure = HEADLINES[sentence]
    (stated,) = map(Decimal, re.findall(sentence, performance_section()))
    benchmarks = (DOCS / "benchmarks.md").read_text(encoding="utf-8")
    row = re.search(rf"^\|[^|]*{name} \|.*$", benchmarks, re.MULTILINE)
    assert row, f"no row matches {name!r}"
    measured = Decimal(re.findall(figure, row[0])[0]) * (100 if "%" in sentence else 1)
    assert stated == measured.quantize(stated)


def test_the_readme_shows_the_worst_result_for_one_large_payload() -> None:
    benchmarks = (DOCS / "benchmarks.md").read_text(encoding="utf-8")
    measured = re.findall(rf"^\| Time for (?:\d+ MB of JSON|a file of \d+ MB),.*\| {RATIO}", benchmarks, re.MULTILINE)
    assert max(measured, key=float) in re.findall(RATIO, performance_section())


def test_the_benchmarks_come_from_one_run_of_this_version() -> None:
    """Fix: make bench."""
    benchmarks = (DOCS / "benchmarks.md").read_text(encoding="utf-8")
    minor_version = ".".join(project_version().split(".")[:2])
    assert re.findall(r"claim-check-sqs (\d+\.\d+)", benchmarks) == [minor_version]
    assert "A single run of `make bench` generated this page" in benchmarks
