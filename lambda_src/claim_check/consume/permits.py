"""Shares the memory and the temporary storage of a process among the messages that it handles."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from claim_check.limits import STREAM_BYTES_PER_RECORD
from claim_check.runtime import Deadline

if TYPE_CHECKING:
    from claim_check.settings import ConsumerSettings, IngestSettings


class Permits:
    """Divides a function's memory or temporary storage for payloads among messages that are handled in parallel."""

    def __init__(self, settings: ConsumerSettings | IngestSettings) -> None:
        self._access = settings.payload_access
        self._expansion = settings.expansion
        self.total = settings.temp_budget_bytes if self._access == "file" else settings.memory_budget_bytes
        self._held: list[tuple[Deadline, int]] = []
        self._changed = threading.Condition()

    @contextmanager
    def hold(self, content_length: int, deadline: Deadline) -> Iterator[bool]:
        """Hold what a payload needs; yields False if it was not free before the deadline."""
        need = self.need(content_length)
        held = (deadline, need)
        with self._changed:
            granted = self._changed.wait_for(lambda: self._free() >= need, timeout=deadline.remaining())
            if granted:
                self._held.append(held)
        try:
            yield granted
        finally:
            if granted:
                with self._changed:
                    self._held.remove(held)
                    self._changed.notify_all()

    def need(self, content_length: int) -> int:
        """Bytes that one payload takes of the budget; never more than all of it."""
        match self._access:
            case "none":
                need = 0
            case "stream":
                need = STREAM_BYTES_PER_RECORD
            case "memory" | "file":
                need = int(content_length * self._expansion)
        return min(need, self.total)

    def _free(self) -> int:
        """What is left of the budget.

        Handlers whose time is up do not count: one that never returns would keep all later messages from this process.
        """
        return self.total - sum(need for deadline, need in self._held if deadline.remaining() > 0)
