"""Retries individual calls to a service.

`claim_check.consume.failures` decides whether a whole message is retried or dead-lettered.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final, TypeVar

from claim_check.errors import Unavailable
from claim_check.runtime import Runtime
from claim_check.spec.backoff import Backoff

_Answer = TypeVar("_Answer")

DEDUPLICATION_SECONDS: Final = 300
"""SQS forgets a deduplication ID after this long, so a later retry creates a new message."""

LONGEST_CALL_SECONDS: Final = 45
"""An upper bound on the duration of one AWS call, including the SDK's own retries. See `claim_check.aws.session`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Retry(Backoff):
    """A policy for retrying a call in the current thread, with exponential backoff.

    Attributes:
        attempts: The maximum number of attempts, including the first.
        budget: The latest that an attempt can start, in seconds after the first.
    """

    base: float = 0.2
    cap: float = 10.0
    attempts: int = 5
    budget: float = DEDUPLICATION_SECONDS - LONGEST_CALL_SECONDS - 15.0

    def tries(self, runtime: Runtime, *, started: float | None = None) -> Iterator[int]:
        """Yield attempt numbers from 1, sleeping between them, until the attempts or the time budget run out.

        To share the budget with earlier attempts, pass their start time on the monotonic clock as ``started``.
        """
        if started is None:
            started = runtime.monotonic()
        if runtime.monotonic() - started > self.budget:
            return
        yield 1
        for number in range(2, self.attempts + 1):
            pause = self.pause(number - 1, runtime.random())
            if runtime.monotonic() + pause - started > self.budget:
                return
            runtime.sleep(pause)
            yield number

    def call(
        self, function: Callable[[], _Answer], runtime: Runtime, *, also: type[Exception] = Unavailable
    ) -> _Answer:
        """Call a function, and retry while it raises `Unavailable` or the exception type ``also``.

        If no attempt succeeds, the last error is raised.
        """
        problem: Exception = Unavailable("the retry time budget was used up")
        for _ in self.tries(runtime):
            try:
                return function()
            except (Unavailable, also) as error:
                problem = error
        raise problem
