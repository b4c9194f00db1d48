"""Lets the library's own waits take the blame for a timeout, so that the message doesn't lose an attempt."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TypeAlias

from claim_check.errors import ConsumeError
from claim_check.runtime import Deadline

Excuse: TypeAlias = Callable[[], ConsumeError | None]
"""Returns the error to report in place of a timeout, or None if the handler is to blame."""


@contextmanager
def excusing_timeout(deadline: Deadline, excuse: Excuse) -> Iterator[None]:
    """Offer an excuse within this block. Only a `claim_check.consume.timeouts.WatchedDeadline` asks for it."""
    excuses: list[Excuse] = getattr(deadline, "excuses", [])
    excuses.append(excuse)
    try:
        yield
    finally:
        excuses.remove(excuse)


def seconds_before_start(deadline: Deadline) -> float:
    """Return how much of a message's time had passed before it started. In a worker, none has."""
    return getattr(deadline, "seconds_before_start", 0.0)
