"""Checks that taking turns doesn't slow down unrelated messages, beside the last release that took no turns."""

from __future__ import annotations

import subprocess
import tempfile
import zipfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from benchmarks.child import ROOT
from benchmarks.contention.comparison import Comparison, described
from benchmarks.contention.run import SOURCE_ROOTS, drain
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.stand import Stand

RELEASE: Final = "0.8"
COMMIT: Final = "6dc6354"
LIMIT: Final = 1.5

_LIMIT_SECONDS: Final = 120.0
_RUNS: Final = (("bursts", "lambda", 200), ("orders", "worker", 120), ("few-deadlocks", "lambda", 200))
"""Each workload, its setting, and its number of messages."""


def measure(stand: Stand) -> Iterator[Figure]:
    """Drain each backlog with both versions. The workloads run at the same time, because they mostly wait."""
    with tempfile.TemporaryDirectory(prefix="claim-check-bench-") as folder, ThreadPoolExecutor(len(_RUNS)) as threads:
        old = _extract_release(Path(folder))

        def compare(workload: str, setting: str, messages: int) -> Comparison:
            theirs = drain(stand, workload, setting, messages=messages, limit_seconds=_LIMIT_SECONDS, checkout=old)
            if theirs.left or theirs.dead_letters:
                raise BenchmarkError(f"{workload}: version {RELEASE} didn't process every message.")
            ours = drain(stand, workload, setting, messages=messages, limit_seconds=_LIMIT_SECONDS)
            return Comparison(workload, setting, ours, theirs)

        for comparison in [threads.submit(compare, *run) for run in _RUNS]:
            yield _figure(comparison.result())


def _extract_release(folder: Path) -> Path:
    archive = folder / "release.zip"
    command = ["git", "archive", f"--output={archive}", COMMIT, *SOURCE_ROOTS]
    if subprocess.run(command, cwd=ROOT, capture_output=True, check=False).returncode:  # noqa: S603 - a fixed command
        raise BenchmarkError(f"Commit {COMMIT} of version {RELEASE} is missing. Fix: run git fetch --unshallow.")
    with zipfile.ZipFile(archive) as files:
        files.extractall(folder)
    return folder


def _figure(run: Comparison) -> Figure:
    name = f"time for {run.workload}, {run.setting} : version {RELEASE}"
    how = f"{described(run)}. Version {RELEASE} took {run.baseline.seconds:.1f} s and {run.baseline.calls} calls."
    if run.failure:
        return Figure.exactly(name, run.failure, "all processed", how=how)
    return Figure.at_most(name, round(run.ratio, 2), LIMIT, unit="x", how=how)
