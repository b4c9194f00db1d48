"""The page of the benchmarks: which figures it shows, and which runs may write it."""

import os
from functools import partial
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from benchmarks import chart, page, runner
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.figures import peers
from benchmarks.page_rows import Row, Section, Topic, Unit

CHECK = Figure.exactly("round trips", 1, 1, how="Counted.")
PEER = Topic(Section.CONSUMING, "A worker vs. a peer", "Peer")
PRICE = Topic(Section.COST, "Price")
MET = Figure.at_most("CPU : peer", 0.5, 0.7, unit="x", how="In turn.").on_page(PEER, Row("CPU", Unit.SECONDS, 1, 2))
MISSED = Figure.at_least("rate : peer", 0.5, 4, unit="x", how="In turn.").on_page(
    PEER, Row("A | B", Unit.RATE, 1000, 2000), Row("Tuned", Unit.RATE, 11, 10)
)
NOTED = Figure.noted("price", 3, unit="USD", how="Added up.").on_page(PRICE, Row("A month", Unit.USD, 3))


def raises(_):
    yield MET
    raise BenchmarkError("no server")


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Runs these groups with --page, into a folder whose page is the text "earlier"."""
    (tmp_path / "images").mkdir()
    (tmp_path / "benchmarks.md").write_text("earlier")
    monkeypatch.setattr(page, "write", partial(page.write, folder=tmp_path))

    def run(*groups, options=()):
        monkeypatch.setattr(runner, "GROUPS", {f"g{number}": group for number, group in enumerate(groups)})
        return runner.main(["--page", *options])

    return run


def test_the_benchmark_page_compares_both_libraries_but_omits_missed_performance_goals(run, tmp_path, capsys) -> None:
    assert run(lambda _: [NOTED, CHECK], lambda _: [MET, MISSED]) == 0
    text = (tmp_path / "benchmarks.md").read_text(encoding="utf-8").replace("\N{MULTIPLICATION SIGN}", "x")
    results = text[text.index("## Consuming") : text.index("## How it was measured")]
    assert [line for line in results.splitlines() if line] == [
        "## Consuming",
        "### A worker vs. a peer",
        "| Measurement | This library | Peer | Ratio |",
        "|---|---|---|---|",
        "| CPU | 1.00 s | 2.00 s | 0.50x (better) |",
        r"| A \| B | 1,000/s | 2,000/s | 0.50x (worse) |",
        "| Tuned | 11/s | 10/s | 1.10x (about equal) |",
        "In turn.",
        "## Cost",
        "### Price",
        "| Measurement | This library |",
        "|---|---|",
        "| A month | 3.00 USD |",
        "Added up.",
    ]
    published = text + (tmp_path / "images" / "benchmarks.svg").read_text(encoding="utf-8")
    assert "goal" not in published
    assert "missed" not in published
    assert "Missed goals: rate : peer." in capsys.readouterr().out


@pytest.mark.parametrize(
    "groups",
    [
        pytest.param([lambda _: [MET, Figure.exactly("round trips", 2, 1, how="")]], id="a broken check"),
        pytest.param([raises], id="a group that ends early"),
        pytest.param([lambda _: [MET], lambda _: []], id="a group without figures"),
        pytest.param([lambda _: [CHECK]], id="nothing marked"),
    ],
)
def test_a_failed_run_leaves_the_page_unchanged(run, tmp_path: Path, capsys, groups) -> None:
    assert run(*groups) == 1
    assert "The page was not written" in capsys.readouterr().err
    assert (tmp_path / "benchmarks.md").read_text() == "earlier"
    assert list((tmp_path / "images").iterdir()) == []


def test_the_benchmark_runner_rejects_the_page_option_combined_with_the_only_option(
    run, tmp_path: Path, capsys
) -> None:
    with pytest.raises(SystemExit):
        run(lambda _: [MET], lambda _: [NOTED], options=["--only", "g0"])
    assert "not allowed with argument --page" in capsys.readouterr().err
    assert (tmp_path / "benchmarks.md").read_text() == "earlier"


@pytest.mark.parametrize(
    "unit, ours, bar, label",
    [
        (Unit.SECONDS, 0.5, (520, 48), "better"),
        (Unit.RATE, 2, (520, 48), "better"),
        (Unit.SECONDS, 2, (472, 48), "worse"),
        (Unit.RATE, 0.5, (472, 48), "worse"),
        (Unit.RATE, 1, (520, 2), "about equal"),
        (Unit.RATE, 1000, (520, 192), "better"),
        (Unit.SECONDS, 1000, (424, 96), "worse"),
    ],
)
def test_chart_bars_point_right_for_better_results_and_never_overflow(unit, ours, bar, label) -> None:
    image = ET.fromstring(chart.as_svg({PEER: [Row("a < b", unit, ours, 1)], PRICE: NOTED.rows}))  # noqa: S314 - our own
    assert [(int(found.get("x")), int(found.get("width"))) for found in image.findall("{*}rect[@x]")] == [bar]
    assert image.findall("{*}text")[-1].text.endswith(label)


def test_the_single_core_figure_is_omitted_with_a_note_if_cpu_pinning_is_unavailable(monkeypatch) -> None:
    monkeypatch.delattr(os, "sched_setaffinity", raising=False)

    def run(task, **_):
        return peers.cpu_on_one_core() if task.endswith(":cpu_on_one_core") else [[1, 1], [1, 1]]

    monkeypatch.setattr(peers.child, "run", run)
    figures = list(peers._cpu_times({}))
    assert ["one core" in figure.name for figure in figures] == [False]
    assert "one core is left out" in figures[0].how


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
    monkeypatch.setattr(page, "CPU_INFO", tmp_path / "cpuinfo")
    if description:
        page.CPU_INFO.write_text(description)
    run(lambda _: [MET])
    assert expected in (tmp_path / "benchmarks.md").read_text(encoding="utf-8")
