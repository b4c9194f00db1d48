"""The FIFO throughput calculator from 0.1. Rates are in messages per second, and times are in seconds."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final, Literal

from claim_check.limits import SQS_MAX_BATCH_ENTRIES

CALLS_PER_SECOND: Final = 300
STANDARD_FIFO_MESSAGES: Final = CALLS_PER_SECOND * SQS_MAX_BATCH_ENTRIES
HIGH_THROUGHPUT_MESSAGES: Final = 70_000
HIGH_THROUGHPUT_MESSAGES_ELSEWHERE: Final = 9_000
HEADING: Final = f"{'':<38}{'groups':>8}{'handling':>11}{'groups':>14}{'queue':>13}{'carries':>13}   limited by"

Ceiling = Literal["queue", "groups"]

_DIGITS: Final = 9
"""The decimal places to round to, so that floating-point error doesn't turn 2,500 x 0.1 into 251 groups."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FifoThroughput:
    """The throughput of a FIFO queue.

    The throughput is the SQS limit or the rate at which the message groups can be processed, whichever is lower.
    """

    handling: float
    groups: int
    messages_per_second: int = STANDARD_FIFO_MESSAGES
    name: str = "a queue"

    def __post_init__(self) -> None:
        figures = {"handling": self.handling, "groups": self.groups, "messages_per_second": self.messages_per_second}
        wrong = [f"{name} = {value}" for name, value in figures.items() if not value > 0]
        if wrong:
            raise ValueError(f"FifoThroughput of {self.name}: {', '.join(wrong)}: must be more than 0.")

    @property
    def per_group(self) -> float:
        return round(1 / self.handling, _DIGITS)

    @property
    def all_groups(self) -> float:
        return round(self.groups / self.handling, _DIGITS)

    @property
    def rate(self) -> float:
        return min(float(self.messages_per_second), self.all_groups)

    @property
    def limited_by(self) -> Ceiling:
        return "queue" if self.messages_per_second <= self.all_groups else "groups"

    def line(self) -> str:
        """Return this result as one row of a text table. The table's header row is `HEADING`."""
        return (
            f"{self.name:<38}{self.groups:>8,}{self.handling * 1000:>8,.0f} ms{self.all_groups:>12,.0f}/s"
            f"{self.messages_per_second:>11,}/s{self.rate:>11,.0f}/s   {self.limited_by}"
        )


def groups_for(rate: float, *, handling: float) -> int:
    """Return the number of active message groups needed to sustain a rate."""
    return math.ceil(round(rate * handling, _DIGITS))


def backlog(*, arriving: float, handling: float, seconds: float) -> int:
    """Return how many messages are waiting in one group after the given number of seconds."""
    return max(0, math.floor(round((arriving - 1 / handling) * seconds, _DIGITS)))
