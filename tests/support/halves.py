"""Divides the tests between `make test` and `make test-slow`: the second runs those with the marker ``slow``.

With ``partly_slow(keep_every=4)``, the first case of each test and every fourth after it stay in `make test`.
"""

import re
from collections import Counter
from pathlib import Path

import pytest

SLOW_FOLDERS = ("docs", "guarantees", "integration")
"""Every test in these folders gets the marker."""

_SLOW_PREFIXES = tuple(f"tests/{folder}/" for folder in SLOW_FOLDERS)
_FIRST_HALF = "not slow"
_WITHOUT_SLOW_TESTS = (_FIRST_HALF, "not slow and not integration")
_MARK_OF_A_SLOW_FILE = re.compile(r"^pytestmark = .*\bpytest\.mark\.slow\b", re.MULTILINE)


def selects_only_quick_tests(config: pytest.Config) -> bool:
    return config.option.markexpr in _WITHOUT_SLOW_TESTS


def _has_only_slow_tests(path: Path) -> bool:
    if path.parent.name == "tests" and path.name in SLOW_FOLDERS:
        return True
    return path.match("test_*.py") and bool(_MARK_OF_A_SLOW_FILE.search(path.read_text(encoding="utf-8")))


class Halves:
    """A plugin that marks the slow tests, and saves `make test` from importing files that have no others."""

    def __init__(self) -> None:
        self._cases: Counter[str] = Counter()

    def pytest_ignore_collect(self, collection_path: Path, config: pytest.Config) -> bool | None:
        if selects_only_quick_tests(config) and _has_only_slow_tests(collection_path):
            return True
        return None  # False would overrule --ignore

    def pytest_itemcollected(self, item: pytest.Item) -> None:
        if item.nodeid.startswith(_SLOW_PREFIXES) or self._is_left_out_of_sample(item):
            item.add_marker(pytest.mark.slow)

    def _is_left_out_of_sample(self, item: pytest.Item) -> bool:
        sample = item.get_closest_marker("partly_slow")
        if sample is None:
            return False
        test = item.nodeid.partition("[")[0]
        earlier_cases = self._cases[test]
        self._cases[test] += 1
        return earlier_cases % sample.kwargs["keep_every"] != 0

    def pytest_unconfigure(self, config: pytest.Config) -> None:
        """This is the only hook that runs after pytest's own summary."""
        if config.option.markexpr == _FIRST_HALF and not hasattr(config, "workeroutput"):
            config.get_terminal_writer().line("The slower tests are left for `make test-slow`.")
