"""How much the randomized and exhaustive tests do: a seeded sample, or everything in `make test-all`."""

import os
from collections.abc import Sequence
from typing import Final

EVERYTHING: Final = os.environ.get("CLAIM_CHECK_TEST_ALL") == "1"


def effort(everything: int, *, sample: int) -> int:
    return everything if EVERYTHING else sample


def sampled[Case](cases: Sequence[Case], *, every: int = 4) -> Sequence[Case]:
    """Return all cases, or an evenly spaced sample."""
    return cases if EVERYTHING else cases[::every]


def boundaries_of(calls: Sequence[str], *, every: int = 4) -> list[tuple[int, str]]:
    """Return the numbered calls to inject a fault at: all of them, or a sample that has each kind of call."""
    chosen = {calls.index(name) for name in calls} | set(sampled(range(len(calls)), every=every))
    return [(index, calls[index]) for index in sorted(chosen)]
