"""The page of the benchmarks: which figures it shows, and how a run updates it."""

import re
from functools import partial
from xml.etree import ElementTree as ET

import pytest

from benchmarks import chart, page, results, runner
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.page_rows import Row, Section, Topic, Unit

CHECK = Figure.exactly("round trips", 1, 1, how="Counted.")
PEER = Topic(Section.CONSUMING, "A worker vs. a peer", "Peer")
PRICE = Topic(Section.COST, "Price", "Peer")
MET = Figure.at_most("CPU : peer", 0.5, 0.7, unit="x", how="In turn.").on_page(PEER, Row("CPU", Unit.SECONDS, 1, 2))
MISSED = Figure.at_least("rate : peer", 0.5, 4, unit="x", how="In turn.").on_page(
    PEER, Row("A | B", Unit.RATE, 1000, 2000), Row("Tuned", Unit.RATE, 11, 10)
)
NOTED = Figure.noted("price", 3, unit="USD", how="Added up.").on_page(PRICE, Row("A month", Unit.USD, 3, 1))


def raises(_):
    yield MET
    raise BenchmarkError("no server")


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Runs these groups with --page, into a folder whose page is the text "earlier"."""
    (tmp_path / "images").mkdir()
    (tmp_path / "benchmarks.md").write_text("earlier")
    monkeypatch.setattr(results, "FILE", tmp_path / "results.jsonl")
    monkeypatch.setattr(page, "write", partial(page.write, folder=tmp_path))

    def run(*groups, options=()):
        monkeypatch.setattr(runner, "GROUPS", {f"g{number}": group for number, group in enumerate(groups)})
        return runner.main(["--page", *options])

    return run


def test_the_benchmark_page_compares_both_libraries_but_omits_missed_performance_goals(run, tmp_path, capsys) -> None:
    assert run(lambda _: [NOTED, CHECK], lambda _: [MET, MISSED]) == 0
    text = (tmp_path / "benchmarks.md").read_text(encoding="utf-8").replace("\N{MULTIPLICATION SIGN}", "x")
    tables = text[text.index("## Consuming") : text.index("## How it was measured")]
    assert [line for line in re.sub(r" See \[.*", "", tables).splitlines() if line] == [
        "## Consuming",
        "### A worker vs. a peer",
        "| Measurement | This library | Peer | Ratio |",
        "|---|---|---|---|",
        "| CPU | 1.00 s | 2.00 s | 0.50x (better) |",
        r"| A \| B | 1,000/s | 2,000/s | 0.50x (worse) |",
        "| Tuned | 11/s | 10/s | 1.10x (similar) |",
        "In turn.",
        "## Cost",
        "### Price",
        "| Measurement | This library | Peer | Ratio |",
        "|---|---|---|---|",
        "| A month | 3.00 USD | 1.00 USD | 3.00x (worse) |",
        "Added up.",
    ]
    assert "| Best: A worker vs. a peer | CPU | 0.5x |" in text
    assert r"| Worst: A worker vs. a peer | A \| B | 2.0x |" in text
    published = text + (tmp_path / "images" / "benchmarks.svg").read_text(encoding="utf-8")
    assert "goal" not in published
    assert "missed" not in published
    assert "Missed goals: rate : peer." in capsys.readouterr().out


@pytest.mark.parametrize(
    "group, row",
    [
        (lambda _: [Figure.at_most("round trips", 2, 1, unit="", how="")], "| round trips | 2 | at most 1 |"),
        (raises, "| g0 | not measured |"),
        (lambda _: [1 / 0], "| g0 | not measured |"),
        (lambda _: [], "| g0 | not measured |"),
    ],
)
def test_a_failed_run_writes_the_page_and_names_the_miss(run, tmp_path, group, row) -> None:
    assert run(group, lambda _: [NOTED]) == 1
    text = (tmp_path / "benchmarks.md").read_text(encoding="utf-8")
    assert row in text.partition("## Missed limits")[2]
    assert "| A month |" in text


def test_measuring_one_group_again_keeps_the_others_on_the_page(run, tmp_path) -> None:
    run(lambda _: [], lambda _: [NOTED])
    assert run(lambda _: [MET], lambda _: [], options=["--only", "g0"]) == 0
    text = (tmp_path / "benchmarks.md").read_text(encoding="utf-8")
    assert ("| CPU |" in text, "| A month |" in text, "Missed limits" in text) == (True, True, False)


@pytest.mark.parametrize(
    "unit, ours, bar, label",
    [
        (Unit.SECONDS, 0.5, (520, 48), "better"),
        (Unit.RATE, 2, (520, 48), "better"),
        (Unit.SECONDS, 2, (472, 48), "worse"),
        (Unit.RATE, 0.5, (472, 48), "worse"),
        (Unit.RATE, 1, (520, 2), "similar"),
        (Unit.RATE, 1000, (520, 192), "better"),
        (Unit.SECONDS, 1000, (424, 96), "worse"),
    ],
)
def test_chart_bars_point_right_for_better_results_and_never_overflow(unit, ours, bar, label) -> None:
    image = ET.fromstring(chart.as_svg({PEER: [Row("a < b", unit, ours, 1)]}))  # noqa: S314 - our own
    assert [(int(found.get("x")), int(found.get("width"))) for found in image.findall("{*}rect[@x]")] == [bar]
    assert image.findall("{*}text")[-1].text.endswith(label)


@pytest.mark.parametrize(
    "description, expected",
    [
        ("model name\t: Chip 9\nflags\t: avx2 sha_ni\n", "(Chip 9, with SHA instructions)"),
        ("model name\t: Chip 1\nflags\t: avx2\n", "(Chip 1, without SHA instructions)"),
        ("Features\t: aes sha1 sha2\n", ", with SHA instructions)"),
        (None, "SHA instructions unknown)"),
    ],
)
def test_the_page_names_the_processor(run, tmp_path, monkeypatch, description, expected) -> None:
    monkeypatch.setattr(results, "CPU_INFO", tmp_path / "cpuinfo")
    if description:
        results.CPU_INFO.write_text(description)
    run(lambda _: [MET])
    assert expected in (tmp_path / "benchmarks.md").read_text(encoding="utf-8")
