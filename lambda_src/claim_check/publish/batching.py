"""How messages are packed into calls of SendMessageBatch and its relatives, by their sizes and groups alone."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from claim_check.limits import SQS_MAX_BATCH_ENTRIES, SQS_MAX_MESSAGE_BYTES


@dataclass(frozen=True, slots=True)
class Limits:
    """Limits of one call; other services have other ones."""

    entries: int = SQS_MAX_BATCH_ENTRIES
    size: int = SQS_MAX_MESSAGE_BYTES


SQS: Final = Limits()


def limits_of(destination: str, max_message_bytes: int) -> Limits:
    """Limits of a call to a queue, a topic or an event bus; the last two take no more in a call than in a message."""
    if destination.startswith("arn:"):
        return Limits(size=max_message_bytes)
    return SQS


@dataclass(frozen=True, slots=True)
class Item:
    """A message to be packed.

    Attributes:
        size: Bytes, including the room reserved for tracers.
    """

    index: int
    size: int
    group: str | None = None


def pack(items: Iterable[Item], limits: Limits = SQS) -> list[list[Item]]:
    """Pack items into calls, in order, as many into each as its count and bytes allow.

    An item that exceeds a call on its own gets a call of its own: the queue's response to it is the right one.
    """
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
    """Split items so that no group appears twice in a round.

    SendMessageBatch can reject one entry and accept a later one of the same group, so one call never holds two of a
    group: round n has the n-th item of every group, and starts when round n - 1 is settled. Items without a group all
    go in the first round.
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


def to_offload(sizes: Sequence[int], offloaded_sizes: Sequence[int | None], limits: Limits = SQS) -> list[int]:
    """Which of the messages of one call to move to S3 so that they fit: the largest first, and no more than needed.

    Returns their positions. ``offloaded_sizes`` has None for a message whose payload is in S3 already.
    """
    excess = sum(sizes) - limits.size
    chosen: list[int] = []
    for position in sorted(range(len(sizes)), key=lambda position: -sizes[position]):
        offloaded_size = offloaded_sizes[position]
        if excess <= 0:
            break
        if offloaded_size is not None and offloaded_size < sizes[position]:
            chosen.append(position)
            excess -= sizes[position] - offloaded_size
    return chosen
