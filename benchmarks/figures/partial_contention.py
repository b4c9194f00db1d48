"""Checks that taking turns costs no more than it saves, beside the earlier releases that did best."""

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
"""The last release that took no turns."""

_COMMITS: Final = {RELEASE: "6dc6354", "0.9": "5249c75", "0.10": "b930f0a"}
LIMIT: Final = 1.5

_LIMIT_SECONDS: Final = 120.0
_RUNS: Final = (
    ("bursts", "lambda", 200, RELEASE),
    ("orders", "worker", 120, RELEASE),
    ("few-deadlocks", "lambda", 200, RELEASE),
    ("few-deadlocks", "one-message-ten", 200, "0.10"),
    ("get-compute-put", "lambda", 40, "0.9"),
)
"""Each workload, its setting, its number of messages, and the release to compare with."""


def measure(stand: Stand) -> Iterator[Figure]:
    """Drain each backlog with both versions. The workloads run at the same time, because all but one mostly wait."""
    with tempfile.TemporaryDirectory(prefix="claim-check-bench-") as folder, ThreadPoolExecutor(len(_RUNS)) as threads:
        checkouts = {release: _extract_release(release, Path(folder)) for release in _COMMITS}

        def compare(workload: str, setting: str, messages: int, release: str) -> Figure:
            old = checkouts[release]
            theirs = drain(stand, workload, setting, messages=messages, limit_seconds=_LIMIT_SECONDS, checkout=old)
            if theirs.left or theirs.dead_letters:
                raise BenchmarkError(f"{workload}: version {release} didn't process every message.")
            ours = drain(stand, workload, setting, messages=messages, limit_seconds=_LIMIT_SECONDS)
            return _figure(Comparison(workload, setting, ours, theirs), release)

        for figure in [threads.submit(compare, *run) for run in _RUNS]:
            yield figure.result()


def _extract_release(release: str, folder: Path) -> Path:
    archive = folder / f"{release}.zip"
    commit = _COMMITS[release]
    command = ["git", "archive", f"--output={archive}", commit, *SOURCE_ROOTS]
    if subprocess.run(command, cwd=ROOT, capture_output=True, check=False).returncode:  # noqa: S603 - a fixed command
        raise BenchmarkError(f"Commit {commit} of version {release} is missing. Fix: run git fetch --unshallow.")
    with zipfile.ZipFile(archive) as files:
        files.extractall(folder / release)
    return folder / release


def _figure(run: Comparison, release: str) -> Figure:
    name = f"time for {run.workload}, {run.setting} : version {release}"
    how = f"{described(run)}. Version {release} took {run.baseline.seconds:.1f} s and {run.baseline.calls} calls."
    if run.failure:
        return Figure.exactly(name, run.failure, "all processed", how=how)
    return Figure.at_most(name, round(run.ratio, 2), LIMIT, unit="x", how=how)
