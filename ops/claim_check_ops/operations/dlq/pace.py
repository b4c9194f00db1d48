"""Limits a redrive's rate in messages and payload bytes per second. Callers supply the time and do the waiting."""

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from claim_check.publish.batching import Item, Limits, pack, rounds
from claim_check.spec.limits import SQS_MAX_BATCH_ENTRIES

BURST_SECONDS: Final = 0.2
"""The size of a burst: one call may send this many seconds' worth of messages."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Limit:
    rate: float
    bytes_per_second: float | None = None

    @property
    def per_call(self) -> int:
        return max(1, math.floor(min(SQS_MAX_BATCH_ENTRIES, self.rate * BURST_SECONDS)))

    def seconds(self, *, messages: int, payload_bytes: int) -> float:
        by_bytes = 0.0 if self.bytes_per_second is None else payload_bytes / self.bytes_per_second
        return max(messages / self.rate, by_bytes)


class Pace:
    """Spaces out SQS calls so that neither the message rate nor the byte rate is exceeded."""

    def __init__(self, limit: Limit) -> None:
        self._limit = limit
        self._next_at = float("-inf")

    def wait(self, now: float) -> float:
        return max(0.0, self._next_at - now)

    def take(self, *, messages: int, payload_bytes: int, now: float) -> None:
        self._next_at = now + self._limit.seconds(messages=messages, payload_bytes=payload_bytes)


def calls(items: Sequence[Item], payload_bytes: Sequence[int], limit: Limit) -> Iterator[list[int]]:
    """Split messages into SQS calls, and yield the message indexes for each call.

    The messages stay in order, and no call has two messages from one group. No call has more than one second's worth of
    payload bytes, unless a single payload is larger than that.
    """
    for round_items in rounds(items):
        for call in pack(round_items, Limits(entries=limit.per_call)):
            yield from _by_payload([item.index for item in call], payload_bytes, limit.bytes_per_second)


def _by_payload(call: Iterable[int], payload_bytes: Sequence[int], most: float | None) -> Iterator[list[int]]:
    part: list[int] = []
    total = 0
    for index in call:
        if part and most is not None and total + payload_bytes[index] > most:
            yield part
            part = []
            total = 0
        part.append(index)
        total += payload_bytes[index]
    if part:
        yield part
