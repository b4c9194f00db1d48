"""Packs messages into batch requests, such as SendMessageBatch, based only on their sizes and groups."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from claim_check.spec.limits import SQS_MAX_BATCH_ENTRIES, SQS_MAX_MESSAGE_BYTES


@dataclass(frozen=True, slots=True)
class Limits:
    """The maximum number of entries and total bytes in one batch request. The defaults are for SQS."""

    entries: int = SQS_MAX_BATCH_ENTRIES
    size: int = SQS_MAX_MESSAGE_BYTES


SQS: Final = Limits()


def limits_of(destination: str, max_message_bytes: int) -> Limits:
    """Return a destination's batch limits. A topic or an event bus limits a whole batch to ``max_message_bytes``."""
    return Limits(size=max_message_bytes) if destination.startswith("arn:") else SQS


@dataclass(frozen=True, slots=True)
class Item:
    """A message to pack. ``size`` is in bytes, and includes the space reserved for a tracer's attributes."""

    index: int
    size: int
    group: str | None = None


def pack(items: Iterable[Item], limits: Limits = SQS) -> list[list[Item]]:
    """Fill requests with the items, in order. One that's too large gets its own, so that only it is rejected."""
    calls: list[list[Item]] = []
    call_bytes = 0
    for item in items:
        if not calls or len(calls[-1]) == limits.entries or call_bytes + item.size > limits.size:
            calls.append([])
            call_bytes = 0
        calls[-1].append(item)
        call_bytes += item.size
    return calls


def rounds(items: Sequence[Item]) -> list[list[Item]]:
    """Split items into rounds, so that no message group appears twice in a round.

    SendMessageBatch can reject one entry and accept a later one from the same group, which would reorder them. So round
    n has the nth item of every group, and starts only after round n - 1 has finished. Items without a group all go in
    the first round.
    """
    all_rounds: list[list[Item]] = []
    seen: dict[str, int] = {}
    for item in items:
        number = 0
        if item.group is not None:
            number = seen.get(item.group, 0)
            seen[item.group] = number + 1
        if number == len(all_rounds):
            all_rounds.append([])
        all_rounds[number].append(item)
    return all_rounds
