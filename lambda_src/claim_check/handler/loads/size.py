"""Chooses the number of items in each batch of a load."""

from __future__ import annotations

import math
from typing import Final

from claim_check.errors import InvalidSetting

MAX_ITEMS: Final = 5000
"""The most items in an automatically sized batch."""

BATCH_SECONDS: Final = 1.0
"""The target duration of an automatically sized batch. It limits how long locks are held, and what a crash repeats."""

_FAST_GROWTH: Final = 10
_SLOW_GROWTH: Final = 1.25
"""The growth factor after a split. It's low, so that bad items and frequently repeated keys waste few calls."""


class BatchSize:
    """The size of a load's next batch. By default it starts at one item, and grows as time and capacity allow.

    Attributes:
        current: The number of items in the next batch.
        is_automatic: Whether the caller left the size to the library.
    """

    def __init__(self, size: int | None, *, begins_small: bool) -> None:
        if size is not None and (type(size) is not int or size < 1):
            raise InvalidSetting(f"size = {size!r}: must be a whole number of 1 or more. Fix: leave it out")
        self.is_automatic = size is None
        self._most = size or MAX_ITEMS
        self.current = 1 if self.is_automatic or begins_small else self._most
        self._growth: float = _FAST_GROWTH
        self._quickest_seconds = math.inf

    def grow(self, items: int, *, seconds: float, capacity: int | None) -> None:
        """Choose the number of items in the next batch, after a batch was committed.

        Args:
            items: The number of items in the committed batch.
            seconds: How long it took to read and apply those items.
            capacity: An estimate of how many such items fit in one transaction, or None if there is no limit.
        """
        limits: list[float] = [self._most, math.ceil(items * self._growth)]
        if capacity is not None:
            limits.append(capacity)
        if self.is_automatic and seconds > 0:
            self._quickest_seconds = min(self._quickest_seconds, seconds)
            allowed_seconds = max(BATCH_SECONDS, 2 * self._quickest_seconds)  # `apply` may be slow at any size
            limits.append(items * allowed_seconds / seconds)
        self.current = max(1, int(min(limits)))

    def shrink(self, items: int) -> None:
        """Halve the size after a batch of ``items`` failed to commit."""
        self.current = max(1, items // 2)
        self._growth = _SLOW_GROWTH
