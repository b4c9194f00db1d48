"""Compares the time to drain a backlog with the time that one process takes, with one message per invocation."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from benchmarks.contention.run import BASELINE, Result, drain
from benchmarks.contention.workloads import WORKLOADS
from benchmarks.figure import BenchmarkError

if TYPE_CHECKING:
    from benchmarks.stand import Stand

SECONDS: Final = 15.0
"""Roughly how long a backlog takes in one process."""

STALLED_RATIO: Final = 3.0
"""A run is ended once it has taken this many times as long as one process."""

_SPARE_SECONDS: Final = 60.0


@dataclass(frozen=True, slots=True)
class Comparison:
    """The results of one workload in one setting, and in one process."""

    workload: str
    setting: str
    result: Result
    baseline: Result

    @property
    def ratio(self) -> float:
        """How many times as long the run took as one process. For a stalled run, it's a lower bound."""
        return self.result.seconds / self.baseline.seconds

    @property
    def failure(self) -> str | None:
        """Why some messages weren't processed, or None if all were."""
        result = self.result
        if result.left:
            return f"stalled with {result.left} of {result.messages} messages left"
        if result.dead_letters:
            return f"dead-lettered {result.dead_letters} of {result.messages} messages"
        return None


def compare(
    stand: Stand, workload: str, settings: Iterable[str], *, messages: int, stalled_ratio: float = STALLED_RATIO
) -> Iterator[Comparison]:
    """Drain the same backlog in one process, and then in each setting. Yield each run, starting with the baseline.

    Raises:
        BenchmarkError: The baseline didn't process every message, a consumer crashed, or a final total is wrong.
    """
    limit_seconds = STALLED_RATIO * messages * WORKLOADS[workload].message_seconds + _SPARE_SECONDS
    baseline = drain(stand, workload, BASELINE, messages=messages, limit_seconds=limit_seconds)
    first = Comparison(workload, BASELINE, baseline, baseline)
    if first.failure:
        raise BenchmarkError(f"{workload}, {BASELINE}: {first.failure}.")
    yield first
    for setting in settings:
        result = drain(stand, workload, setting, messages=messages, limit_seconds=stalled_ratio * baseline.seconds)
        yield Comparison(workload, setting, result, baseline)


def described(run: Comparison) -> str:
    """Return a run's ratio and counts as one line."""
    result = run.result
    parts = [
        f"{run.failure}, at ratio {run.ratio:.2f}" if run.failure else f"ratio {run.ratio:.2f}",
        f"{result.seconds:.1f} s",
        f"{result.messages} messages",
        f"{result.calls} handler calls",
        f"{result.failed_deliveries} failed deliveries",
        f"{result.dead_letters} dead letters",
    ]
    if WORKLOADS[run.workload].store == "DynamoDB":
        parts.append(f"{result.write_units} billed write units")
    return "; ".join(parts)
