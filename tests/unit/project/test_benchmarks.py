"""The benchmark runner's limits, exit code, and unavailable measurements. These tests time nothing."""

import io
import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from rich.console import Console

from benchmarks import pairs, runner
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.figures.request_counts import as_text
from benchmarks.page_rows import Row, Section, Topic, Unit
from benchmarks.stand import Stand

HOLDS = Figure.at_most("size", 4.0, 4.0, unit="MiB", how="by hand")
BROKEN = Figure.at_most("size", 4.01, 4.0, unit="MiB", how="by hand")
NOTED = Figure.noted("rate", 0.2, unit="x", how="by hand, too")
TOPIC = Topic(Section.COST, "Size", "Peer")
MISSED = BROKEN.on_page(TOPIC, Row("Size", Unit.MEGABYTES, 4.01, 1))


def test_a_figure_exactly_at_its_limit_passes() -> None:
    assert HOLDS.passed
    assert not BROKEN.passed


def test_an_exact_benchmark_check_passes_only_if_the_measured_value_equals_the_expected_one() -> None:
    assert Figure.exactly("calls", 1, 1, how="").passed
    assert not Figure.exactly("calls", 0, 1, how="").passed
    assert not Figure.exactly("calls", "2 GetObject", "1 GetObject", how="").passed


@pytest.mark.parametrize(
    "figures,code",
    [
        ([], 0),
        ([HOLDS, NOTED], 0),
        ([HOLDS, BROKEN, NOTED], 1),
        ([HOLDS, MISSED], 0),
        ([HOLDS, BROKEN.as_goal()], 0),
        ([Figure.unmeasured("memory", "no server").as_goal()], 1),
        ([Figure.unmeasured("memory", "no server").on_page(TOPIC)], 1),
        ([HOLDS, Figure.unmeasured("memory", "no server")], 1),
    ],
)
def test_the_runner_exits_with_1_only_if_a_check_fails_or_a_measurement_is_missing(
    figures: list[Figure], code: int
) -> None:
    assert runner.exit_code(figures) == code


@pytest.mark.parametrize(
    "create, limit, values",
    [(Figure.at_most, 1.2, (1, 1.2, 1.21)), (Figure.at_least, 0.8, (1, 0.8, 0.79))],
)
def test_a_goal_with_a_second_limit_fails_the_run_only_beyond_that_limit(create, limit, values) -> None:
    topic = Topic(Section.COST, "Price", "Peer")
    figures = [create("CPU", value, 1, unit="x", how="").on_page(topic).failing_beyond(limit) for value in values]
    assert [figure.passed for figure in figures] == [True, False, False]
    assert [figure.fails_the_run for figure in figures] == [False, False, True]
    assert [figure.limit for figure in figures] == [1, 1, limit]


@pytest.mark.parametrize("bound, fails", [({"limit": 1.5}, True), ({"goal": 1.5}, False), ({"limit": 2}, False)])
def test_a_pair_fails_the_run_only_beyond_its_limit(bound, fails) -> None:
    assert pairs.figure("Work", [2, 1], TOPIC, how="", **bound).fails_the_run == fails


def test_the_page_shows_the_worse_input_of_a_feature() -> None:
    figures = pairs.features({"small": [3, 1], "large": [20, 10]})
    assert [(figure.value, bool(figure.topic)) for figure in figures] == [(3, True), (2, False)]


def test_every_benchmark_group_is_listed_in_the_readme() -> None:
    page = (Path(runner.__file__).parent / "README.md").read_text()
    assert re.findall(r"^\| `([a-z-]+)` \|", page, re.MULTILINE) == list(runner.GROUPS)


def test_a_benchmark_that_fails_midway_reports_its_results_so_far_and_then_the_error() -> None:
    def measure(_: Stand) -> Iterator[Figure]:
        yield HOLDS
        raise BenchmarkError("no server")

    found = list(runner.measured("memory", measure, Stand()))
    assert found == [HOLDS, Figure.unmeasured("memory", "no server")]


def test_only_the_selected_groups_are_measured(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    groups = {"a": lambda _: [HOLDS], "b": lambda _: [BROKEN], "c": lambda _: [NOTED]}
    monkeypatch.setattr(runner, "GROUPS", groups)
    assert runner.main(["--json", "--only", "c", "--only", "a"]) == 0
    figures = json.loads(capsys.readouterr().out)["figures"]
    assert [figure["name"] for figure in figures] == ["size", "rate"]
    assert figures[0] == {
        "name": "size",
        "value": 4,
        "limit": 4,
        "unit": "MiB",
        "passed": True,
        "how": "by hand",
        "bound": "at most",
        "topic": None,
        "rows": [],
        "is_goal": False,
    }
    assert runner.main([]) == 1
    shown = capsys.readouterr().out
    assert "BROKEN" in shown
    assert "Broken: size." in shown


def test_the_summary_names_missed_goals() -> None:
    assert runner.summary([HOLDS, MISSED]) == "No regression check is broken. Missed goals: size."


def test_the_summary_names_a_missed_goal_even_if_the_goal_is_not_on_the_benchmarks_page() -> None:
    goal = BROKEN.as_goal()
    assert goal.topic is None
    assert runner.summary([goal]) == "No regression check is broken. Missed goals: size."


def test_an_unknown_group_name_is_rejected(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as caught:
        runner.main(["--only", "everything"])
    assert caught.value.code == 2
    assert "everything" in capsys.readouterr().err


def test_the_table_shows_value_limit_and_verdict() -> None:
    output = io.StringIO()
    Console(width=120, file=output).print(
        runner.as_table([HOLDS, BROKEN, MISSED, NOTED, Figure.unmeasured("memory", "none")])
    )
    rows = [line for line in output.getvalue().splitlines() if "│" in line]
    cells = [[cell.strip() for cell in row.strip("│").split("│")] for row in rows]
    assert cells == [
        ["size", "4 MiB", "at most 4 MiB", "holds", "", "1"],
        ["size", "4.01 MiB", "at most 4 MiB", "BROKEN", "", "1"],
        ["size", "4.01 MiB", "at most 4 MiB", "missed", "4.01 MB : 1.00 MB", "1"],
        ["rate", "0.2 x", "-", "", "", "2"],
        ["memory", "not measured", "-", "BROKEN", "", "3"],
    ]


def test_request_counts_are_formatted_in_a_stable_order() -> None:
    assert as_text({"PutObject": 10, "GetObject": 1}) == as_text({"GetObject": 1, "PutObject": 10})
    assert as_text({"PutObject": 10, "GetObject": 1}) == "1 GetObject + 10 PutObject"
