"""Lets an outbox's other destinations go first after one has kept them waiting.

A relay waits for all of its concurrent calls, so a destination that times out would cost the others one timeout in
every round. A pause only changes the order: once nothing else is due, the relay ends it and sends the skipped rows.
"""

import math
import time
from collections.abc import Callable, Collection, Mapping
from typing import Final

_SLOW_SECONDS: Final = 1.0
"""A destination that fails faster than this hardly delays the others, so it isn't paused."""

_MAX_SECONDS: Final = 60.0
"""The longest pause, which limits how long a recovered destination waits for the others' backlog."""


class Pauses:
    """The destinations that a relay skips while it has other rows to send.

    A pause outlasts the run, because one timeout can take a whole run. All pauses end together, so that several
    destinations can share their next timeout.

    Attributes:
        has_skipped: Whether any rows may have been skipped. The relay resets it before each pass over the rows.
    """

    def __init__(self, destinations: Collection[str] = (), monotonic: Callable[[], float] = time.monotonic) -> None:
        self.has_skipped = False
        self._destinations = set(destinations)
        self._monotonic = monotonic
        self._paused: set[str] = set()
        self._ends_at = -math.inf

    def record_failures(self, seconds_by_destination: Mapping[str, float]) -> None:
        """Pause the destinations whose calls have all just failed slowly, for twice as long as that took."""
        slow = {name: seconds for name, seconds in seconds_by_destination.items() if seconds >= _SLOW_SECONDS}
        if not slow:
            return
        now = self._monotonic()
        waited = max(slow.values())
        if self._ends_at <= now - waited:  # the earlier pauses were over before these calls began
            self._paused.clear()
        self._paused.update(slow)
        self._ends_at = max(self._ends_at, now + min(2 * waited, _MAX_SECONDS))
        if self._paused == self._destinations:  # none is left to go first
            self._ends_at = -math.inf

    def skip(self, destination: str) -> bool:
        """Return whether a destination's rows must be skipped now, and if so, remember to come back for them."""
        is_paused = destination in self._paused and self._monotonic() < self._ends_at
        if is_paused:
            self.has_skipped = True
        return is_paused

    def is_overdue(self) -> bool:
        return self.has_skipped and self._monotonic() >= self._ends_at

    def end(self) -> None:
        """End all pauses, because no other destination is waiting."""
        self._ends_at = -math.inf
