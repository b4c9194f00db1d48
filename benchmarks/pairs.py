"""Times this library and plain code in alternating rounds in one process."""

import statistics
import time
from collections.abc import Callable

from benchmarks.sides import Round


def timed(work: Callable[[], object], clock: Callable[[], float] = time.process_time) -> Round:
    """Return a function that calls ``work``, and returns the seconds that it took on ``clock``."""

    def seconds() -> float:
        began = clock()
        work()
        return clock() - began

    return seconds


def cpu_time(*sides: Callable[[], object]) -> list[Round]:
    """Return a round for each side that measures its CPU time, on all threads of this process."""
    return [timed(side) for side in sides]


def elapsed_time(*sides: Callable[[], object]) -> list[Round]:
    """Return a round for each side that measures its time, including waits."""
    return [timed(side, time.perf_counter) for side in sides]


def medians(sides: list[Round], rounds: int) -> list[float]:
    """Return the median result of each side, after one more round that warms them up."""
    _, *results = ([side() for side in sides] for _ in range(rounds + 1))
    return [statistics.median(side) for side in zip(*results, strict=True)]
