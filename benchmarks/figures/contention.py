"""Compares the time for messages that write the same rows with the time that one process takes for them.

Each workload drains a backlog with one message per invocation: first in one process, and then in ten. As an opt-in, it
also runs on ten threads in one process. The page shows the worse ratio. `benchmarks.contention.workloads` defines the
workloads.

PostgreSQL is a real server 1 ms away. The stand-in for DynamoDB responds in 10 ms and cancels overlapping transactions.
Failed messages are redelivered after their backoff.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from benchmarks.contention.comparison import SECONDS, Comparison, compare, described
from benchmarks.contention.workloads import CONTENDED, WORKLOADS
from benchmarks.figure import Figure
from benchmarks.page_rows import Row, Section, Topic, Unit
from benchmarks.stand import Stand

GOAL: Final = 1.5
LIMIT: Final = 2.0
CONTROL_GOAL: Final = 0.3
CONTROL_LIMIT: Final = 0.5
"""A control that takes longer than this has lost most of the benefit of concurrency."""

_SETTINGS: Final = ("one-message-ten", "lambda")
_LABELS: Final = {
    "upserts": "Upserts of the same PostgreSQL rows",
    "transfers": "Transfers among ten PostgreSQL rows",
    "get-put": "Updates of one DynamoDB item",
    "rare-dynamodb": "Rare conflicts in DynamoDB",
}
_TOPIC: Final = Topic(Section.CONSUMING, "Conflicting messages vs. one at a time", "One process", "Concurrent")
_HOW: Final = "The time to drain a backlog in ten processes or on ten threads, whichever is slower."


def measure(stand: Stand) -> Iterator[Figure]:
    """Measure all workloads at the same time, because each spends most of its time waiting."""

    def runs_of(workload: str) -> list[Comparison]:
        stand.say(workload)
        with Stand() as own:  # one PostgreSQL server doesn't accept enough connections for several workloads
            _, *runs = compare(own, workload, _SETTINGS, messages=WORKLOADS[workload].messages_for(SECONDS))
        return runs

    with ThreadPoolExecutor(len(_LABELS)) as threads:
        for runs in threads.map(runs_of, _LABELS):
            yield from figures_of(runs)


def figures_of(runs: Sequence[Comparison]) -> Iterator[Figure]:
    """Yield a figure for each run of one workload, and the worst run as a row of the page."""
    yield from map(_figure, runs)
    worst = max(runs, key=lambda run: run.ratio)
    row = Row(_LABELS[worst.workload], Unit.SECONDS, worst.result.seconds, worst.baseline.seconds)
    yield Figure.noted(f"worst ratio of {worst.workload}", round(row.ratio, 2), unit="x", how=_HOW).on_page(_TOPIC, row)


def _figure(run: Comparison) -> Figure:
    """Return a goal for a run that is within its limit, and a failed regression check for any other run."""
    name = f"time for {run.workload}, {run.setting} : one process"
    how = f"{described(run)}. One process took {run.baseline.seconds:.1f} s."
    if run.failure:
        return Figure.exactly(name, run.failure, "all processed", how=how)
    goal, limit = (GOAL, LIMIT) if run.workload in CONTENDED else (CONTROL_GOAL, CONTROL_LIMIT)
    ratio = round(run.ratio, 2)
    if ratio > limit:
        return Figure.at_most(name, ratio, limit, unit="x", how=how)
    return Figure.at_most(name, ratio, goal, unit="x", how=how).as_goal()
