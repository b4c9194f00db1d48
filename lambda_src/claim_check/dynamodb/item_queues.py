"""Keeps a process from sending two transactions for the same item at once, because DynamoDB would cancel one of them.

A canceled transaction is billed, and its retry has to back off. Waiting only saves that work, so it has a time limit.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Collection, Hashable, Iterator
from contextlib import contextmanager
from typing import Final

_MAX_WAIT_SECONDS: Final = 0.5
"""The longest wait. It's within the time that a Lambda invocation allows its messages after their deadline."""


class ItemQueues:
    """The transactions that one process is sending or about to send, in order of arrival for each item."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._last: dict[Hashable, threading.Event] = {}

    @contextmanager
    def after_earlier(self, items: Collection[Hashable]) -> Iterator[None]:
        """Run the block after the earlier blocks for any of these items have ended."""
        ended = threading.Event()
        with self._lock:
            earlier = {self._last[item] for item in items if item in self._last}
            self._last.update(dict.fromkeys(items, ended))
        try:
            give_up_at = time.monotonic() + _MAX_WAIT_SECONDS
            for other in earlier:
                other.wait(give_up_at - time.monotonic())
            yield
        finally:
            with self._lock:
                for item in items:
                    if self._last.get(item) is ended:
                        del self._last[item]
            ended.set()
