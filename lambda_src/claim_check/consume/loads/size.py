"""How many items the next batch of a load has."""

from __future__ import annotations

import math
from typing import Final

from claim_check.errors import InvalidSetting

MAX_ITEMS: Final = 5000
"""Items in a batch whose size the library chooses."""

BATCH_SECONDS: Final = 1.0
"""Time that such a batch should take: as much work is repeated after a crash, and locks last as long."""

_FAST_GROWTH: Final = 10
_SLOW_GROWTH: Final = 1.25
"""After a split. A bad item is then found in a few steps, and a key that repeats often wastes few calls."""


class BatchSize:
    """Begins with one item, whose time and writes show how many fit, unless the user has given a size.

    Attributes:
        current: Items of the next batch.
        is_automatic: Whether the user has left the size to the library.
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
        """Learn from a committed batch: the time to read and apply it, and how many such items would have fit."""
        limits: list[float] = [self._most, math.ceil(items * self._growth)]
        if capacity is not None:
            limits.append(capacity)
        if self.is_automatic and seconds > 0:
            self._quickest_seconds = min(self._quickest_seconds, seconds)
            allowed_seconds = max(BATCH_SECONDS, 2 * self._quickest_seconds)  # a call can be slow at any size
            limits.append(items * allowed_seconds / seconds)
        self.current = max(1, int(min(limits)))

    def shrink(self, items: int) -> None:
        """Halve a batch that was not committed."""
        self.current = max(1, items // 2)
        self._growth = _SLOW_GROWTH
