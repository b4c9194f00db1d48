"""Times this library and plain code in alternating rounds in one process, and turns the two results into a figure."""

from __future__ import annotations

import statistics
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final

from benchmarks.figure import Figure
from benchmarks.page_rows import Row, Section, Topic, Unit

FEATURES: Final = Topic(Section.FEATURES, "Features vs. plain code", "Plain code")
FEATURES_HOW: Final = (
    "CPU time, compared with boto3, psycopg, or the ORM alone. The plain code omits the library's validation, logs, "
    "and recovery. Where a small and a large input were measured, the row shows the one with the worse ratio."
)


def timed(work: Callable[[], object], clock: Callable[[], float] = time.process_time) -> Callable[[], float]:
    """Return a function that calls ``work``, and returns the seconds that it took on ``clock``."""

    def seconds() -> float:
        began = clock()
        work()
        return clock() - began

    return seconds


def medians(*sides: Callable[[], float], rounds: int) -> list[float]:
    """Return the median result of each side, after one more round that warms them up."""
    _, *results = ([side() for side in sides] for _ in range(rounds + 1))
    return [statistics.median(side) for side in zip(*results, strict=True)]


def cpu_seconds(*sides: Callable[[], object], rounds: int) -> list[float]:
    """Return the median CPU time of each side, on all threads of this process."""
    return medians(*map(timed, sides), rounds=rounds)


def figure(
    label: str,
    seconds: Sequence[float],
    topic: Topic | None = None,
    *,
    how: str,
    goal: float | None = None,
    limit: float | None = None,
) -> Figure:
    """Divide this library's seconds by the other side's. A ratio above ``limit`` fails the run, unlike a ``goal``."""
    row = Row(label, Unit.MILLISECONDS, *(side * 1000 for side in seconds))
    name = f"{label} : {topic.theirs if topic else 'plain code'}"
    ratio = round(row.ratio, 2)
    bound = goal or limit
    result = (
        Figure.at_most(name, ratio, bound, unit="x", how=how) if bound else Figure.noted(name, ratio, unit="x", how=how)
    )
    result = result.on_page(topic, row) if topic else result.as_goal()
    return result.failing_beyond(limit) if limit else result


def features(seconds: Mapping[str, Sequence[float]]) -> Iterator[Figure]:
    """Yield a figure for each input of one feature, and put the worst on the page."""
    worst = max(seconds, key=lambda label: seconds[label][0] / seconds[label][1])
    for label, sides in seconds.items():
        yield figure(label, sides, FEATURES if label == worst else None, how=FEATURES_HOW)
