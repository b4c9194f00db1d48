"""The sides of a benchmark take turns, each in its own process."""

import os

import pytest

from benchmarks.figure import BenchmarkError
from benchmarks.sides import Side, median_seconds

TASK = """
import contextlib, os

@contextlib.contextmanager
def task(journal, times):
    def run_round():
        print("a log line")
        with open(journal, "a") as file:
            print(os.getpid(), file=file)
        return times.pop()

    yield run_round
    assert not times, "rounds are left"
"""


def sides(folder, *times):
    (folder / "scripted.py").write_text(TASK)
    environment = os.environ | {"PYTHONPATH": str(folder)}
    return [Side("scripted:task", environment, {"journal": str(folder / "journal"), "times": each}) for each in times]


def test_rounds_alternate_between_processes(tmp_path):
    assert median_seconds(sides(tmp_path, [1, 9, 2], [5, 4, 30]), rounds=3) == [2, 5]
    processes = (tmp_path / "journal").read_text().split()
    assert processes == processes[:2] * 3
    assert len({*processes, str(os.getpid())}) == 3


@pytest.mark.parametrize("times, error", [([], "IndexError"), ([1, 2], "rounds are left")])
def test_a_failure_during_or_after_the_rounds_is_reported(times, error, tmp_path):
    with pytest.raises(BenchmarkError, match=error):
        median_seconds(sides(tmp_path, [1], times), rounds=1)
