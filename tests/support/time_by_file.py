"""Prints where a run's time went, by folder and by file."""

from collections import Counter
from pathlib import PurePosixPath

import pytest

_SHOWN_FROM_SECONDS = 5


class TimeByFile:
    """A plugin that adds up each file's tests and fixtures. Processes overlap, so the sum exceeds the run's time."""

    def __init__(self) -> None:
        self._seconds: Counter[str] = Counter()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._seconds[report.fspath] += report.duration

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        folders: Counter[str] = Counter()
        for file, seconds in self._seconds.items():
            folders["/".join(PurePosixPath(file).parts[:2])] += seconds
        for kind, times in (("file", self._seconds), ("folder", folders)):
            terminalreporter.section(f"time by {kind}, from {_SHOWN_FROM_SECONDS} s")
            for name, seconds in times.most_common():
                if seconds >= _SHOWN_FROM_SECONDS:
                    terminalreporter.line(f"{seconds:6.0f} s  {seconds / folders.total():5.1%}  {name}")
