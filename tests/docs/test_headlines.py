"""The measured figures in the README agree with the benchmarks, which come from one run of this version."""

import re

import pytest

from benchmarks.page import project_version
from tests.support.pages import DOCS, ROOT

TOLERANCE = 0.15
"""The README says "about", so that it need not change with each run."""

RATIO = r"([\d.]+) ?[x×]"  # noqa: RUF001 - either sign

HEADLINES = {
    r"peaks at about (\d+) MiB": ("ten payloads of 100 MB", r"([\d.]+) MiB"),
    r"takes about (\d+)% of the time it takes with Powertools": ("one small message, at 512 MiB", RATIO),
    r"about (\d+)% of Powertools' time at 512 MiB": ("ten small messages, at 512 MiB", RATIO),
    r"about (\d+)% at 1,769 MiB": ("ten small messages, at 1,769 MiB", RATIO),
    r"about ([\d.]+) times as long as a minimal one": ("ten messages, inline payloads", RATIO),
}
"""For each sentence of the README: what identifies its row in the benchmarks, and the figure in that row."""


@pytest.mark.parametrize("sentence", HEADLINES)
def test_each_readme_headline_matches_its_benchmark(sentence: str) -> None:
    name, figure = HEADLINES[sentence]
    (stated,) = re.findall(sentence, (ROOT / "README.md").read_text(encoding="utf-8"))
    benchmarks = (DOCS / "benchmarks.md").read_text(encoding="utf-8")
    row = re.search(rf"^\|[^|]*{name} \|.*$", benchmarks, re.MULTILINE)
    assert row, f"no row matches {name!r}"
    measured = float(re.findall(figure, row[0])[0]) * (100 if "%" in sentence else 1)
    assert float(stated) == pytest.approx(measured, rel=TOLERANCE)


def test_the_benchmarks_come_from_one_run_of_this_version() -> None:
    """Fix: make bench."""
    benchmarks = (DOCS / "benchmarks.md").read_text(encoding="utf-8")
    minor_version = ".".join(project_version().split(".")[:2])
    assert re.findall(r"claim-check-sqs (\d+\.\d+)", benchmarks) == [minor_version]
    assert "A single run of `make bench` generated this page" in benchmarks
